"""The runner that every operation uses.

runner.py             plan, confirm, lock, plan again, run the steps, verify; resuming
steps.py, intent.py   what an operation declares
goal.py               the user's request, as a condition on a fresh survey
data_gate.py          the only code that moves data aside; the plan's statement about lost writes
displaced_keys.py     the keys in that statement
lock.py               the cluster's lock, made of lease_lock.py, host_lock.py and the claim in the backup target
gate.py               whether the quorum survives a step
rolling.py            restarts members one at a time, and undoes a failed change
observation.py        the checks of a restarted member
verification.py       the checks of the result
links.py              whether the members reach and trust each other, before and after
abandon.py            gives up an interrupted operation
cluster_record.py     updates the cluster file and the recorded members
host_checks.py        whether the members that an operation stops would start again
same_keys.py          compares a member's keys with the leader's
control_planes.py     restarts the clients that have cached old data, or says which to restart
member_exchange.py    adds and promotes a member
leftovers.py          files that finished operations left behind
"""
