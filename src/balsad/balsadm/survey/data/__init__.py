"""Reads a member's files, and compares them with other data by content.

lost_writes.py        a plan's statement about lost writes, as the journal stores it
kept_data.py          decides which of a member's writes the surviving data lacks; kept_evidence.py reads for it
histories.py          decides whether two logs belong to one history
auth_and_leases.py    marks of the users, roles and leases, which have no revisions
sampled_writes.py     whether the surviving data has the oldest and newest writes of a member's db file
stored_keys.py        all keys of files on a host
lost_keys.py          corrects the statement about lost writes by a comparison of all keys
positions.py          a member's cluster, log, revision and member list, from its files; remote_db.py reads the db
"""
