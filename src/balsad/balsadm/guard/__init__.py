"""`balsadm guard`: a service that runs the continuous backup, sends alerts, and optionally repairs the cluster.

The service
    daemon.py       the main loop and its threads
    settings.py     the `guard` table of the cluster file, validated
    reload.py       applies changes of the cluster file; keeps the last valid one
    following.py    follows a cluster that was rebuilt or moved from another machine
    backups.py      the archiver and the daily restore test
    recorder.py     stores samples for `top --at` and the charts
    state.py        the local files that outlive a restart
    upgrade.py      in-place upgrades of the package
    messages.py     alerts, decisions and log entries as text

Alerts: check -> tracker -> queue -> channel
    checks.py       runs `doctor` and turns its root causes into alerts
    outage_probe.py starts a check early if the cluster refuses writes
    space.py        the largest and fastest-growing prefixes, for space alerts
    alerts.py       which alerts and resolutions are due; plain values
    notifier.py     joins the tracker, the other guards and the queue
    claims.py       which alerts other guards have already sent
    delivery.py     the on-disk queue, with one retrying thread per channel
    formats.py      request bodies, limits and error responses of each service
    channels.py     runs a command or calls a webhook

Actions: observe -> decide -> record -> run
    assessment.py   observes the cluster, and runs the preflight checks of an action
    history.py      an observation, and since when its conditions have held; plain values
    rules.py        which action is due, and what blocks the others; plain values
    journal.py      the state that all guards of a cluster share; plain values
    action_log.py   the journal's entries in the backup target
    actions.py      runs the action that is due
    maintenance.py  pauses and maintenance windows

An alert is recorded as sent only once it is queued on disk, so a crash causes a duplicate rather than a loss. A finding
that has become a symptom keeps its alert open. A check during which an action has ended is discarded and repeated.
"""
