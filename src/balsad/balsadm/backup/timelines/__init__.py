"""Timelines: which history each backup and segment belongs to, and which data a restore uses.

A cluster ID is not an identity (clones share it), and revisions are reused after a restore. A timeline is one unbroken
history of one cluster; revisions are compared only within a timeline. See docs/internals/backup-format.md.

    timeline.py     the record of a timeline, and the reasons for starting one
    anchor.py       digests of the last revisions, and the continuity check that uses them
    catalog.py      all timelines of a target with their backups and segments, as plain values
    store.py        reads the catalog from a target; allocates timelines
    placement.py    assigns a new full backup to a timeline
    resolver.py     catalog + `latest`, time, revision or name -> a restore point or a refusal
    selection.py    the timelines of the cluster that a command selects
    health.py       lag, failed verifications and restorable ranges, for status, doctor, the guard and the web UI
"""
