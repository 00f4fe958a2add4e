"""Patroni's keys and elections, and what else a way back in time keeps or skips."""

from __future__ import annotations

from typing import Final

TEXTS: Final[dict[str, str]] = {
    "election.stays": "Patroni（{scope}）保留当前的键，包括其 leader 和配置。",
    "finding.election-closes": "在以下节点报告各自的位置之前，Patroni（{scope}）不会提升任何节点：{nodes}。",
    "election.closes-later": "在恢复后运行 `balsadm recover` 之前，Patroni（{scope}）不会提升任何节点。该命令会等待：{nodes}。",
    "finding.patroni-kept": "Patroni 的 {count} 个键保持不变，因为 PostgreSQL 不会回到过去：{keys}。请用 `patronictl edit-config` 修改其配置。",
    "election.awaits-nodes": "正在等待 Patroni（{scope}）的节点，最多 {seconds} 秒",
    "election.leader": "Patroni（{scope}）已有 leader：{node}。",
    "election.opened": "Patroni（{scope}）的选举已开放。最先启动的节点可能成为主库。",
    "election.loses": "如果提升其他节点，只存在于 {nodes} 上的数据行将丢失。",
    "election.may-lose": "未运行的节点上可能有更新的数据行；如果提升其他节点，这些数据行将丢失。",
    "step.open-election": "让 Patroni（{scope}）提升正在运行的节点中数据最新的一个",
    "source.elections": "Patroni 的选举",
    "flag.recover.open-election": "即使有节点缺席，也让 Patroni 在此 scope（如 /service/pg/）中提升节点；缺席节点上更新的数据行将丢失",
    "problem.no-closed-election": "balsadm 没有关闭 {scope} 的选举。未做任何更改。",
    "finding.election-closed.absent": "Patroni（{about}）没有主库：它的键已回到过去，而 {nodes:and} 可能有比其他节点更新的数据行。¶请在 {nodes:and} 上启动 Patroni，然后运行：",
    "finding.election-closed.unnamed": "Patroni（{about}）没有主库：它的键已回到过去，无法据此确认数据最新的节点正在运行。¶请在所有节点上启动 Patroni，然后运行：",
    "finding.election-closed.diverged": "Patroni（{about}）没有主库：原主库在较旧的时间线上位置领先，而数据最新的节点不允许被提升。¶请用 `patronictl failover` 选择一个节点，然后运行：",
    "finding.election-closed.ready": "Patroni（{about}）没有主库：它的键已回到过去，选举已关闭。此后所有节点均已报告位置。¶要开放选举：",
    "finding.election-closed.unread": "Patroni 可能没有主库：balsadm 关闭了它的选举，但无法重新开放：{reason}。¶请以有权写入其键的用户运行：",
    "otherwise.election-closed": "如果缺席的节点不会再恢复，可接受丢失其上更新的数据行：",
    "finding.election-undecided": "Patroni（{about}）的选举已开放，但没有节点成为主库。它可能处于暂停状态，或数据最新的节点不允许被提升。¶要查看各节点：",
    "rebuild.keeps-v2-auth": "v2 API 的认证保持启用，并保留当前的用户和角色：数据源中没有它们。",
    "rebuild.new-v2-root": "v2 API 的认证保持启用，但它的用户和角色已丢失。只有 root 可以用你提供的密码登录：请重新创建其他用户和角色。",
    "problem.v2-users-unread": "v2 API 已启用认证而数据源没有，因此必须保留当前的用户，但无法读取任何成员的文件。未做任何更改。请在能访问成员主机的机器上恢复，且不要使用 `restore --print`。",
    "problem.v2-root-needed": "v2 API 曾启用认证，但备份和成员中都没有它的用户。未做任何更改。为保持认证启用，请用 `--user root` 提供其 root 用户将使用的密码。",
    "finding.login-goes-back": "恢复后的数据不接受 balsadm 为 {about} 使用的密码。要完成恢复，需要当时的密码，或另一个具有 root 角色的用户。在重新设置密码之前，备份会失败。",
    "finding.v2-auth-unknown": "该备份没有记录 v2 API 是否启用了认证，也没有成员能表明这一点。恢复后的集群没有认证：在你创建用户并启用认证之前，任何客户端都可以读写所有 v2 键。",
    "finding.salvage-without-auth": "从 {about} 抢救出的数据未启用认证，但这可能是损坏造成的。其他成员和备份中都没有它的用户，因此任何客户端都将能读取所有键。",
    "restore.skips-damaged": "无法使用较新的备份 {name}，因为它有文件缺失或损坏。",
    "restore.skips-failed": "无法使用较新的备份 {name}，因为它未通过验证。",
    "rebuild.route-users": "所有成员同时启动，因为新集群的用户可能与数据源中的不同。",
    "key-loss.leased-and-others": "{count:,} 个带租约的键将被丢弃或退回，另有 {others:,} 个将重新出现",
    "key-loss.leased-return": "{count:,} 个已删除的带租约的键将重新出现",
}
