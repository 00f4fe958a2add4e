"""Continuous backup: every change of a cluster is stored in segments, from which any revision can be restored.

Without I/O:

    segment.py      the format of a segment
    gathering.py    watch responses -> segments
    chain.py        which full backup and segments lead to a revision
    times.py        the archiver's clock; from a time to a revision
    merging.py      which segments are merged
    leadership.py   when a standby takes over
    lag.py          how far the target is behind the cluster
    events.py       what an archiver reports

The archiver:

    options.py      its settings
    archiver.py     the main loop: catalog, election, new timelines
    runner.py       its name in elections
    standby.py      watches the active archiver, which may also be another cluster's
    continuity.py   compares the cluster with the catalog; member.py opens the overlapping watch
    watching.py     the watch, with catching_up.py (from a snapshot) and leases.py (TTLs)
    lease_lists.py  polls the list of all leases
    observing.py    records idle periods and changes of users
    outbox.py       segments on the local disk, until they are stored and merged
    store.py        segments in the target
    scheduler.py    full backups, chain verification and retention

Reading:

    restore.py      full backup + segments -> a db file; lease_recovery.py derives its leases
    verification.py verification of segments and chains

Some modules need optional packages, so this package imports none of them.
"""
