"""`secure`: takes a live cluster from plain HTTP to TLS, with the rolls of `restart` and the code of `certs`.

wanted.py         the settings of each stage
certificates.py   the CA, and the certificates that are missing
clients.py        the clients that still use plain HTTP
planner.py        the checks, and the plan
operation.py      the plan's steps, and the goal
"""
