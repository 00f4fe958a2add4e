"""The commands that must exit with 0 after each of balsadm's own operations."""

from balsad.balsadm.doctor.checks import CHECKS, HOSTS, MACHINE, METRICS, USERS

# A test cluster has no authentication, and shares a busy machine with its backups.
UNRELATED = {id for id, check in CHECKS.items() if {HOSTS, MACHINE, METRICS, USERS}.intersection(check.needs)}
QUIET_COMMANDS = (("status",), ("doctor", *sorted(CHECKS.keys() - UNRELATED)), ("recover", "--dry-run"))
