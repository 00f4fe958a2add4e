"""Which of several hosts writes to a target. They communicate only through its files.

claims.py        which host takes a scheduled backup
leadership.py    which archiver is active; runner.py has its name in elections
live_history.py  whether a history belongs to another running cluster
"""
