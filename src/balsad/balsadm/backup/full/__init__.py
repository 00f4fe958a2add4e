"""Full backups: snapshots that are packed into parts, uploaded, and verified by a restore test.

run.py        one backup, from the claim to retention
placement.py  assigns it to a timeline
"""
