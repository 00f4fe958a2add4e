"""Reads the running cluster for a backup.

source.py      the choice of a member, its snapshot and its hash; member_snapshot.py saves one for a repair
member.py      the position of one member, and a watch that overlaps the stored revisions
continuity.py  whether the cluster continues a timeline
member_http.py the members' clocks
v2_reading.py  the keys of the v2 API
access.py      whether the credentials are sufficient
"""
