"""Texts of the host model."""

from __future__ import annotations

from typing import Final

TEXTS: Final[dict[str, str]] = {
    "problem.data-dir-differs": "根据 {source}，{host} 上的 {member} 使用 {path}；根据 {other_source} 则是 {other}，因此它可能以其他数据启动。未做任何更改。请修正错误的配置。如果正在迁移数据，请先停止该成员并完成迁移。",
    "problem.host-permission": '没有权限访问 {member} 所在主机 {host} 上的 {path}。未做任何更改。请允许 ssh 用户执行 `sudo -n sh`，或在集群文件的 [clusters.NAME.hosts] 下设置 {member} = {{ ssh = "root@HOST" }}。如果成员在本机，请以 root 身份运行此命令。',
    "problem.needs-root": "当前用户无法读取 {path}，因此 balsadm 在本机上需要 root 权限。未做任何更改。",
    "problem.no-forwarding": "本机无法连接 {host} 的端口 {port}，且其 sshd 不允许转发连接（AllowTcpForwarding）。请在成员的主机上运行 balsadm。",
    "access.sudo-again": "密码错误，请重试。[sudo] {user} 在 {host} 上的密码：",
    "access.sudo-password": "[sudo] {user} 在 {host} 上的密码：",
    "access.tunnel": "本机无法直接连接成员的端口，因此通过 ssh 连接。",
    "access.as-user": "root 无法登录这些主机，因此以 {user} 的身份运行 ssh。",
    "problem.unit-not-reloaded": "{host} 上 {service} 的文件在 systemd 加载后被修改过，无法确定 {member} 下次启动时的配置。未做任何更改。请先运行：{command}",
    "problem.unit-cannot-start": "{host} 上的 systemd 将无法重启 {member}，原因是 {service} 的以下指令：{directives}。未做任何更改。请恢复它们所需的内容，或修正单元后运行 `systemctl daemon-reload`。",
    "problem.unit-transient": "{host} 上的 {service} 是临时单元，{member} 停止后 systemd 会将其删除。未做任何更改。请改用单元文件运行该成员，或在集群文件的 [clusters.NAME.hosts] 下为它设置 `stop` 和 `start`。",
    "problem.unit-masked": "{host} 上的 {service} 已被屏蔽（masked），systemd 无法启动 {member}。未做任何更改。请先取消屏蔽（若屏蔽时用了 --runtime，请同样加上）：{command}",
    "problem.data-unmovable": "无法移走 {member} 的数据，因为 {host} 上的 {path} 是挂载点，或还包含其他目录。未做任何更改。请停止该成员，把它的文件移入该处新建的子目录，并让链接、data-dir 或 wal-dir 指向它们。",
    "problem.data-owner-unknown": '无法确定 {member} 在 {host} 上 {path} 中的新数据应属于哪个用户：旧数据已不存在，启动方式也未表明用户。未做任何更改。请在集群文件的 [clusters.NAME.hosts] 下设置 {member} = {{ user = "USER" }}。',
    "problem.host-lacks-user": "{host} 上没有用户 {user}，而 {member} 的数据必须属于该用户。未做任何更改。请创建该用户，或修正集群文件中 [clusters.NAME.hosts] 下的 `user`。",
    "problem.host-lacks-tool": "{host} 上没有 {tool}，写入 {member} 的数据需要它。未做任何更改。请在该主机上安装。",
    "problem.disk-not-mounted": "{member} 的数据应位于 {source}（由 {origin} 挂载到 {path}），但该磁盘在 {host} 上未挂载。现在写入的内容会在挂载后被遮盖。如果 {member} 正在运行，请先停止它，然后挂载磁盘（数据可能随之恢复）：`{command}`。如果磁盘已永久丢失，请挂载新磁盘，或将其从 {origin} 中删除。",
    "finding.mounts-unchecked": "无法检查 {about} 的磁盘是否已在 {host} 上挂载：{reason}。继续之前请用 `findmnt` 检查。",
    "problem.directory-unwritable": "无法写入 {member} 的数据，因为 {host} 上的 {path} 不是可写的目录。未做任何更改。请检查它的权限和链接，并确认其磁盘不是以只读方式挂载的。",
    "problem.listener-dropped": "{member} 目前通过 {address} 访问，但以 {name}={value} 重启后将不再监听该地址。未做任何更改。请在 {host} 上修正该配置。如需更改客户端地址，请先同时监听新旧地址，再修改 advertise-client-urls 和端点。如需更改 peer 地址，请使用 `balsadm member move NAME`。",
    "problem.manifest-duplicate": "除 {path} 外，{host} 上的 kubelet 还会读取 {paths}，并可能据此运行 {member}。未做任何更改。请确认 {path} 是当前版本，然后运行：{command}",
    "problem.kubelet-stopped": "{host} 上的 kubelet 未运行，无法停止或启动 {member}。未做任何更改。请先运行：{command}",
    "problem.setting-without-key": "{member} 从 {path} 读取配置，而其版本的配置文件没有与 {name} 对应的键。未做任何更改。如需使用此配置，请改用参数或环境变量启动该成员，而不是 --config-file。",
    "problem.settings-without-file": "无法修改 {member} 的 {names}，因为这些配置属于其容器。未做任何更改。请在定义容器的位置（例如 compose 文件）修改，然后逐个重建容器。",
    "problem.settings-shared": "无法更改 {member} 的配置，因为 {services} 也读取 {path}。未做任何更改。请为该成员提供单独的配置文件。",
    "problem.file-shared": "{host} 上的 {path} 将被替换，但 {services} 读取该文件。未做任何更改。请为该服务提供单独的文件，或改用其他主机。",
    "problem.distribution-unknown": "集群文件 [clusters.NAME.hosts] 下的 distribution“{name}”无效。可选值：{known}。",
    "problem.rancher-replace-member": "{member} 由 {installer} 管理，请使用其自带的流程。未做任何更改。(1) 在 {host} 上运行 `systemctl stop {unit}`。(2) 运行 `kubectl delete node {node}`。(3) 在 {host} 上移走 /var/lib/rancher/{installer}/server/db，把配置中的 `server` 设为 {url}，再运行 `systemctl start {unit}`。",
    "problem.rancher-recover-quorum": "{member} 由 {installer} 管理，请使用其自带的流程。未做任何更改。(1) 在每个 server 节点（{nodes}）上运行 `systemctl stop {unit}`。(2) 在数据最新的节点（{survivor}）上去掉配置中的 `server`，运行 `{installer} server --cluster-reset`，再运行 `systemctl start {unit}`。(3) 在其余节点（{others}）上移走 /var/lib/rancher/{installer}/server/db，把 `server` 设为 {url}，再启动 {unit}。",
    "problem.rancher-restore": "{member} 由 {installer} 管理，请使用其自带的流程。未做任何更改。(1) 在每个 server 节点（{nodes}）上运行 `systemctl stop {unit}`。(2) 把快照复制到 {host}，在该主机上去掉配置中的 `server`，运行 `{installer} server --cluster-reset --cluster-reset-restore-path=FILE`，再运行 `systemctl start {unit}`。(3) 在其余节点（{others}）上移走 /var/lib/rancher/{installer}/server/db，把 `server` 设为 {url}，再启动 {unit}。如果是新主机，请加上 --token，取值为原 server/token 的内容。",
    "problem.talos-replace-member": "{member} 由 {installer} 管理，请使用其自带的流程。未做任何更改。(1) 运行 `talosctl --nodes {survivor} etcd remove-member {member_id}`。(2) 用 `talosctl --nodes {node} reset --graceful=false --reboot --system-labels-to-wipe=EPHEMERAL` 清除其数据，之后它会重新加入。",
    "problem.talos-recover-quorum": "{member} 由 {installer} 管理，请使用其自带的流程。未做任何更改。(1) 用 `talosctl --nodes {survivor} cp /var/lib/etcd/member/snap/db .` 复制最新的数据。(2) 用 `talosctl --nodes {nodes} reset --graceful=false --reboot --system-labels-to-wipe=EPHEMERAL` 清除每个控制平面节点的数据。(3) 运行 `talosctl --nodes {node} bootstrap --recover-from=db --recover-skip-hash-check`。",
    "problem.talos-restore": "{member} 由 {installer} 管理，请使用其自带的流程。未做任何更改。(1) 用 `talosctl --nodes {nodes} reset --graceful=false --reboot --system-labels-to-wipe=EPHEMERAL` 清除每个控制平面节点的数据。(2) 使用快照运行 `talosctl --nodes {node} bootstrap --recover-from=FILE`。",
    "flag.doctor.skip-hosts": "不检查各成员所在的主机（该检查需要 ssh）",
    "source.hosts": "主机",
    "finding.repair-blocked": "对 {about} 的修复或重启将被拒绝：{reason}",
}
