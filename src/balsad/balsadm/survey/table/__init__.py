"""The rules of the table of situations, which `survey/situations.py` lists in their order. Everything here is pure.

A rule is a function that takes a `Case` and yields a `Situation` for each match.

case.py              what a rule receives; member_condition.py classifies each member for it
situation.py         what a rule returns; actions.py has what `balsadm recover` can do about it

open_operations.py   rules while an operation is unfinished
unexamined.py        rules for readings that have failed
blockers.py          rules for causes outside the data; start_order.py says which stopped members start first
clones.py            the rule for a member that runs on a copy of another's data
moved_hosts.py       the rule for hosts with new addresses
members.py           rules for single members of a cluster that has a quorum
nameless_members.py  the rule for a member of such a cluster that is listed without a name
waiting_members.py   rules for the members that a rebuild has stopped and not added again
history_choice.py    the rule for a copy that has writes which the cluster lacks
sources.py           rules for what must be settled before a new cluster is made
best_source.py       rules that choose the data of a new cluster, among those of source_candidates.py

history_sides.py     the two sides of a choice between histories; history_repair.py, the action after it
copy_order.py        which copy is the best; rebuilds.py turns the chosen one into an action
"""
