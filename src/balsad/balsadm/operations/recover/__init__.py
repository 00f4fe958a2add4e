"""Repairs of a cluster: a plan of steps that is confirmed, journaled, run, and resumed after an interruption.

Common to all repairs
    runner.py          plan -> confirmation -> journal -> steps -> result; resuming
    steps.py           Step, Repair, Outcome
    journal.py         one synced line before and after each step; one repair per cluster at a time
    cluster_client.py  the cluster's API: the leader, snapshots, waiting for a member

The repairs
    replace_member.py  one member: removed, added, and started on a prepared data dir
    rebuild.py         plans a new cluster: its members, their hosts, and the source of its data
    new_cluster.py     the steps that create it
    damaged_data.py    the report of `recover data`
    free_space.py      a full database: compact, defragment, clear the alarm

Their parts
    search.py          finds the members and the newest data of a cluster that is down
    survivors.py       compares the members' logs
    salvage.py         builds one db file from a member's db and WAL, and lists what is lost
    log_entries.py     decodes and replays log entries for it
    hosts.py           stops, fetches, replaces and starts on a member's host
    host_lock.py       one repair per host at a time, from any machine
    host_script.py     the shell script that runs on the host
    new_data.py        data dirs for the members, as archives
    same_keys.py       compares a member's keys with the leader's
    contents.py        sizes by prefix in a db file
    leftovers.py       files that finished repairs left behind

The journal records what was begun; the current state is always looked up. Old data is moved aside, never deleted.
"""
