"""Finds out who the members are, and which other servers use their addresses.

silent_cluster.py    the members for a survey, if no endpoint lists them
member_hosts.py      the members and their installations, for an operation
roster.py            the member list on which both rely, from live lists and from the members' files
roster_search.py     gathers those lists
roster_evidence.py   holds them, and selects the cluster
configured.py        the members that only settings name
callers.py           the hosts that connect to the peer port of a member that knows no other
second_clusters.py            looks for second clusters; second_cluster_reports.py interprets the responses
revision_gaps.py     members of one cluster with different revisions
waiting_members.py   members that a rebuild has stopped and not added again, from the records on the hosts
missing_members.py   members of the cluster file that the cluster has lost; forced_removal.py, how it lost them
"""
