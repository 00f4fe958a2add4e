"""Outages that were recorded on real hosts, and replay without any. `make recordings` records them again.

scenes.py      the outages, each with the situation and the repair that it must lead to
outages/       their recordings
edges.py       the functions through which balsadm reaches hosts and members
tape.py        what those returned, by the name of each call
values.py      their values and errors as JSON
recording.py   one command with its tape and the operator's files; runs it on real hosts, or replays it
"""
