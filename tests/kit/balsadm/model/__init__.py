"""A randomized model test of backups and restores. See tests/robustness/models/README.md.

oracle.py     what each cluster acknowledged, and when; imports nothing from balsadm
servers.py    single-member clusters, in this process or as real etcd
store.py      the backup targets in memory, with their faults
hosts.py      machines with their own clock, which run archivers and commands
world.py      the clusters, the hosts and the clock of one seed
actions.py    the actions
seeds.py      their random choice, and `run_seed`
checks.py     the invariants
targets.py    the actions and invariants of the second target, known damage and retention
planted.py    known faults as patches of the product
"""
