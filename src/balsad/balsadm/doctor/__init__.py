"""The doctor: present and impending problems of a cluster. `health.examine` is the entry point.

health.py        gathers the facts that the requested checks need, and runs the checks
scope.py         decides how much is read for those checks
repair_checks.py single checks before and after a repair
collection.py    the order in which the sources of facts are read
checks/          pure functions from facts to findings, each with its remedy
causes.py        groups findings by root cause
gather.py        facts from the cluster: users, metrics, key_hashes.py, member_certificates.py
backups.py       facts about the backup jobs and targets
hosts.py         what would block a repair on the members' hosts
sampling.py      a sample of the members' performance
http_probes.py   metrics and certificates, read over HTTP and TLS
machine.py       facts about this machine: its member's flags, crontabs, old data dirs
control_plane/   whether Kubernetes works on this machine once its etcd does
"""
