"""Examines the members' hosts: how each member is installed, whether it runs, and what keeps it from serving.

all_hosts.py       the entry point: visits the hosts at once; conclusions.py adds the results to the facts
examiner.py        the visit to one host; process_state.py interprets its supervisor, and logged_errors.py its log
wiring.py          the check of the URLs, which needs all visits
cross_checks.py    a test that also needs the API
failed_visits.py   what it means if a host cannot be examined
data_check.py      whether a member's files are present, intact and its own
cause_search.py    in which order the causes outside the data are looked for
obstacles.py       the tests for disks, files and settings; listeners.py, for ports
"""
