"""The one remote call, `Machine.run`. It runs a script on this machine, over ssh, or through `kubectl exec`.

machine.py      `Machine`, and the choice of its transport
connection.py   the frame around each call, and its deadline
interface.py    `Transport`, and the errors of a call; ssh.py and pods/ implement it
logins.py       one login for each host: as which user, with which prompts, and the password for sudo
ssh_master.py   the shared connection of a login; ssh_config.py reads the operator's configuration
tunnels.py      connections to members through those logins
attendance.py   the terminal, which one prompt at a time may use
script.py       loads the `.sh` files
fact.py         a question with its parser; a round asks several
probe.py        asks several questions in one call
"""
