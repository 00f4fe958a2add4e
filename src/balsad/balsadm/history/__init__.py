"""Key history: reads earlier versions of keys from a running cluster or a db file, and rolls them back.

    state.py          `State`: the keys at a revision, and the versions of a key
    live.py           `LiveState`, through etcd's public API
    file.py           `FileState`, from an offline db file: a snapshot, a backup or a stopped data dir
    snapshot_file.py  extracts the db file from a snapshot that another tool has packed
    sources.py        resolves a backup or file to a snapshot; `verifier.py` checks it
    points.py         parses a point in history: a revision or a time
    moments.py        finds the revision of a time from Kubernetes Lease objects
    segments.py       the versions of a key in the continuous backup
    changes.py        the differences between two states
    comparison.py     which of two copies has which keys; `key_sets.py` reads them, `key_groups.py` describes them
    rollback.py       the writes that undo differences; `key_writer.py` sends them, guarded by revisions
    verified_state.py `VerifiedState`: a state that may be written to a cluster, and its time
    lease_rule.py     which keys with leases may go back in time; `bulk_deletions.py` finds the unreleased ones
    patroni.py        which of Patroni's keys may
    usage.py          space by prefix; `descent.py` finds the prefix that is responsible
    copies.py         copies of keys that a command is about to delete
    objects.py        Kubernetes objects by key; `kinds.py` resolves the names of their kinds
    audit.py          searches the audit logs of members; `audit_rows.py` formats the entries
    audit_process.py  the same search in a child process, for a member that serves clients

Neither source builds an index: a query takes a few requests, or one pass over the file.
"""
