"""Texts of the host model."""

from __future__ import annotations

from typing import Final

TEXTS: Final[dict[str, str]] = {
    "problem.data-dir-differs": "{member} on {host} uses {path} according to {source}, but {other} according to {other_source}, so it could start with other data. Nothing was changed. Correct the wrong setting. If you are moving the data, stop the member and finish the move first.",
    "problem.host-permission": 'Permission denied for {path} on {host}, the host of {member}. Nothing was changed. Allow the ssh user to run `sudo -n sh`, or set {member} = {{ ssh = "root@HOST" }} under [clusters.NAME.hosts] in the cluster file. For a member on this machine, run this command as root.',
    "problem.needs-root": "This user cannot read {path}, so balsadm needs root on this machine. Nothing was changed.",
    "problem.no-forwarding": "Port {port} of {host} cannot be reached from here, and its sshd does not forward connections (AllowTcpForwarding). Run balsadm on a member's host.",
    "access.sudo-again": "Sorry, try again. [sudo] password for {user} on {host}:",
    "access.sudo-password": "[sudo] password for {user} on {host}:",
    "access.tunnel": "The members' ports are closed to this machine, so they are reached through ssh.",
    "access.as-user": "root cannot log in to the hosts, so ssh runs as {user}.",
    "problem.unit-not-reloaded": "The files of {service} on {host} have changed since systemd loaded them, so the next settings of {member} are unknown. Nothing was changed. First run: {command}",
    "problem.unit-cannot-start": "systemd on {host} would not restart {member}, because of these directives of {service}: {directives}. Nothing was changed. Restore what they require, or correct the unit and run `systemctl daemon-reload`.",
    "problem.unit-transient": "{service} on {host} is a transient unit, which systemd deletes when {member} stops. Nothing was changed. Run the member from a unit file, or set `stop` and `start` for it under [clusters.NAME.hosts] in the cluster file.",
    "problem.unit-masked": "{service} on {host} is masked, so systemd cannot start {member}. Nothing was changed. Unmask it first (add --runtime if it was masked that way): {command}",
    "problem.data-unmovable": "Cannot move the data of {member} aside, because {path} on {host} is a mount point or also holds other directories. Nothing was changed. Stop the member, move its files into a new subdirectory there, and point the link, data-dir or wal-dir to them.",
    "problem.data-owner-unknown": 'Cannot tell which user must own the new data of {member} in {path} on {host}: its old data is gone, and what starts it does not show the user. Nothing was changed. Set {member} = {{ user = "USER" }} under [clusters.NAME.hosts] in the cluster file.',
    "problem.host-lacks-user": "{host} has no user {user}, who must own the data of {member}. Nothing was changed. Create the user, or correct `user` under [clusters.NAME.hosts] in the cluster file.",
    "problem.host-lacks-tool": "{host} has no {tool}, which is needed to write the data of {member}. Nothing was changed. Install it there.",
    "problem.disk-not-mounted": "The data of {member} belongs on {source}, which {origin} mounts on {path}, but that disk is not mounted on {host}. Anything written there now would be hidden once it is. If {member} is running, stop it first. Then mount the disk, which may bring the data back: `{command}`. If the disk is lost for good, mount a new one or remove it from {origin}.",
    "finding.mounts-unchecked": "Could not check whether the disks of {about} are mounted on {host}: {reason}. Check it with `findmnt` before you continue.",
    "problem.directory-unwritable": "Cannot write the data of {member}, because {path} on {host} is not a writable directory. Nothing was changed. Check its permissions, its links, and that its disk is not mounted read-only.",
    "problem.listener-dropped": "{member} is reached at {address}, but would no longer listen there after a restart with {name}={value}. Nothing was changed. Correct the setting on {host}. To change a client address, first listen on both, then change advertise-client-urls and the endpoints. To change a peer address, use `balsadm member move NAME`.",
    "problem.manifest-duplicate": "Besides {path}, the kubelet on {host} also reads {paths}, and may run {member} from there. Nothing was changed. Check that {path} is the current version, then run: {command}",
    "problem.kubelet-stopped": "The kubelet on {host} is not running, so {member} cannot be stopped or started. Nothing was changed. First run: {command}",
    "problem.setting-without-key": "{member} reads its settings from {path}, and its release has no key for {name} in a config file. Nothing was changed. To use this setting, start the member with flags or variables instead of --config-file.",
    "problem.settings-without-file": "Cannot change {names} for {member}, because its settings are part of its container. Nothing was changed. Change them where the container is defined, such as its compose file, and recreate one container at a time.",
    "problem.settings-shared": "Cannot change the settings of {member}, because {services} also reads {path}. Nothing was changed. Give the member a settings file of its own.",
    "problem.file-shared": "{path} on {host} would be replaced, but {services} reads it. Nothing was changed. Give that service a file of its own, or choose another host.",
    "problem.distribution-unknown": 'Unknown distribution "{name}" under [clusters.NAME.hosts] in the cluster file. Use one of: {known}.',
    "problem.rancher-replace-member": "{member} is managed by {installer}, which has its own procedure. Nothing was changed. (1) On {host}, run `systemctl stop {unit}`. (2) Run `kubectl delete node {node}`. (3) On {host}, move /var/lib/rancher/{installer}/server/db aside, set `server` in its configuration to {url}, and run `systemctl start {unit}`.",
    "problem.rancher-recover-quorum": "{member} is managed by {installer}, which has its own procedure. Nothing was changed. (1) On every server ({nodes}), run `systemctl stop {unit}`. (2) On the one with the newest data ({survivor}), remove `server` from its configuration, run `{installer} server --cluster-reset` and then `systemctl start {unit}`. (3) On the others ({others}), move /var/lib/rancher/{installer}/server/db aside, set `server` to {url}, and start {unit}.",
    "problem.rancher-restore": "{member} is managed by {installer}, which has its own procedure. Nothing was changed. (1) On every server ({nodes}), run `systemctl stop {unit}`. (2) Copy the snapshot to {host}, remove `server` from its configuration, and there run `{installer} server --cluster-reset --cluster-reset-restore-path=FILE` and then `systemctl start {unit}`. (3) On the others ({others}), move /var/lib/rancher/{installer}/server/db aside, set `server` to {url}, and start {unit}. On a new host, add --token with the content of the old server/token.",
    "problem.talos-replace-member": "{member} is managed by {installer}, which has its own procedure. Nothing was changed. (1) Run `talosctl --nodes {survivor} etcd remove-member {member_id}`. (2) Erase its data with `talosctl --nodes {node} reset --graceful=false --reboot --system-labels-to-wipe=EPHEMERAL`. It then joins again.",
    "problem.talos-recover-quorum": "{member} is managed by {installer}, which has its own procedure. Nothing was changed. (1) Copy the newest data with `talosctl --nodes {survivor} cp /var/lib/etcd/member/snap/db .`. (2) Erase the data of each control plane node with `talosctl --nodes {nodes} reset --graceful=false --reboot --system-labels-to-wipe=EPHEMERAL`. (3) Run `talosctl --nodes {node} bootstrap --recover-from=db --recover-skip-hash-check`.",
    "problem.talos-restore": "{member} is managed by {installer}, which has its own procedure. Nothing was changed. (1) Erase the data of each control plane node with `talosctl --nodes {nodes} reset --graceful=false --reboot --system-labels-to-wipe=EPHEMERAL`. (2) Run `talosctl --nodes {node} bootstrap --recover-from=FILE` with the snapshot.",
    "flag.doctor.skip-hosts": "Do not inspect the members' hosts, which needs ssh",
    "source.hosts": "host",
    "finding.repair-blocked": "A repair or restart of {about} would be refused: {reason}",
}
