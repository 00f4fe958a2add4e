"""The backup policy and this machine's state, as they apply to one target.

settings.py      flags and the cluster file
policy.py        the policy's copy in the target
selection.py     the timelines of the cluster that a command selects
target_setup.py  the checks of a new target
spool.py         local files, from which an interrupted backup is resumed
"""
