"""Keys at any revision, from a running cluster, a backup or a file.

    state.py      `State`: the keys at a revision, and the versions of a key
    live.py       `LiveState`, through etcd's public API; live_deletions.py searches it for deletions
    file.py       `FileState`, from a db file that no member has open
    segments.py   the versions of a key, the deletions and their times in the continuous backup
    changes.py    the differences between two states

No state builds an index: a query takes a few requests, or one pass over the file. The packages use them:

    opening       from a name or a time to a state
    writing       old keys back to a cluster
    comparing     two copies of the data, and merges
    kubernetes    Kubernetes' objects
    wal_replay    a member's db file with its log; salvage
    space         usage by prefix
    audit_log     the members' audit logs
"""
