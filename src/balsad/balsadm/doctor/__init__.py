"""The doctor: present and impending problems of a cluster. `health.examine` is the entry point.

survey.py        the members, from their API and their hosts; with rivals.py and evidence.py
host_evidence.py what one host shows; with obstacles.py, nearby_data.py and member_log.py
situations.py    the table from those facts to the way out
health.py        gathers the facts that the requested checks need, and runs the checks
facts.py         the facts, as plain values
checks/          pure functions from facts to findings, each with its remedy
causes.py        groups findings by root cause
gather.py        facts from the cluster: members, metrics, hashes, certificates
http_probes.py   metrics and certificates, read over HTTP and TLS
machine.py       facts about this machine: its member's flags, crontabs, old data dirs
messages.py      recognizes etcd's error messages in any text, for `balsadm explain`
"""
