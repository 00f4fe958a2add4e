"""Every copy of a cluster's data, compared by its keys with the data that the cluster would continue with.

comparison.py       the entry point: search -> screen -> compare all keys -> relation
model.py            a copy as a plain value
search.py           finds the copies; context.py has its inputs, and handles failed reads
listed_members.py   its first step: the members
leads.py            its second step: names the servers that the member list lacks; unlisted_servers.py reads them
host_files.py       its third step: old directories and snapshots, chosen by file_selection.py
reading.py          reads servers, old data directories and snapshots; backups.py, the timelines of the backup target
packed.py           decides which compressed snapshots are opened
damaged_members.py  decides which damaged members are salvaged on trial
current.py          reads the data with which the copies are compared; current_source.py chooses it
running_servers.py  reads a running server through its API
given_up.py         determines the copies that were given up for the current data
comparer.py         takes each copy through the modules below
screen.py           decides which copies are compared; pure. screener.py reads for it
log_evidence.py     the part of that decision that rests on Raft logs; pure
later_states.py     saves the comparison of a history's earlier copies
relations.py        decides what a comparison means, with containment.py and unrelated.py; pure
choices.py          this machine's record of the copies that the operator has declined or merged
"""
