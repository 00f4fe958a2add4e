"""Members that do not start, that keep dying, or that have never formed a cluster."""

from typing import Final

TEXTS: Final[dict[str, str]] = {
    "setting.in-file": "{path} 第 {line} 行（{key}）",
    "setting.in-supervisor": "{source}（{key}）",
    "evidence.exited.setting": "{about:它|它们}上一次运行因错误而结束（{reason}）。该设置位于 {places}。",
    "problem.config-file-missing": "{service} 使用配置文件 {path} 启动 etcd，但该文件不存在。请恢复该文件，或更正 --config-file。¶查看内容：{command}",
    "problem.config-file-unparsable": "etcd 的配置文件 {path} 不是有效的 YAML。请更正第 {line} 行（{reason}）。¶查看内容：{command}",
    "problem.parent-denied": "在 {host} 上，etcd 的用户 {user} 无权进入 {path}，因此无法访问该目录下的文件。¶授予权限：{command}",
    "problem.file-denied": "在 {host} 上，etcd 的用户 {user} 无权读取 {path}。¶授予权限：{command}",
    "situation.unformed": "如果这是新集群，则没有任何损失。多数成员运行后集群即可建立。¶请启动 {members:and}：",
    "situation.unformed.error": "如果这是新集群，则没有任何损失。¶请纠正该错误，然后启动成员：",
    "situation.unformed.existing": "如果这是新集群，则没有任何损失。initial-cluster-state 为 `existing` 时集群无法建立。¶请在 {places} 中为 {members:and} 将其设为 `new`，然后启动成员：",
    "situation.unformed.differ": "如果这是新集群，则没有任何损失。各成员的 {name} 不一致，因此集群无法建立。¶请在每台主机的 {places} 中改为相同的值，然后运行：",
    "situation.unformed.outdated": "如果这是新集群，则没有任何损失。各成员首次启动时的成员列表或 token 不一致，且已被保存。¶请停止它们，移走其 `member` 目录（其中没有任何键），再启动：",
    "situation.unformed.rejected": "如果这是新集群，则没有任何损失。成员互相拒绝对方的 peer 证书，因此集群无法建立。¶请检查证书：",
    "situation.unformed.apart": "如果这是新集群，则没有任何损失。成员都在运行，但无法互相连接。¶请从其他主机测试每个 peer URL：",
    "otherwise.unformed": "如果它曾有数据，请不要启动任何成员，而应挂载其磁盘或恢复快照：{command}",
    "recover.empty-start": "如果这是新集群，则没有任何损失。请启动其成员：{command}",
    "situation.persists.setting": "错误仍然存在。¶请为 {members:and} 修正该设置或它所指的文件，然后运行：",
    "recover.serves.restarting": "{name} 正在提供服务，但不稳定。",
    "situation.restarting": "{members:and} 在一小时内至少意外退出了两次。最后一次没有记录原因，SIGKILL 或 OOM kill 都会如此。¶请在它的主机上用 `dmesg` 查找 OOM kill，并查看它的日志：",
    "situation.restarting.out-of-memory": "{members:and} 在一小时内至少意外退出了两次。最后一次的原因是 OOM kill。请调高其内存上限或增加内存。¶查看其日志：",
    "situation.restarting.fatal": "{members:and} 在一小时内至少意外退出了两次。最后一次的错误是：{line}。¶查看其日志：",
    "situation.restarting.signal": "{members:and} 在一小时内至少意外退出了两次。是其他程序（例如定时器或看门狗）用信号停止了它。¶查看其日志：",
    "situation.restarting.probe": "{members:and} 在一小时内至少意外退出了两次。它是被信号停止的，kubelet 在存活探针失败后就会这样做。请检查该探针，并确认 kubelet 与容器运行时使用相同的 cgroup 驱动。¶查看其日志：",
    "situation.restarting.start-pending": "{members:and} 的 unit 始终未完成启动，因此每次启动超时 systemd 都会终止 etcd。请为 unit 设置 Type=notify，并直接或通过 `exec` 启动 etcd，或者添加 NotifyAccess=all，然后运行 `systemctl daemon-reload`。¶查看其日志：",
    "otherwise.restarting": "纠正原因之后：{command}",
}
