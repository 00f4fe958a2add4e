"""What a target has: full backups and segments, by timeline.

A cluster ID is not an identity (clones share it), and revisions are reused after a restore. A timeline is one unbroken
history of one cluster; revisions are compared only within a timeline.

    model.py          all timelines of a target with their backups and segments, as plain values
    chain.py          which full backup and segments lead to a revision
    store.py          reads the catalog from a target, and allocates timelines
    listing.py        lists only the files that a reader needs; metadata_cache.py saves a request for each
    archive.py        reads and writes the files of full backups
    segment_store.py  reads and writes the segments of one timeline
    emptied.py        distinguishes a cluster that lost its data from one that was restored
    restores.py       records balsadm's own restores
"""
