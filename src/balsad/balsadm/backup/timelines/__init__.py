"""Timelines: which history each backup and segment belongs to, and which data a restore uses.

A cluster ID is not an identity (clones share it), and revisions are reused after a restore. A timeline is one unbroken
history of one cluster; revisions are compared only within a timeline. See docs/internals/backup-format.md.

    timeline.py     the record of a timeline, and the reasons for starting one
    anchor.py       digests of the last revisions, and the continuity check that uses them
    observations.py what an archiver saw at which time
    emptied.py      tells a cluster that lost its data from one that was restored
    catalog.py      all timelines of a target with their backups and segments, as plain values
    store.py        reads the catalog from a target; allocates timelines
    listing.py      lists only the files that a reader needs
    placement.py    assigns a new full backup to a timeline
    resolver.py     catalog + `latest`, time, revision or name -> an exact point or a refusal
                    outcomes.py has these types; by_revision.py, by_time.py and users.py have the rules
    ranges.py       the revisions and times that the resolver accepts
    restores.py     records balsadm's own restores
    selection.py    the timelines of the cluster that a command selects
    health.py       lag, failed verifications and restorable ranges, for status, doctor, the guard and the web UI
"""
