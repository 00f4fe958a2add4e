"""Why a cluster is slow: the sampler behind `top`, `doctor`, the guard's history and the web UI's charts.

samples.py        what happened in an interval, as plain values that can be merged
readings.py       a member's sample from two readings of its metrics
loads.py          tables of load by prefix or client: differences, sums, and the name behind most of a load
sampler.py        reads all members at intervals
member_reader.py  reads one member
write_watch.py    the written prefixes on etcd, from short watches
slow_log.py       the prefixes and clients in etcd's slow-request log
host_probe.py     questions to a member's host: that log, hanging syncs, limits, sockets, metrics on loopback
usage_monitor.py  repeats the question about limits and sockets within a CPU budget
traffic.py        clients by address, from the sockets
diagnosis.py      pure functions from a sample to findings; shortages.py has those about CPU, memory and volumes
points.py         a sample reduced to the numbers of the charts
store.py          seven days of samples in SQLite
disk_check.py     the sync latency of a directory
"""
