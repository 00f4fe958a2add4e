"""Full backups: snapshots that are packed into parts, uploaded, and verified by a restore test.

    run.py            one backup from the claim to retention
    source.py         the choice of a member, and its snapshot; member_http.py reads the members' clocks
    drill.py          the restore test, in its own process; verify.py runs it on a stored backup
    archive.py        the backups in a target; manifest.py and packing.py are their format
    damage.py         the records of damaged files; full_check.py reads everything that is retained
    metadata_cache.py saves a request for each manifest
    claims.py         which of several hosts takes a scheduled backup
    spool.py          local files, from which an interrupted backup is resumed
    retention.py      which backups and segments expire
    pruning.py        removes expired backups, after a check of the files that replace them
    policy.py         the policy's copy in the target; access.py checks the cluster's credentials
    generations.py    which policy is current; guard_records.py lists the guards that run with it
    protection/       what `protect` decides, the recovery sheet, and the findings about guards
    settings.py       flags and the cluster file; target_setup.py checks a new target
    targets/          directories, object stores and SFTP behind one interface

The format is described in docs/internals/backup-format.md. Some modules need optional packages, so this package
imports none of them.
"""
