"""The random operator: seeded commands and faults against balsadm.

tests/robustness/random_operator/README.md describes it.

__main__.py      runs seeds inside the sandbox
operator.py      one seed: runs the commands, injects the faults, and follows the printed advice
botched.py       one seed in which the operator has already tried fixes by hand
manual_fixes.py  those fixes
agreement.py     compares the advice of `doctor` and `recover`, with and without a cluster file
tasks.py         the situations, their commands and their intended results
changes.py       what changes behind balsadm's back before a command
neighbour.py     another cluster on the same hosts
faults.py        what goes wrong during a command
oracle.py        what really happened; imports nothing from balsad
ledger.py        the acknowledged writes, and which of them may be missing; imports nothing from balsad
clients.py       the load: keys, deletions, transactions, leases, heartbeats and compactions
histories.py     what each copy really has, and the rules for lost keys; imports nothing from balsad
statements.py    what balsadm has claimed about lost writes
sabotage.py      runs each operation with one step that silently does nothing
scenarios.py     the situations for that
command.py       balsadm in a child process that pauses at its prompt and around each step
planted.py       known faults of balsadm, put back to show that the oracle finds them; the skipping of a step
thread_hosts.py  hosts whose members are threads of this process
thread_service.py  one such member
platform.py      those hosts behind balsadm's host interface
shortcuts.py     what those hosts do differently to save CPU time
file_times.py    their birth times, which may be old or missing
clock.py         their clock, which skips idle time
real_hosts.py    hosts with real systemd and etcd
earlier_release.py  finishes the operations that an earlier release began
"""
