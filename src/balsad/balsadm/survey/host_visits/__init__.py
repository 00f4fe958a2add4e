"""Examines the members' hosts: how each member is installed, whether it runs, and what keeps it from serving."""
