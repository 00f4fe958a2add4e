"""Every copy of a cluster's data, compared by its keys with the data that the cluster would continue with.

comparison.py       the entry point: search -> screen -> compare all keys -> relation
model.py            a copy as a plain value
search.py           finds the copies; leads.py names the servers that the member list lacks
reading.py          reads servers, old data directories and snapshots; backups.py, the timelines of the backup target
packed.py           decides which compressed snapshots are opened
damaged_members.py  decides which damaged members are salvaged on trial
current.py          reads the data with which the copies are compared
comparer.py         takes each copy through the modules below
screen.py           decides which copies are compared; pure. screener.py reads for it
log_evidence.py     the part of that decision that rests on Raft logs; pure
later_states.py     saves the comparison of a history's earlier copies
relations.py        decides what a comparison means, with containment.py and unrelated.py; pure
choices.py          this machine's record of the copies that the operator has declined or merged
"""
