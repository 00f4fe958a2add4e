"""What `balsadm protect` decides, and whether that still holds.

draft.py        the policy: the flags, over the cluster file, over what the targets have stored
stores.py       the URL and credentials of each target
keys.py         encryption, and the change of the key
publication.py  stores the next generation in each target, or reverts it
sheet.py        the recovery sheet
findings.py     outdated policies, and guards that are lost, fail or disagree
health.py       lag, failed verifications and restorable ranges, for status, doctor, the guard and the web UI
periods.py      describes those ranges
"""
