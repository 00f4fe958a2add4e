"""The year model: two guards, and the events of a year in random order. See tests/robustness/models/README.md.

machine.py   a host with its own files, whose commands and guard are processes
site.py      the cluster, the targets, the hosts, and the operator who checks them
events.py    the events, and the seeds that order them

It drives only the command line, so that it also runs against the source of an earlier release.
"""
