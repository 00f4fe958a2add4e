"""Chinese: the reports of `recover` and `restore`."""

from __future__ import annotations

from typing import Final

TEXTS: Final[dict[str, str]] = {
    "flag.verbose": "同时显示依据：修订版本、ID、所有副本、所有键和各步骤耗时",
    "cluster.unnamed": "集群",
    "plan.dry-run": "未做任何更改。要执行此计划，请去掉 --dry-run 再次运行。",
    "next.agree": "如果接受此计划及其代价：",
    "next.recover resume": "排除障碍后，继续完成该操作：",
    "next.recover abandon": "如果该操作无法完成或不应完成，请放弃它：",
    "repair.recover member": "用其他成员的数据修复 {member}：",
    "repair.recover space": "释放数据库空间：",
    "repair.certs renew": "续期证书：",
    "repair.member remove": "从集群中移除 {member}：",
    "repair.member add": "在 {host} 上安装 {member}：",
    "repair.member move": "将 {member} 迁移到 {address}：",
    "rebuild.from-member": "用 {member} 的数据重建集群：",
    "salvage.plan": "用从 {member} 抢救出的数据重建集群：",
    "salvage.more": "  另有 {count} 项；-w json 可列出全部",
    "rebuild.revision": "修订版本从 {revision} 开始。",
    "rebuild.aside": "各主机上的旧数据（如果有）在 {aside:and} 中。",
    "diagnosis.logs": "  {members:and} 的日志：{line}",
    "diagnosis.states": "  {members:and} 的状态：{state}",
    "diagnosis.log-of": "  查看 {member} 的日志：",
    "situation.writes-elsewhere.back": "如果集群是被误恢复或误清空的，请退回到 {first}：",
    "otherwise.writes-elsewhere.back": "如果这是有意为之，请保持集群现状：{command}",
}
