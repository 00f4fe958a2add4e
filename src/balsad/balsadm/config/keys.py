"""Every key of the cluster file, with its type and meaning. Validation and the reference manual are built from this."""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum
from typing import Any, Final

from balsad.balsadm.config.target_kinds import SETTINGS, Value


class Kind(Enum):
    """The type of a value, as error messages and the manual name it."""

    STRING = 'string, in quotes ("text")'
    PATH = 'path, in quotes ("/etc/etcd/ca.pem")'
    """A string in which a leading `~` is expanded."""
    DURATION = 'duration, in quotes ("2h", "7d")'
    INTEGER = "integer, without quotes (14)"
    BOOLEAN = "boolean, without quotes (true, false)"
    STRINGS = 'list of strings (["a", "b"])'
    TABLE = "table ({ key = value })"


@dataclass(frozen=True, slots=True)
class Key:
    kind: Kind
    description: str
    is_secret: bool = False
    """`balsadm cluster show` masks the value."""


@dataclass(frozen=True, slots=True)
class Named:
    """A table whose keys the user chooses. `placeholder` stands for such a key in the manual."""

    placeholder: str
    value: Any


def _string(description: str) -> Key:
    return Key(Kind.STRING, description)


def _path(description: str) -> Key:
    return Key(Kind.PATH, description)


def _secret(description: str) -> Key:
    return Key(Kind.STRING, description, is_secret=True)


_KEEP: Final = {
    "hourly": Key(Kind.INTEGER, "Keep the newest backup of each of the last N hours that have one."),
    "daily": Key(Kind.INTEGER, "The same for days."),
    "weekly": Key(Kind.INTEGER, "The same for weeks."),
    "monthly": Key(Kind.INTEGER, "The same for months."),
    "within": Key(Kind.DURATION, "Keep every backup younger than this."),
    "changes": Key(Kind.DURATION, "How far back point-in-time recovery reaches. Default: `7d`."),
    "replaced": Key(
        Kind.DURATION, "How long the last backups before a restore or data loss are kept after it. Default: forever."
    ),
}
STORE: Final = {
    name: Key(Kind.PATH if setting.is_path else Kind.STRING, setting.description, setting.value is Value.SECRET)
    for name, setting in SETTINGS.items()
}
"""The settings that say how one target is reached."""
_COPY: Final = {
    "target": _path("A second target, which gets its own full backups and changes."),
    "keep": _KEEP,
    **STORE,
}
_BACKUP: Final = {
    "target": _path("Where backups are stored: a directory, or an `s3://`, `gs://`, `az://` or `sftp://` URL."),
    "every": Key(Kind.DURATION, "Interval between full backups. Default: `24h`, and `1h` for `backup schedule`."),
    "time": _string("Local time of day of a full backup, such as `02:30`. The others follow at the interval."),
    "keep": _KEEP,
    "max-lag": Key(
        Kind.DURATION,
        "Longest time until continuous backup has stored a change. Default: `1s`; `5s` for object stores.",
    ),
    "recipients": Key(Kind.STRINGS, "age public keys for which backups are encrypted."),
    "identity": _path("File with an age private key, for reading encrypted backups."),
    "expect": Named("PREFIX", Key(Kind.INTEGER, "Minimum number of keys that a backup must have under this prefix.")),
    "metrics-file": _path("File to which metrics are written, for node_exporter's textfile collector."),
    "spool": _path("Directory for snapshots and changes that wait for upload. Default: in the state directory."),
    **STORE,
    "copy": _COPY,
}
_HOST: Final = {
    "ssh": _string("ssh destination of the member's host. Default: the host of its peer URL."),
    "data-dir": _string("The member's data directory, if it cannot be detected."),
    "wal-dir": _string("The member's WAL directory, if it is separate and cannot be detected."),
    "service": _string("The systemd unit that runs the member."),
    "stop": _string("Shell command that stops the member, run on its host."),
    "start": _string("Shell command that starts the member, run on its host."),
    "user": _string("The user that runs the member and owns its data, or `UID:GID`, if it cannot be detected."),
    "metrics-url": _string("Where `top`, `doctor` and the guard read the member's metrics. Default: its client URL."),
    "program-dir": _string("Directory on the host below which new releases are installed. Default: `/opt`."),
    "distribution": _string("`talos`, `k3s`, `rke2` or `k0s`, for a host without ssh. Commands print its procedure."),
}
_KUBERNETES: Final = {
    "statefulset": _string("`NAMESPACE/NAME` of the StatefulSet whose pods run the members. Required."),
    "uid": _string("The UID of the StatefulSet. Commands refuse to run if they find another one."),
    "context": _string("The kubeconfig context. Omit it in a pod, to use the service account and direct connections."),
    "kubeconfig": _path("The kubeconfig files, as in `KUBECONFIG`."),
    "container": _string("The container that runs etcd. Default: the only one, or the one named `etcd`."),
    "cacert": _string("Reference to the CA file: `secret/NAME/KEY` or `configmap/NAME/KEY`."),
    "cert": _string("Reference to the client certificate."),
    "key": _string("Reference to the private key of the client certificate."),
    "password": _string("Reference to the password of `user`, or `env/VARIABLE` for a value in the pod template."),
    "helper-image": _string("Image of the helper pods, with BusyBox's tools. Default: `busybox:1.37` from Docker Hub."),
    "operator-paused": Key(Kind.BOOLEAN, "Allow repairs although an operator controls the StatefulSet."),
    "harmless-hook": Key(Kind.BOOLEAN, "The pods' pre-stop hook neither removes the member nor deletes data."),
    "backs-kubernetes": Key(
        Kind.BOOLEAN, "This etcd stores the Kubernetes cluster that runs it, so no pod is stopped."
    ),
}
_CHANNEL: Final = {
    "command": Key(Kind.STRINGS, "Program and arguments to run for each alert.", is_secret=True),
    "webhook": _secret("URL to which alerts are posted."),
    "form": _string("Message format that the webhook expects."),
    "template": _secret("Request body for a webhook with a format of its own."),
    "key": _secret("Routing key, token or signing secret of the service."),
}
_ACTIONS: Final = {
    "member": _string("When the guard may replace a lost member: `always`, or hours such as `01:00-05:00`."),
    "space": _string("When the guard may free space in a full database."),
    "compaction": _string("When the guard may compact the history."),
    "leader": _string("When the guard may move the leadership away from a slow disk."),
    "defragmentation": _string("When the guard may defragment members."),
    "certificates": _string("When the guard may renew certificates that expire within 30 days (never the CA)."),
}
_GUARD: Final = {
    "host": _string("The only machine whose guard may run repairs. Required if the target is a directory."),
    "heartbeat": _secret("URL that the guard requests after every check, for a dead man's switch."),
    "notify": Named("CHANNEL", _CHANNEL),
    "actions": _ACTIONS,
}
CLUSTER: Final = {
    "id": _string("The cluster ID. Commands that change a cluster refuse to run if another ID responds."),
    "endpoints": Key(Kind.STRINGS, "Client URLs of the members. Required."),
    "cacert": _path("CA file for verifying the members' certificates."),
    "cert": _path("Client certificate."),
    "key": _path("Private key of the client certificate."),
    "user": _string("User name, if authentication is enabled."),
    "password-file": _path("File whose first line is the user's password."),
    "insecure-skip-tls-verify": Key(Kind.BOOLEAN, "Accept any server certificate. For tests only."),
    "backup": _BACKUP,
    "hosts": Named("MEMBER", _HOST),
    "kubernetes": _KUBERNETES,
    "guard": _GUARD,
}
FILE: Final = {
    "default": _string("The cluster that commands use when none is selected."),
    "clusters": Named("NAME", CLUSTER),
}
"""A table with fixed keys is a dict. Its values are `Key`, `Named` or further dicts."""
