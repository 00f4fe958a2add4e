"""Continuous backup: the archiver stores every change of a cluster in segments.

archiver.py     the main loop: catalog, election, new timelines; options.py has its settings
events.py       what it reports; lag.py measures how far the target is behind
standby.py      watches the active archiver
watching.py     the watch; gathering.py turns its responses into segments
leases.py       the TTLs of new leases; lease_lists.py polls the list of all
observing.py    records idle periods and changes of users
outbox.py       segments on the local disk, until they are stored; merging.py says which are merged
scheduler.py    full backups, chain verification and retention
"""
