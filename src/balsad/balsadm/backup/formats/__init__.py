"""The files that backups write and read, as bytes and values.

manifest.py       the description of a full backup; snapshot_digest.py computes its checksums
live_hash.py      a member's hash, as the verdict of a restore test records it
segment.py        the changes of a range of revisions; times.py relates them to times
watch_response.py their source; catching_up.py reads the same events from a snapshot
packing.py        compression and encryption of parts and segments; checksummed.py has the small JSON files
timeline.py       the record of a timeline; anchor.py proves that a cluster continues it
observations.py   what an archiver saw at which time
damage.py         the records of damaged files
generations.py    which policy is current; guard_records.py lists the guards that run with it
metrics.py        the file for node_exporter
"""
