"""The one remote call, `Machine.run`. It runs a script on this machine, over ssh, or through `kubectl exec`.

machine.py      `Machine`, and the choice of its transport
connection.py   the frame around each call, and its deadline
interface.py    `Transport`, and the errors of a call; ssh.py and pods/ implement it
script.py       loads the `.sh` files
probe.py        asks several questions in one call
"""
