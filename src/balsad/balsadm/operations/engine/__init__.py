"""The runner that every operation uses.

runner.py             plan, confirm, lock, plan again, run the steps, verify; resuming
steps.py, intent.py   what an operation declares
goal.py               the user's request, as a condition on a fresh survey
roster.py             who the members are, from live lists and from their files
data_gate.py          the only code that moves data aside; the plan's statement about lost writes
lost_writes.py        that statement, as the journal stores it
kept_data.py          decides which of a member's writes the surviving data lacks; kept_evidence.py reads for it
histories.py          decides whether two logs belong to one history
auth_and_leases.py    marks of the users, roles and leases, which have no revisions
sampled_writes.py     whether the surviving data has the oldest and newest writes of a member's db file
positions.py          a member's cluster, log, revision and member list, from its files; remote_db.py reads the db
journal.py            one synced line before and after each step
lock.py               the cluster's lock, made of lease_lock.py, host_lock.py and the claim in the backup target
gate.py               whether the quorum survives a step
rolling.py            restarts members one at a time, and undoes a failed change
observation.py        the checks of a restarted member
verification.py       the checks of the result
peer_ports.py         whether the members reach each other
abandon.py            gives up an interrupted operation
timing.py             all waiting times
cluster_client.py     the cluster's API: the leader, snapshots, waiting for a member
cluster_record.py     updates the cluster file and the recorded members
member_hosts.py       finds the members' hosts, also while the cluster is down
host_checks.py        whether the members that an operation stops would start again
installed_program.py  whether a member's program can open its data
same_keys.py          compares a member's keys with the leader's
leftovers.py          files that finished operations left behind
"""
