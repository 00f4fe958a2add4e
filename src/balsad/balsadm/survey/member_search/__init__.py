"""Finds out who the members are, and which other servers there are. No other package searches for a server.

A survey starts at search.py, and has the result in `Facts.members`. An operation starts at member_hosts.py. Both take
the member list from roster.py unless an endpoint supplies it. `cluster/identity.py` says when two servers are the same.

Which cluster is meant, before a command runs:
    abandoned_cluster.py      the one that still lists this machine's member; callers.py finds the hosts that call it
    successor_search.py       the one that has replaced the cluster in the cluster file

Who its members are:
    roster.py                 the one order of the sources: live lists, the members' files, the record, the settings
    roster_search.py          gathers those lists; roster_evidence.py holds them, and selects the cluster
    configured.py             the members that only settings name
    silent_cluster.py         probes those members for a survey
    installation_search.py    finds a member on its host, also at a new address

Which servers the list lacks; leads.py has the places to look:
    second_clusters.py        running ones with a history of their own; second_cluster_reports.py has the rules
    revision_gaps.py          members of one cluster with different revisions
    missing_members.py        members of the cluster file that the cluster has lost; forced_removal.py, how
    waiting_members.py        those that a rebuild has stopped and not added again, from the records on the hosts
    unlisted_servers.py       former members, from the settings and the files on the hosts
    old_servers.py            all that a rebuild must stop; outside_servers.py finds one that its plan has missed
"""
