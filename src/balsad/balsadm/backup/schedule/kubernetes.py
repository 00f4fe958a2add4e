"""Kubernetes manifests of a job: a CronJob or a Deployment on the control plane, and a Secret with its settings."""

from __future__ import annotations

import os
import re
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any, Final

from balsad import __version__
from balsad.balsadm.backup.schedule.job import Job, JobKind
from balsad.balsadm.backup.schedule.requirements import AWS_CREDENTIALS, CA_DIRECTORY, CA_FILE, GOOGLE_CREDENTIALS
from balsad.balsadm.backup.targets.objects import profile_text, read_text
from balsad.balsadm.base.problem import USAGE, Problem
from balsad.balsadm.config.cluster_file import toml_of
from balsad.balsadm.k8s import to_yaml
from balsad.balsadm.texts import Note

_SECRET_MOUNT: Final = "/etc/balsad"
_OTHER_SECRET_MOUNT: Final = "/run/balsad"
"""Used when a directory of the node has to be mounted at, above or below /etc/balsad."""
_STATE_DIR: Final = "/var/lib/balsad"
_CLUSTER_FILE: Final = "clusters.toml"
_CERTIFICATE_SETTINGS: Final = ("cacert", "cert", "key")
_CREDENTIAL_SETTINGS: Final = (
    "identity",
    "secret-access-key-file",
    "account-key-file",
    "service-account",
    "ssh-key",
    "known-hosts",
)
_FILE_VARIABLES: Final = {GOOGLE_CREDENTIALS: "google-credentials.json", CA_FILE: "ca-bundle.pem"}
_LOCAL_VARIABLES: Final = ("BALSAD_CONFIG", "BALSAD_STATE_DIR", "HOME", "XDG_CONFIG_HOME")
_ACTIONS_WITH_SSH: Final = ("member", "compaction")
_NAME_CHARS_MAX: Final = 52
_CONTROL_PLANE: Final = "node-role.kubernetes.io/control-plane"
_TOLERATED: Final = (_CONTROL_PLANE, "node-role.kubernetes.io/etcd", "CriticalAddonsOnly")
"""The taints of control plane nodes in kubeadm, k3s and RKE2."""
_HEADER: Final = """\
# Build the image with `make dist ARGS=image` in a checkout of balsad. Load it on the nodes
# (ctr -n k8s.io images import dist/balsad-*-image-*.tar), or push it to your registry and change `image` below.
"""


def manifests(job: Job) -> str:
    """The YAML for `kubectl apply`. Raises Problem."""
    if "kubernetes" in job.cluster.settings:
        raise Problem("schedule-for-pods", code=USAGE, name=job.cluster.name)
    if not job.target_url:
        raise Problem("schedule-no-target", code=USAGE, name=job.cluster.name)
    name = re.sub(r"[^a-z0-9]+", "-", job.name.lower())[:_NAME_CHARS_MAX].strip("-")
    metadata = {"name": name, "namespace": "kube-system"}
    data, pod = _secret_and_pod(job, name)
    secret = {"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": data}
    if job.kind is JobKind.BACKUP:
        workload = {"apiVersion": "batch/v1", "kind": "CronJob", "metadata": metadata, "spec": _cron_job(job, pod)}
    else:
        workload = {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata, "spec": _deployment(name, pod)}
    return _HEADER + "---\n".join(map(to_yaml, (secret, workload)))


def unsupported_settings(job: Job) -> list[Note]:
    """Warnings about settings that need programs which the image does not have."""
    if job.kind is not JobKind.GUARD:
        return []
    guard = job.cluster.settings.get("guard", {})
    commands = [name for name, channel in guard.get("notify", {}).items() if channel.get("command")]
    actions = [name for name in guard.get("actions", {}) if name in _ACTIONS_WITH_SSH]
    affected = {"schedule.lacks-programs": commands, "schedule.lacks-ssh": actions}
    return [Note(text_id, {"names": ", ".join(names)}) for text_id, names in affected.items() if names]


def _cron_job(job: Job, pod: dict[str, Any]) -> dict[str, Any]:
    interval = job.interval
    template = {"spec": {**pod, "restartPolicy": "Never"}}
    return {
        "schedule": interval.crontab,
        "concurrencyPolicy": "Forbid",
        "startingDeadlineSeconds": interval.seconds,
        "jobTemplate": {
            "spec": {"backoffLimit": 1, "activeDeadlineSeconds": interval.deadline_s, "template": template}
        },
    }


def _deployment(name: str, pod: dict[str, Any]) -> dict[str, Any]:
    labels = {"app": name}
    other_node = {"labelSelector": {"matchLabels": labels}, "topologyKey": "kubernetes.io/hostname"}
    affinity = {**pod["affinity"], "podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [other_node]}}
    return {
        "replicas": 2,
        # A rolling update would wait forever where no node is free for an additional pod.
        "strategy": {"type": "Recreate"},
        "selector": {"matchLabels": labels},
        "template": {"metadata": {"labels": labels}, "spec": {**pod, "restartPolicy": "Always", "affinity": affinity}},
    }


def _secret_and_pod(job: Job, secret: str) -> tuple[dict[str, str], dict[str, Any]]:
    """The data of the Secret, and the spec of the pod that uses it. Raises Problem."""
    directories = _node_directories(job)
    overlaps = any(os.path.commonpath([path, _SECRET_MOUNT]) in (path, _SECRET_MOUNT) for path in directories)
    files = _SecretFiles(_OTHER_SECRET_MOUNT if overlaps else _SECRET_MOUNT)
    config = toml_of(job.cluster.name, _pod_settings(job, files))
    arguments = replace(job, identity=job.identity and files.add("identity", read_text(job.identity))).arguments
    variables = _pod_variables(job, files, secret)

    volumes: list[dict[str, Any]] = [{"name": "config", "secret": {"secretName": secret, "defaultMode": 0o400}}]
    mounts: list[dict[str, Any]] = [{"name": "config", "mountPath": files.mount}]
    for number, (path, is_writable) in enumerate(sorted(directories.items())):
        source = {"path": path, "type": "DirectoryOrCreate" if is_writable else "Directory"}
        volumes.append({"name": f"node-{number}", "hostPath": source})
        mounts.append({"name": f"node-{number}", "mountPath": path, "readOnly": not is_writable})
    container: dict[str, Any] = {
        "name": str(job.kind),
        "image": f"balsad:{__version__}",
        "command": ["balsadm", *arguments],
        "volumeMounts": mounts,
    }
    if variables:
        container["env"] = variables
    # kubeadm sets the label to "", k3s and RKE2 to "true".
    on_control_plane = {"nodeSelectorTerms": [{"matchExpressions": [{"key": _CONTROL_PLANE, "operator": "Exists"}]}]}
    pod = {
        "hostNetwork": True,
        "automountServiceAccountToken": False,
        "affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": on_control_plane}},
        "tolerations": [{"key": key, "operator": "Exists"} for key in _TOLERATED],
        "containers": [container],
        "volumes": volumes,
    }
    return {_CLUSTER_FILE: config, **files.contents, **job.requirements.secrets}, pod


def _node_directories(job: Job) -> dict[str, bool]:
    """The directories of the node that the pod mounts, and whether it writes to each."""
    cluster, url = job.cluster, job.target_url
    read = [os.path.dirname(os.path.abspath(path)) for path in map(cluster.text, _CERTIFICATE_SETTINGS) if path]
    read += job.requirements.variables.get(CA_DIRECTORY, "").split(os.pathsep)
    # Changes and alerts that are not sent yet wait in the state directory, and must outlive the pod.
    written = [_STATE_DIR, cluster.backup.get("spool", ""), os.path.dirname(cluster.backup.get("metrics-file", ""))]
    if "://" not in url or url.startswith("file://"):
        written.append(url.removeprefix("file://"))
    directories = {os.path.abspath(path): False for path in read if path}
    return directories | {os.path.abspath(path): True for path in written if path}


class _SecretFiles:
    """Files of this machine that the pod gets through its Secret."""

    def __init__(self, mount: str) -> None:
        self.mount = mount
        self.contents: dict[str, str] = {}

    def add(self, name: str, text: str) -> str:
        """Returns the file's path in the pod."""
        self.contents[name] = text
        return f"{self.mount}/{name}"

    def add_settings(self, settings: Mapping[str, Any], names: Sequence[str]) -> dict[str, Any]:
        """Add the files that these settings name. Returns the settings for the pod. Raises Problem."""
        return {**settings, **{name: self.add(name, read_text(settings[name])) for name in names if settings.get(name)}}


def _pod_settings(job: Job, files: _SecretFiles) -> dict[str, Any]:
    settings = files.add_settings(job.cluster.settings, ("password-file",))
    settings |= {name: os.path.abspath(settings[name]) for name in _CERTIFICATE_SETTINGS if settings.get(name)}
    if "backup" in settings:
        settings["backup"] = files.add_settings(job.cluster.backup, _CREDENTIAL_SETTINGS)
    return settings


def _pod_variables(job: Job, files: _SecretFiles, secret: str) -> list[dict[str, Any]]:
    requirements = job.requirements
    values = {name: value for name, value in requirements.variables.items() if name not in _LOCAL_VARIABLES}
    for name, file_name in _FILE_VARIABLES.items():
        if name in values:
            values[name] = files.add(file_name, read_text(values[name]))
    if profile := job.cluster.backup.get("profile"):
        values[AWS_CREDENTIALS] = files.add("aws-credentials", profile_text(str(profile), os.environ))
    if files.mount != _SECRET_MOUNT:
        values["BALSAD_CONFIG"] = f"{files.mount}/{_CLUSTER_FILE}"
    variables: list[dict[str, Any]] = [{"name": name, "value": value} for name, value in values.items()]
    for name in requirements.secrets:
        variables.append({"name": name, "valueFrom": {"secretKeyRef": {"name": secret, "key": name}}})
    return variables
