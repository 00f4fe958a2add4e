"""The random operator: seeded commands and faults against balsadm. docs/internals/random-operator.md describes it.

__main__.py      runs seeds inside the sandbox
operator.py      one seed: runs the commands, injects the faults, and follows the printed advice
tasks.py         the situations, their commands and their intended results
faults.py        what goes wrong during a command
oracle.py        what really happened; imports nothing from balsad
command.py       balsadm in a child process that pauses at its prompt and around each step
planted.py       known faults of balsadm, put back to show that the oracle finds them
thread_hosts.py  hosts whose members are threads of this process
platform.py      those hosts behind balsadm's host interface
shortcuts.py     what those hosts do differently to save CPU time
real_hosts.py    hosts with real systemd and etcd
earlier_release.py  finishes the operations that an earlier release began
"""
