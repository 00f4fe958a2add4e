"""Kubernetes manifests of a job: a CronJob or a Deployment, with its settings in a Secret or a ConfigMap.

A pod that needs files or the loopback interface of a node runs on the control plane. Any other meets the `restricted`
Pod Security level. For etcd in a StatefulSet, it runs in that namespace and is an ordinary client of the members.
"""

from __future__ import annotations

import os
import re
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any, Final

from balsad import __version__
from balsad.balsadm.backup.schedule.job import Job, JobKind
from balsad.balsadm.backup.schedule.requirements import (
    CA_DIRECTORY,
    CA_FILE,
    credential_variables,
)
from balsad.balsadm.backup.targets import normalize_url
from balsad.balsadm.backup.targets.objects import profile_text
from balsad.balsadm.base.problem import USAGE, Problem
from balsad.balsadm.base.text_files import read_text
from balsad.balsadm.config.cluster_file import toml_of, without_secrets
from balsad.balsadm.config.target_kinds import (
    AWS_CREDENTIALS,
    DIRECTORY,
    FILE_SETTINGS,
    GOOGLE_CREDENTIALS,
    KINDS,
    kind_of_store,
)
from balsad.balsadm.k8s.yaml_text import to_yaml
from balsad.balsadm.kubectl.statefulset import StatefulSet
from balsad.balsadm.texts import Note

_MOUNT: Final = "/etc/balsad"
_OTHER_MOUNT: Final = "/run/balsad"
"""Used when a directory of the node has to be mounted at, above or below /etc/balsad."""
_STATE_DIR: Final = "/var/lib/balsad"
_CLUSTER_FILE: Final = "clusters.toml"
_CERTIFICATE_SETTINGS: Final = ("cacert", "cert", "key")
_CREDENTIAL_SETTINGS: Final = ("identity", *FILE_SETTINGS)
_NODE_SETTINGS: Final = ("spool", "metrics-file")
_FILE_VARIABLES: Final = {GOOGLE_CREDENTIALS: "google-credentials.json", CA_FILE: "ca-bundle.pem"}
_LOCAL_VARIABLES: Final = ("BALSAD_CONFIG", "BALSAD_STATE_DIR", "HOME", "XDG_CONFIG_HOME", "PATH")
_ACTIONS_WITH_SSH: Final = ("member", "compaction")
_NAME_CHARS_MAX: Final = 52
_LOCAL_ENDPOINT: Final = re.compile(r"unixs?:|(\w+://)?(localhost|127\.|0\.0\.0\.0|\[::1?\])")
_CONTROL_PLANE: Final = "node-role.kubernetes.io/control-plane"
_TOLERATED: Final = (_CONTROL_PLANE, "node-role.kubernetes.io/etcd", "CriticalAddonsOnly")
"""The taints of control plane nodes in kubeadm, k3s and RKE2."""
_USER_ID: Final = 65532
_RESOURCES: Final = {"requests": {"cpu": "100m", "memory": "256Mi"}, "limits": {"cpu": "2", "memory": "4Gi"}}
_HEADER: Final = """\
# Build the image with `make dist ARGS=image` in a checkout of balsad. Load it on the nodes
# (ctr -n k8s.io images import dist/balsad-*-image-*.tar), or push it to your registry and change `image` below.
"""


class Manifests:
    """The manifests of one job. Raises Problem.

    `secret` names an existing Secret. With `is_separate`, `workload` refers to the Secret instead of including it.
    """

    def __init__(self, job: Job, statefulset: StatefulSet | None, secret: str, *, is_separate: bool) -> None:
        if not job.target_url:
            raise Problem("schedule-no-target", code=USAGE, name=job.cluster.name)
        if secret and not re.fullmatch(r"[a-z0-9]([a-z0-9.-]{0,251}[a-z0-9])?", secret):
            raise Problem("secret-name", code=USAGE, name=secret)
        self._job, self._statefulset, self._is_secret_separate = job, statefulset, is_separate
        self._is_secret_named = bool(secret)
        self._name = re.sub(r"[^a-z0-9]+", "-", job.name.lower())[:_NAME_CHARS_MAX].strip("-")
        self._secret = secret or self._name
        self._namespace = statefulset.namespace if statefulset else "kube-system"
        self._directories = self._node_directories()
        """The directories of the node that the pod mounts, and whether each is writable. Empty if it needs no node."""
        overlaps = any(os.path.commonpath([path, _MOUNT]) in (path, _MOUNT) for path in self._directories)
        self._mount = _OTHER_MOUNT if overlaps else _MOUNT
        self._files: dict[str, str] = {}
        """The contents of files in the Secret, by name."""
        self._references: list[dict[str, Any]] = []
        """Files from the StatefulSet's own Secrets and ConfigMaps."""
        self._config_map: dict[str, str] = {}
        """The cluster file, if it has no secrets and the Secret is separate. Otherwise it is among `_files`."""
        identity_in_pod = self._add("identity", read_text(job.identity)) if job.identity else ""
        self._arguments = replace(job, identity=identity_in_pod).arguments
        self._variables = self._plain_variables()
        settings = self._settings()
        has_secret_settings = without_secrets(settings) != settings
        self.has_credentials = bool(self._files or job.requirements.secrets or has_secret_settings)
        is_public = is_separate and not has_secret_settings
        destination = self._config_map if is_public else self._files
        destination[_CLUSTER_FILE] = toml_of(job.cluster.name, settings)

    def workload(self) -> str:
        """The YAML for `kubectl apply`."""
        pod, header = self._pod(), _HEADER
        if self._job.kind is JobKind.BACKUP:
            documents = [self._object("batch/v1", "CronJob", spec=_cron_job(self._job, pod))]
        else:
            documents = [self._object("apps/v1", "Deployment", spec=_deployment(self._name, pod))]
        if self._config_map:
            documents.insert(0, self._object("v1", "ConfigMap", data=self._config_map))
        if not self._is_secret_separate:
            documents.insert(0, self._secret_object())
        elif keys := [*self._files, *self._secret_variables]:
            header += f"# The Secret {self._secret} (see `--print secret`) needs these keys: {', '.join(keys)}\n"
        return header + "---\n".join(map(to_yaml, documents))

    def secret(self) -> str:
        """The YAML of the Secret alone."""
        if missing := [name for name in self._secret_variables if name not in self._job.requirements.secrets]:
            raise Problem(
                "no-credentials",
                code=USAGE,
                url=self._job.target_url,
                names=", ".join(missing),
                variables=",".join(missing),
            )
        return to_yaml(self._secret_object())

    def warnings(self) -> list[Note]:
        """About settings that cannot work in the pod."""
        job = self._job
        guard = job.cluster.settings.get("guard", {}) if job.kind is JobKind.GUARD else {}
        actions = list(guard.get("actions", {}))
        left_out = [] if self._directories else [name for name in _NODE_SETTINGS if name in job.cluster.backup]
        if self._statefulset:
            left_out, actions = [*left_out, *(f"actions.{name}" for name in actions)], []
        affected = {
            "schedule.lacks-programs": [
                name for name, channel in guard.get("notify", {}).items() if channel.get("command")
            ],
            "schedule.lacks-ssh": [name for name in actions if name in _ACTIONS_WITH_SSH],
            "schedule.left-out": left_out,
        }
        return [Note(text_id, {"names": ", ".join(names)}) for text_id, names in affected.items() if names]

    def _object(self, version: str, kind: str, name: str = "", **fields: Any) -> dict[str, Any]:
        metadata = {"name": name or self._name, "namespace": self._namespace}
        return {"apiVersion": version, "kind": kind, "metadata": metadata, **fields}

    def _secret_object(self) -> dict[str, Any]:
        return self._object("v1", "Secret", self._secret, stringData={**self._files, **self._job.requirements.secrets})

    # ---- settings and files

    def _node_directories(self) -> dict[str, bool]:
        """The directories of the node that the pod mounts, and whether it writes to each; none if it needs no node."""
        job, cluster = self._job, self._job.cluster
        targets = [normalize_url(store["target"]) for store in job.stores if kind_of_store(store) is DIRECTORY]
        if self._statefulset:
            if targets:
                raise Problem("schedule-directory-for-pods", code=USAGE, path=targets[0])
            return {}
        read = [os.path.dirname(os.path.abspath(path)) for path in map(cluster.text, _CERTIFICATE_SETTINGS) if path]
        read += job.requirements.variables.get(CA_DIRECTORY, "").split(os.pathsep)
        written = [*targets, cluster.backup.get("spool", ""), os.path.dirname(cluster.backup.get("metrics-file", ""))]
        if not any([*read, *written, *map(_LOCAL_ENDPOINT.match, cluster.endpoints)]):
            return {}
        # Changes and alerts that are not sent yet wait in the state directory, and should outlive the pod.
        directories = {os.path.abspath(path): False for path in read if path}
        return directories | {os.path.abspath(path): True for path in (_STATE_DIR, *written) if path}

    def _add(self, name: str, text: str) -> str:
        """Add a file to the Secret. Returns its path in the pod."""
        self._files[name] = text
        return f"{self._mount}/{name}"

    def _with_files(self, settings: Mapping[str, Any], names: Sequence[str], prefix: str = "") -> dict[str, Any]:
        """Add the files that these settings name. Returns the settings for the pod."""
        added = {name: self._add(prefix + name, read_text(settings[name])) for name in names if settings.get(name)}
        return {**settings, **added}

    def _store(self, store: Mapping[str, Any], prefix: str = "") -> dict[str, Any]:
        """Return one target's settings as the pod gets them. Its credential files are added to the Secret.

        `prefix` keeps the file names of the second target apart from those of the first.
        """
        settings = self._with_files(store, _CREDENTIAL_SETTINGS, prefix)
        if self._is_secret_separate and "secret-access-key" in settings:
            name, key = "secret-access-key-file", settings.pop("secret-access-key")
            settings[name] = settings.get(name) or self._add(prefix + name, key)
        return {name: value for name, value in settings.items() if self._directories or name not in _NODE_SETTINGS}

    def _settings(self) -> dict[str, Any]:
        """The cluster file's settings as the pod gets them. The files that they name are added to the Secret."""
        cluster = self._job.cluster
        settings = self._with_files(cluster.settings, ("password-file",))
        # A restore changes the ID, and a pod can neither read the hosts' records of that nor rewrite its cluster file.
        # The timelines keep the backups of two clusters apart.
        settings.pop("id", None)
        if policy := cluster.backup:
            settings["backup"] = self._store(policy)
            if "copy" in policy:
                settings["backup"]["copy"] = self._store(policy["copy"], "copy-")
        if self._statefulset is None:
            return settings | {
                name: os.path.abspath(settings[name]) for name in _CERTIFICATE_SETTINGS if settings.get(name)
            }
        # The image has no kubectl, so the pod cannot repair anything.
        references = settings.pop("kubernetes")
        if "guard" in settings:
            settings["guard"] = {name: value for name, value in settings["guard"].items() if name != "actions"}
        settings = self._with_files(settings, _CERTIFICATE_SETTINGS)
        for name in (*_CERTIFICATE_SETTINGS, "password"):
            setting = "password-file" if name == "password" else name
            if references.get(name) and not settings.get(setting):
                settings[setting] = self._refer(setting, references[name], self._statefulset)
        return settings

    def _refer(self, name: str, reference: str, statefulset: StatefulSet) -> str:
        """Mount a key of one of the StatefulSet's Secrets or ConfigMaps. Returns its path in the pod."""
        kind, *parts = reference.split("/")
        if kind not in ("secret", "configmap") or len(parts) != 2:
            return self._add(name, statefulset.content(reference).decode(errors="replace"))
        source = {"name": parts[0], "items": [{"key": parts[1], "path": name}]}
        self._references.append({"secret" if kind == "secret" else "configMap": source})
        return f"{self._mount}/{name}"

    def _plain_variables(self) -> dict[str, str]:
        """Return the pod's environment variables that are not secret. Files that they name are added to the Secret."""
        variables = self._job.requirements.variables
        local = (*_LOCAL_VARIABLES, *([] if self._directories else [CA_DIRECTORY]))
        values = {name: value for name, value in variables.items() if name not in local}
        for name, file_name in _FILE_VARIABLES.items():
            if name in values:
                values[name] = self._add(file_name, read_text(values[name]))
        if profiles := dict.fromkeys(str(store["profile"]) for store in self._job.stores if store.get("profile")):
            text = "".join(profile_text(profile, os.environ) for profile in profiles)
            values[AWS_CREDENTIALS] = self._add("aws-credentials", text)
        if self._mount != _MOUNT:
            values["BALSAD_CONFIG"] = f"{self._mount}/{_CLUSTER_FILE}"
        if not self._directories:
            values["BALSAD_STATE_DIR"] = _STATE_DIR
        return values

    @property
    def _secret_variables(self) -> list[str]:
        """The names of the environment variables that the pod reads from the Secret.

        An existing Secret has the credentials that this shell may lack.
        """
        names = list(self._job.requirements.secrets)
        if self._is_secret_named:
            needed = (name for store in self._job.stores for name in credential_variables(store))
            names += [name for name in needed if all(name != kind.token_variable for kind in KINDS)]
        return list(dict.fromkeys(names))

    # ---- the pod

    def _pod(self) -> dict[str, Any]:
        """Return the pod's spec: on the control plane if it mounts a node's directories, and otherwise unprivileged."""
        sources = list(self._references)
        if self._files:
            sources.append(
                {"secret": {"name": self._secret, "items": [{"key": key, "path": key} for key in self._files]}}
            )
        if self._config_map:
            sources.append({"configMap": {"name": self._name}})
        volumes: list[dict[str, Any]] = [{"name": "config", "projected": {"sources": sources, "defaultMode": 0o440}}]
        mounts: list[dict[str, Any]] = [{"name": "config", "mountPath": self._mount}]

        capabilities = {"drop": ["ALL"]}

        security: dict[str, Any] = {"seccompProfile": {"type": "RuntimeDefault"}}
        pod: dict[str, Any] = {
            "automountServiceAccountToken": False,
            "enableServiceLinks": False,
            "securityContext": security,
        }
        if self._directories:
            # The certificates of a node are readable only by root, or by etcd's own user.
            security["runAsUser"], capabilities["add"] = 0, ["DAC_OVERRIDE"]
            pod |= _on_control_plane()
            for number, (path, is_writable) in enumerate(sorted(self._directories.items())):
                source = {"path": path, "type": "DirectoryOrCreate" if is_writable else "Directory"}
                volumes.append({"name": f"node-{number}", "hostPath": source})
                mounts.append({"name": f"node-{number}", "mountPath": path, "readOnly": not is_writable})
        else:
            security |= {"runAsNonRoot": True, "runAsUser": _USER_ID, "runAsGroup": _USER_ID, "fsGroup": _USER_ID}
            for name, path in (("state", _STATE_DIR), ("tmp", "/tmp")):
                volumes.append({"name": name, "emptyDir": {}})
                mounts.append({"name": name, "mountPath": path})
        return {**pod, "containers": [self._container(mounts, capabilities)], "volumes": volumes}

    def _container(self, mounts: list[dict[str, Any]], capabilities: dict[str, list[str]]) -> dict[str, Any]:
        variables: list[dict[str, Any]] = [{"name": name, "value": value} for name, value in self._variables.items()]
        for name in self._secret_variables:
            variables.append({"name": name, "valueFrom": {"secretKeyRef": {"name": self._secret, "key": name}}})
        return {
            "name": str(self._job.kind),
            "image": f"balsad:{__version__}",
            "command": ["balsadm", *self._arguments],
            **({"env": variables} if variables else {}),
            "resources": _RESOURCES,
            "securityContext": {
                "allowPrivilegeEscalation": False,
                "readOnlyRootFilesystem": True,
                "capabilities": capabilities,
            },
            "volumeMounts": mounts,
        }


def make_manifests(job: Job, statefulset: StatefulSet | None, secret: str) -> Manifests:
    """The workload never comes with credentials: those are in a separate Secret. Raises Problem."""
    separate = Manifests(job, statefulset, secret, is_separate=True)
    return separate if secret or separate.has_credentials else Manifests(job, statefulset, "", is_separate=False)


def _on_control_plane() -> dict[str, Any]:
    # kubeadm sets the label to "", k3s and RKE2 to "true".
    terms = {"nodeSelectorTerms": [{"matchExpressions": [{"key": _CONTROL_PLANE, "operator": "Exists"}]}]}
    return {
        "hostNetwork": True,
        "affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": terms}},
        "tolerations": [{"key": key, "operator": "Exists"} for key in _TOLERATED],
    }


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
    if pod.get("hostNetwork"):  # Two guards cannot share the state directory of a node.
        apart: dict[str, Any] = {"requiredDuringSchedulingIgnoredDuringExecution": [other_node]}
    else:
        apart = {"preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 100, "podAffinityTerm": other_node}]}
    affinity = {**pod.get("affinity", {}), "podAntiAffinity": apart}
    return {
        "replicas": 2,
        # A rolling update would wait forever where no node is free for an additional pod.
        "strategy": {"type": "Recreate"},
        "selector": {"matchLabels": labels},
        "template": {"metadata": {"labels": labels}, "spec": {**pod, "restartPolicy": "Always", "affinity": affinity}},
    }
