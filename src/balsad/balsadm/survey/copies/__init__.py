"""Finds the writes that a cluster has lost, but that a *copy* of its data still has.

A copy is a member's or a former member's data, an old data directory, a snapshot or a backup. For example, an operator
has restored last night's snapshot by hand, and `member.old` still has today's keys. `doctor` and `recover` report that.

Start with comparison.py, which runs the steps below, and readings/copies.py, which defines their result.

1. Find the copies: search.py
    server_files                 the data of the members, and of the unlisted servers that `member_search` finds
    host_files                   old directories and snapshots
    packed, backups              compressed snapshots; the backup targets
2. Read the *current data*, with which the cluster would continue: current.py
    given_up, choices            the copies that the operator has already declined
3. Select by cheap readings the copies that may have a lost write: screener.py
    screen, log_evidence         the rules
4. Compare all keys of those copies with the current data: comparer.py
5. Judge the differences (survey/judgement.py), and order both sides: relations.py

The steps read files with reading.py and servers with running_servers.py. context.py handles failed reads.
"""
