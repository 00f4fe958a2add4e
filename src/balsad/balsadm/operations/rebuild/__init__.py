"""A rebuild replaces a cluster by a new one with the data of one source. `restore` and `recover quorum` are rebuilds.

Read planning/planner.py, route.py and steps/operation.py, in this order, to follow one up to its first write.
"""
