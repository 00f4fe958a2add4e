"""Texts of the runner that all operations use."""

from __future__ import annotations

from typing import Final

TEXTS: Final[dict[str, str]] = {
    "next.first": "下一步：{command}",
    "next.other": "或者：{command}",
    "next.retry": "问题解决后请运行：{command}",
    "flag.observe": "第一个成员变更后须持续运行多久才继续变更下一个（默认 45s；0 表示跳过）",
    "flag.recover resume.timeout": "其余每个成员恢复健康的最长等待时间",
    "flag.recover resume.yes": "为方便脚本而接受此参数；继续执行无需确认",
    "help.recover abandon": "放弃被中断的操作：释放锁并显示未完成的步骤",
    "example.recover abandon": "balsadm recover abandon --dry-run",
    "step.abandon": "放弃 {id} 并释放它的锁；不撤销也不删除任何内容",
    "abandon.done": "已完成：{step}",
    "abandon.begun": "未完成：{step}",
    "abandon.pending": "未开始：{step}",
    "abandon.closed": "已放弃 {id}。操作日志和快照保留在 {path}，旧文件和旧数据保留在各主机上。",
    "finding.abandons-operation": "此命令会放弃被中断的操作 {about}，之后无法再继续该操作。",
    "operation.unverified": "所有步骤均已执行，但最终检查未通过。",
    "roll.observing": "正在观察 {member}，持续 {seconds} 秒（--observe）。",
    "restart.revived": "已启动并验证：{members}。",
    "restart.settings-checked": "已在每个运行中进程的参数、环境变量或配置文件中核对：{names}。未测试其实际效果。",
    "rebuild.gone-majority": "如果 {members} 的主机恢复，请勿启动其上的 etcd：它们会组成第二个集群。",
    "problem.timing-variable": "BALSAD_TIMING 中的 `{text}` 无效：格式应为 NAME=SECONDS。可用名称：{known}",
    "problem.cluster-locked": "另一个 balsadm 操作持有此集群的锁。请等待它结束。",
    "problem.plan-changed": "显示计划之后，集群或主机发生了变化。未做任何更改。请重新运行命令以查看新计划。",
    "problem.operation-overtaken": "{repair} 中断后，它的锁已被接管或删除，计划可能已过时。未做任何更改。请放弃该操作：balsadm recover abandon",
    "problem.member-crashed": "{member} 恢复健康 {seconds} 秒后进程退出。请在其主机上查看日志，并运行 `balsadm doctor`。",
    "problem.members-unexpected": "成员列表中的 peer URL 为 {found}，但应为 {expected}。请运行 balsadm doctor",
    "problem.member-unhealthy-after": "{member} 应当健康，但实际状态为 {state}。请运行 balsadm doctor",
    "problem.old-cluster-serves": "{members} 已被声明为永久丢失，但旧集群在 {endpoint} 仍有多数派。不能有两个集群同时接受写入：请停止这些主机上的 etcd，或保留旧集群。请运行 balsadm doctor",
    "problem.alarm-remains": "CORRUPT 告警仍未解除，集群拒绝写入。请运行 balsadm doctor",
    "problem.almost-full": "{member} 已使用 {size}，配额为 {quota}，集群可能很快会拒绝写入。请删除键或提高配额。",
    "finding.quota-unobserved": "写入已提交，但 {about} 未报告配额，因此未检查剩余空间。",
    "problem.peer-port-closed": "{host} 无法连接 {member} 的 peer URL {url}，集群实际能容忍的故障数会少于预期。请在防火墙中开放该端口。",
    "finding.peer-port-unobserved": "无法从 {host} 检查 {member} 的 peer URL {url}：该主机也连不上自己成员的 peer URL。它可能不在成员网络内，或者没有 bash 和 nc。",
    "problem.restart-without-data": "{member} 的数据已丢失，不能直接启动。未做任何更改。请替换该成员：balsadm recover member {member}",
}
