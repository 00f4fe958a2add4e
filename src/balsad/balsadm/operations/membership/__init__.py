"""Creating a cluster, and adding, removing and moving its members.

The operations
    create.py        `cluster create`: a CA and a TLS cluster on empty systemd hosts
    add.py           `member add`: install, join as a learner, promote
    remove.py        `member remove`: remove, stop, move the data aside
    move.py          `member move`: one member gets another address
    relocation.py    prepares the hosts that `--members` names for `recover quorum` and `restore`

Their parts
    change.py        what add, remove and move share: the quorum check, the member list, the cluster file
    addresses.py     addresses in URLs, in settings and on hosts
    certificates.py  certificates for a new address or a new host
    installation.py  a member's user, directories and unit on a new host, modelled on an existing member
    program.py       copies etcd or balsad to a host

Plans, the journal and resuming come from `balsad.balsadm.operations.engine`.
"""
