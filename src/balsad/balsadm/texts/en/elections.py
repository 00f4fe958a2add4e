"""Patroni's keys and elections, and what else a way back in time keeps or skips."""

from __future__ import annotations

from typing import Final

TEXTS: Final[dict[str, str]] = {
    "election.stays": "Patroni ({scope}) keeps its present keys, including its leader and its settings.",
    "finding.election-closes": "Patroni ({scope}) promotes no node until these have reported their positions: {nodes}.",
    "election.closes-later": "Patroni ({scope}) promotes no node until you run `balsadm recover` after the restore. That waits for: {nodes}.",
    "finding.patroni-kept": "{count} {count:key of Patroni stays as it is|keys of Patroni stay as they are}, because PostgreSQL does not go back in time: {keys}. Change its settings with `patronictl edit-config`.",
    "election.awaits-nodes": "Waiting up to {seconds} s for the nodes of Patroni ({scope})",
    "election.leader": "Patroni ({scope}) has a leader: {node}.",
    "election.opened": "The election of Patroni ({scope}) is open. The first node to start can become the primary.",
    "election.loses": "Rows that only {nodes} may have are lost if another node is promoted.",
    "election.may-lose": "A node that is not running may have rows that are lost if another is promoted.",
    "step.open-election": "let Patroni ({scope}) promote the newest node that is running",
    "source.elections": "the elections of Patroni",
    "flag.recover.open-election": "Let Patroni promote a node in this scope, such as /service/pg/, although others are absent; their newer rows are lost",
    "problem.no-closed-election": "balsadm has not closed the election of {scope}. Nothing was changed.",
    "finding.election-closed.absent": "Patroni ({about}) has no primary: its keys went back in time, and {nodes:and} may have newer rows than the other nodes. ¶Start Patroni on {nodes:and}, and then run:",
    "finding.election-closed.unnamed": "Patroni ({about}) has no primary: its keys went back in time, and do not show that the node with the newest rows is running. ¶Start Patroni on all nodes, and then run:",
    "finding.election-closed.diverged": "Patroni ({about}) has no primary: a former primary is ahead on an older timeline, and the newest node may not be promoted. ¶Choose one with `patronictl failover`, and then run:",
    "finding.election-closed.ready": "Patroni ({about}) has no primary: its keys went back in time, and its election is closed. All nodes have reported since. ¶To open it:",
    "finding.election-closed.unread": "Patroni may have no primary: balsadm has closed its election, and cannot open it: {reason}. ¶Run this as a user who may write its keys:",
    "otherwise.election-closed": "If the nodes that are absent will not return, accept the loss of their newer rows:",
    "finding.election-undecided": "The election of Patroni ({about}) is open, but no node has become the primary. It may be paused, or its newest node may not be promoted. ¶To see the nodes:",
    "rebuild.keeps-v2-auth": "Authentication of the v2 API stays enabled, with its present users and roles: the source lacks them.",
    "rebuild.new-v2-root": "Authentication of the v2 API stays enabled, but its users and roles are lost. Only root can log in, with the password that you have given: create the others again.",
    "problem.v2-users-unread": "The v2 API has authentication and the source has none, so its present users must be kept, but no member's files could be read. Nothing was changed. Restore on a machine that reaches the members' hosts, and without `restore --print`.",
    "problem.v2-root-needed": "The v2 API had authentication, but neither the backup nor a member has its users. Nothing was changed. To keep it enabled, give the password that its user root gets, with `--user root`.",
    "finding.login-goes-back": "The restored data does not accept the password that balsadm uses for {about}. To finish the restore, you need the password of that time, or another user with the role root. Backups fail until the password is set again.",
    "finding.v2-auth-unknown": "This backup does not record whether the v2 API had authentication, and no member shows it. The restored cluster has none: every client can read and write all v2 keys, until you create the users and enable it.",
    "finding.salvage-without-auth": "The salvaged data of {about} has authentication off, but the damage may have turned it off. No other member or backup has its users, so every client could read all keys.",
    "restore.skips-damaged": "The newer backup {name} cannot be used, because a file of it is missing or damaged.",
    "restore.skips-failed": "The newer backup {name} cannot be used, because it failed verification.",
    "rebuild.route-users": "All members start at once, because the new cluster may get other users than the source has.",
    "key-loss.leased-and-others": "{count:,} {count:key with a lease is|keys with leases are} dropped or set back, and {others:,} {others:other returns|others return}",
    "key-loss.leased-return": "{count:,} deleted {count:key with a lease returns|keys with leases return}",
}
