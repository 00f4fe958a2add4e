"""Reads a member's log and database on its host.

positions.py          a member's cluster, log, revision and member list, from its files; remote_db.py reads the db
data_position.py      the result, as a plain value; local_positions.py builds it
member_list.py        the member list in a db file
log_summary.py        the writes and membership changes in a log
histories.py          decides whether two logs belong to one history
auth_and_leases.py    marks of the users, roles and leases, which have no revisions
sampled_writes.py     whether other data has the oldest and newest writes of a member's db file
served_writes.py      the same test against a running member
stored_keys.py        all keys of files on a host
"""
