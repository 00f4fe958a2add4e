"""Every copy of a cluster's data, compared by content with the data that the cluster would continue with.

model.py       a copy as a plain value, and their order
relations.py   decides how a copy relates to that data; pure
leads.py       the servers that settings, files and records name, and the member list does not
reading.py     reads the files of servers, old data directories and snapshots
comparison.py  the entry point: decides what is read, and gathers the evidence for relations.py
backups.py     the timelines of the backup target
choices.py     the record of copies that the operator has declined
"""
