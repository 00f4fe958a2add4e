"""The benchmark of breadth: the CPU time of every kind of call and command beside its peer, at two sizes.

    server_calls.py   balsad against etcd, with the same requests
    commands.py       etcdctl, etcdutl and balsadm against etcd's tools, on real etcd
    client_calls.py   the Python client against python-etcd3, on real etcd
    ranking.py        the table, worst first

Run it with `python -m bench.breadth`.
"""
