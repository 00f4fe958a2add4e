"""The survey: what a cluster's members, hosts and copies show, and the situation that follows. Changes nothing.

cluster_survey.py   the entry point; its result is in facts.py and evidence.py
roster.py           who the members are, from live lists and from their files; member_hosts.py finds their hosts
cluster_client.py   the cluster's API: the leader, snapshots, waiting for a member
rivals.py           second clusters, as the API alone shows them; missing_members.py does that for lost members
host_evidence.py    what one host shows; with obstacles.py and logs/
data/               reads a member's files, and compares them by content
copies/             finds every copy of the data, and relates it to the current data
situations.py       the ordered table from the facts to the way out; with conditions.py and the rules in table/
"""
