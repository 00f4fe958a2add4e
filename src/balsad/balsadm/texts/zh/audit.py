"""Chinese: `balsadm audit`."""

from __future__ import annotations

from typing import Final

TEXTS: Final[dict[str, str]] = {
    "help.audit": "搜索 balsad 成员的审计日志：谁在何时从何处修改了键",
    "example.audit": "balsadm audit --prefix /registry/ --since 2h",
    "audit.none-of-guards": "没有符合条件的 guard 操作。未搜索成员的审计日志；如需指定：--log FILE",
    "flag.audit.log": "日志文件；多个成员的文件以逗号分隔；默认为本机运行的成员的日志",
    "flag.audit.prefix": "对以此开头的键的操作",
    "flag.audit.user": "用户名，或证书中的名称",
    "flag.audit.address": "来源地址，可带端口，也可不带",
    "flag.audit.call": "调用名称的一部分：put、delete、txn、auth、member",
    "flag.audit.since": "起始时间：2h、15:00、2026-12-18T15:00",
    "flag.audit.until": "结束时间",
    "flag.audit.refused": "仅显示被拒绝或失败的调用",
    "flag.audit.oldest-first": "按发生的先后顺序显示；默认最新的在前",
    "column.time": "时间",
    "column.who": "客户端",
    "column.call": "调用",
    "column.result": "结果",
    "audit.chosen": "{path}：本机 {name}（{source}）的审计日志。要查看其他日志：--log FILE",
    "audit.none": "{files} 中没有符合条件的记录。",
    "audit.more": "只显示了前 {limit} 条。可用 --limit、--since 或 --until 查看其他记录。",
    "audit.expired": "（租约过期）",
    "audit.others": "，另有 {count} 个",
    "audit.lost": "此处丢失了 {count} 条记录：磁盘已满或太慢",
    "problem.audit-which": "本机没有运行带审计日志的成员。请指定文件：--log /var/log/etcd/audit.log。balsad 成员使用 --audit-log-path 写入审计日志。",
    "problem.audit-when": "`{text}` 不是有效的时间。示例：2h、15:00 或 2026-12-18T15:00。",
    "problem.audit-unreadable": "无法读取 {path}：{reason}。",
    "column.subject": "键或参数",
    "audit.deleted": "已删除",
    "audit.deleted-none": "未删除任何键",
    "audit.deleted-in-range": "删除了此范围内的 {count} 个键",
    "audit.unlisted": "另有 {count} 个被删除的键未记入日志",
    "audit.put-done": "已写入",
    "audit.read-done": "已读取",
    "audit.delete-done": "删除，结果未记录",
    "audit.put-requested": "请求写入",
    "audit.read-requested": "请求读取",
    "audit.delete-requested": "请求删除",
}
