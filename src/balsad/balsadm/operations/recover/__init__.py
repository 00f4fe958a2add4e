"""The plans and steps of repairs. Old data is moved aside, never deleted.

replace_member.py  one member: removed, added, and started on a prepared data dir
member_planner.py  selects that member and its host
free_space.py      a full database: compact, defragment, clear the alarm
clean.py           removes the old data that earlier repairs kept
rebuild.py         plans a new cluster: its members, their hosts, and the source of its data
rebuild_goal.py    compares the new cluster with its source
search.py          finds the newest intact data of a cluster that is down
survivors.py       compares the members' logs
source_choice.py   checks and reports the chosen survivor
new_cluster.py     the steps that create the cluster
new_data.py        data dirs for the members, as archives
"""
