"""Chinese: what filled a database, and the way out."""

from __future__ import annotations

from typing import Final

TEXTS: Final[dict[str, str]] = {
    "space.responsible": "{prefix} 占数据的 {share}%：{keys} 个键，共 {size}。",
    "space.responsible-kind": "资源类型 {kind}（{prefix}）占数据的 {share}%：{keys} 个对象，共 {size}。",
    "space.delete-kind": "如果这些对象都不再需要，请先停止创建它们的客户端，再查看删除计划：{command}",
    "space.free-pages": "文件的大部分是压缩历史后留下的空闲空间。",
    "space.history": "大部分数据是历史。",
    "space.history.kubernetes": "API server 每 5 分钟压缩一次（--etcd-compaction-interval），但数据库已满时不会压缩。如果再次写满，请找出反复写入这些对象的客户端，或提高配额。",
    "space.history.unknown": "无法读取 {member} 的配置：请设置 --auto-compaction-retention；如已设置，请调低。",
    "space.history.too-long": "{member} 已启用自动压缩（--auto-compaction-mode={mode}，--auto-compaction-retention={retention}）。如果配额在保留期内就被写满，请提高配额或缩短保留期：{command}",
    "space.history.unlimited": "{member} 未启用自动压缩。如只保留一小时：{command}",
    "space.if-stopped": "如果成员已停止且数据库已满，请用更大的 --quota-backend-bytes 启动它，然后运行 `balsadm recover space`。在停止状态下查看空间占用：$ balsadm du --at DATA_DIR",
    "problem.defrag-space": "{member} 的碎片整理会写入一份数据副本，需要 {host} 上的 {path} 有约 {needed} 的空间，但只有 {free} 可用。请扩大该磁盘、删除其上的其他文件，或删除键。`balsadm recover clean` 可删除以往修复移到一旁的数据。",
    "space.copy-may-remain": "失败的碎片整理可能在 {member} 的数据目录中留下了 member/snap/db.tmp*。请删除该文件，或重启该成员。",
    "space.copy-removed": "已删除 {host} 上的 {path}，它是失败的碎片整理留下的。",
    "space.disk-unchecked": "无法检查 {members} 的磁盘空间。碎片整理需要在每个数据库文件旁有约 {needed} 的空间。",
    "space.stopped": "唯一的成员 {member} 已停止，其数据库大小为 {size}。要查看空间占用，请在 {host} 上运行：$ balsadm du --at {quoted}\n要释放空间，请先启动该成员：{command}",
    "space.watchers-unchecked": "无法读取 {member} 的指标，因此压缩不会等待其落后的 watcher。",
    "finding.watchers-behind": "{about} 的 watcher 在 {seconds} 秒后仍未追上。压缩会取消它们，其客户端需要重新读取所有键。",
}
