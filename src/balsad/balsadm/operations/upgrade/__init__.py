"""Rolling upgrades, rollbacks, and switching members between etcd and balsad.

    release.py          what `--to` names: a version, a release on this machine, or an image
    survey.py           what each member runs now
    check.py            the read-only check: version path, settings and data
    translation.py      settings that a release has removed or renamed
    next_start.py       whether a member's release accepts the settings of `balsadm restart`
    stored_settings.py  whether a member would start with the settings that are now in its files
    stored_data.py      the member list and the v2 content that each member has stored
    plan.py             the plan, as the journal stores it
    planner.py          plans `--to` and `--finalize`
    rollback.py         plans `--rollback`
    records.py          earlier upgrades, read from their journals
    rollout.py          the steps, on the rolling engine
    rehearsal.py        runs the new program on a restored copy of the backup
    cluster_version.py  waits for the cluster version to rise; etcd's downgrade procedure

etcd raises the cluster version as soon as the last member runs a newer release series (3.5, 3.6, ...), and older
programs then refuse the data. So an upgrade holds one member back until it is finalized:

    all old --to--> one member old --finalize--> all new
       ^                  |                         |
       +----rollback------+                         |
       +----rollback: downgrade procedure first-----+
"""
