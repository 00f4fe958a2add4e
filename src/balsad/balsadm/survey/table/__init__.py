"""The rules of the table of situations, which `survey/situations.py` lists in their order. Everything here is pure.

situation.py   what a rule returns
actions.py     what `balsadm recover` can do about it
case.py        what a rule receives
sources.py     rules that choose between copies of the data
blockers.py    rules for causes outside the data
members.py     rules for single members of a cluster that has a quorum
"""
