"""Every copy of a cluster's data, compared by its keys with the data that the cluster would continue with.

comparison.py  the entry point: search -> screen -> compare all keys -> relation
comparer.py    reads the evidence on each copy for screen.py and relations.py
model.py       a copy as a plain value
search.py      finds the copies; leads.py names the servers that the member list lacks
reading.py     reads servers, old data directories and snapshots; backups.py, the timelines of the backup target
packed.py      decides which compressed snapshots are opened
current.py     reads the data with which the copies are compared
screen.py      decides which copies are compared; pure
relations.py   decides what a comparison means; pure
choices.py     this machine's record of the copies that the operator has declined or merged
"""
