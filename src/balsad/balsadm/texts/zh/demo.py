"""Chinese: `balsadm demo`."""

from __future__ import annotations

from typing import Final

TEXTS: Final[dict[str, str]] = {
    "help.demo": "运行一个临时的三成员集群，用于试用 balsadm",
    "example.demo": "balsadm demo --etcd /usr/bin/etcd",
    "help.demo break": "在演示集群中制造故障：lost-member、lost-majority、full-database、deleted-keys 或 slow-cluster",
    "example.demo break": "balsadm demo break lost-member",
    "flag.etcd": "运行该 etcd 程序，而不是 balsad",
    "demo.starting-members": "正在启动三个启用 TLS 的成员……",
    "demo.starting-guard": "正在启动 guard 并创建第一个备份……",
    "demo.ready": "\n"
    "演示集群已启动。请在另一个终端中选择该集群：\n"
    "\n"
    "  . {env}\n"
    "\n"
    "然后可以尝试：\n"
    "\n"
    "  balsadm status                       查看集群健康状态\n"
    "  balsadm doctor                       会警告备份保存在本机\n"
    "  balsadm k8s ls pods -A               查看 etcd 中的 Kubernetes 对象\n"
    "  balsadm backup list                  查看可恢复的范围\n"
    "  balsadm demo break lost-member       制造故障，然后修复\n"
    "  balsadm demo break lost-majority\n"
    "  balsadm demo break full-database\n"
    "  balsadm demo break deleted-keys\n"
    "  balsadm demo break slow-cluster\n"
    "\n"
    "guard 的日志位于 {log}。\n"
    "在此终端按 Ctrl+C 可停止演示并删除其全部文件。\n",
    "demo.stopped": "演示已停止，其文件已删除。",
    "demo.lost-member": "m3 已宕机并丢失磁盘。其余两个成员仍在提供服务。",
    "demo.lost-majority": "m2 和 m3 已宕机并丢失磁盘。只剩 m1，不足多数派，写入会失败。",
    "demo.full-database": "历史修订版本已占满数据库，写入会报错 `database space exceeded`。",
    "demo.deleted-keys": "/app/config/ 下的所有键已被删除。",
    "demo.repair": "可先用 `balsadm status` 查看集群，然后修复：\n  {command}",
    "problem.demo-running": "{path} 中已有演示在运行。请先用 Ctrl+C 停止它。",
    "problem.demo-not-running": "当前没有运行中的演示。请在另一个终端中运行 `{next}` 并等待其就绪。",
    "problem.demo-directory": "{path} 已存在，且不是当前用户的私有目录。请删除它，或将 TMPDIR 设为其他目录。",
    "problem.demo-no-etcd": "--etcd {path} 不是可执行文件。请指定 etcd 程序的路径。",
    "problem.demo-start": "演示无法启动 {process}。其日志末尾为：\n{log}",
    "problem.demo-scenario": "未知的场景 `{name}`。可用的场景：{known}",
    "problem.demo-scenario-near": "未知的场景 `{name}`。是否想输入 `{near}`？",
    "problem.demo-no-keys": "{prefix} 下没有可删除的键。请先回滚上一次删除。",
    "problem.demo-unrepaired": "演示集群的以下成员未运行：{members}。请先修复集群，方法见 `{next}`。",
    "problem.demo-not-full": "演示集群的数据库未达到配额。请重启演示后重试。",
    "demo.slow-cluster": "接下来十分钟，一个应用每秒十次列出一批很大的值。",
    "demo.diagnose": "用 `balsadm top` 找到它，然后结束负载：\n  {command}",
}
