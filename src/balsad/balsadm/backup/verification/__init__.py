"""Builds db files from stored files, and checks them.

restore.py     full backup + segments -> a db file; lease_recovery.py derives its leases
restore_test.py       the restore test, whose process is trial.py; verify.py runs it on a stored backup
chains.py      whether segments are readable and reproduce the next full backup
full_check.py  reads everything that is retained
pruning.py     removes expired backups, after a check of the files that replace them
"""
