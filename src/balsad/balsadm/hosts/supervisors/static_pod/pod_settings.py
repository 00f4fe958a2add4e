"""`PodSettings`: the settings of a static pod, which are read from its manifest.

The `_with_*` methods are the edits that `MemberSettings` calls. Each replaces the text at the positions of
PyYAML's nodes, so that comments and layout are preserved, and parses the manifest again.
"""

from __future__ import annotations

import json
import os
import re
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Any, Final, Self

from balsad.balsadm.hosts.model import unit
from balsad.balsadm.hosts.model.config_file import yaml_entry, yaml_scalar
from balsad.balsadm.hosts.model.settings import MemberSettings, server_arguments
from balsad.base.yaml_loader import compose_yaml, load_yaml

_KUBEADM_URLS: Final = "kubeadm.kubernetes.io/etcd.advertise-client-urls"
"""kubeadm finds the members through this annotation when it joins, upgrades or resets a node."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PodSettings(MemberSettings):
    """`manifest` is the path that the kubelet reads. `container_index` selects the server's container."""

    manifest: str
    container_index: int = 0
    user: str = ""
    """`UID:GID`, if the pod sets a user."""
    has_volumes: bool = False
    """Whether the manifest declares any volume or mount."""

    @classmethod
    def parse(cls, manifest: str, text: str) -> Self:
        """Raises one of PARSE_ERRORS unless the pod runs a server."""
        pod = load_yaml(text)["spec"]
        commands = [_command(container) for container in pod["containers"]]
        index = [server_arguments(command) is not None for command in commands].index(True)
        container = pod["containers"][index]
        environment = {item["name"]: str(item["value"]) for item in container.get("env") or () if "value" in item}
        security = {**(pod.get("securityContext") or {}), **(container.get("securityContext") or {})}
        return cls(
            manifest=manifest,
            container_index=index,
            user=f"{security['runAsUser']}:{security.get('runAsGroup', 0)}" if security.get("runAsUser") else "",
            files={manifest: text},
            arguments=tuple(_expand(word, environment) for word in commands[index]),
            environment=environment,
            directory=container.get("workingDir", "/"),
            mounts=_mounts(pod, container),
            has_volumes=bool(pod.get("volumes") or container.get("volumeMounts")),
            image=str(container.get("image", "")),
        )

    def directories_off_host(self) -> dict[str, str]:
        """By setting: the data and WAL directories that none of the pod's volumes keeps on the host.

        Raises one of PARSE_ERRORS.
        """
        if not self.has_volumes:
            return {}
        values = self.values
        directories = {"data-dir": values.get("data-dir") or f"{values.get('name', 'default')}.etcd"}
        if values.get("wal-dir"):
            directories["wal-dir"] = values["wal-dir"]
        # Only the kubelet knows the value of `$(NAME)`.
        return {name: path for name, path in directories.items() if "$" not in path and self.mounted_path(path) is None}

    @property
    def _prefers_variables(self) -> bool:
        return False

    def _with_setting(self, name: str, value: str | None) -> Self:
        edited = MemberSettings._with_setting(self, name, value)
        if name == "advertise-client-urls" and value:
            with suppress(IndexError):  # the pod is not kubeadm's
                return edited._with_scalar(edited._node("metadata", "annotations", _KUBEADM_URLS), value)
        return edited

    def _with_flag(self, name: str, value: str | None) -> Self:
        """Replace, append or (with None) remove a flag in the container's `command` or `args`."""
        entries = {key.value: node for key, node in self._container.value}
        lists = [entries[key] for key in ("command", "args") if key in entries and entries[key].value]
        nodes = [node for items in lists for node in items.value]
        spans = [(first, last) for flag, _, first, last in unit.flags([node.value for node in nodes]) if flag == name]
        # The arguments of its last occurrence, which takes effect. A new flag follows the last argument.
        first, last = spans[-1] if spans else (-1, -1)
        word, end = f"--{name}={value}", nodes[last].end_mark.index
        if spans and value is None:
            return self._with_text(nodes[first - 1].end_mark.index, end, "")
        scalar = json.dumps(word) if any(items.flow_style for items in lists) else yaml_scalar(word)
        if spans:
            return self._with_text(nodes[first].start_mark.index, end, scalar)
        text = self.files[self.manifest]
        indent = text[text.rfind("\n", 0, end) + 1 : nodes[-1].start_mark.index]
        return self._with_text(end, end, f", {scalar}" if lists[-1].flow_style else f"\n{indent}{scalar}")

    def _with_inline_variable(self, name: str, value: str | None) -> Self:
        items = yaml_entry(self._container, "env")[1].value
        item = [item for item in items if yaml_entry(item, "name")[1].value == name][-1]
        return self._with_scalar(yaml_entry(item, "value")[1], value or "")  # etcd ignores an empty variable

    def _with_program(self, program: str) -> Self:
        return self._with_scalar(yaml_entry(self._container, "command")[1].value[0], program)

    def _with_image(self, image: str) -> Self:
        return self._with_scalar(yaml_entry(self._container, "image")[1], image)

    @property
    def _container(self) -> Any:
        return self._node("spec", "containers").value[self.container_index]

    def _node(self, *keys: str) -> Any:
        """Return the YAML node at this path of keys in the manifest. Raises IndexError if there is none."""
        node = compose_yaml(self.files[self.manifest])
        for key in keys:
            node = yaml_entry(node, key)[1]
        return node

    def _with_scalar(self, node: Any, value: str) -> Self:
        scalar = json.dumps(value) if node.style == '"' else yaml_scalar(value)
        return self._with_text(node.start_mark.index, node.end_mark.index, scalar)

    def _with_text(self, start: int, end: int, new: str) -> Self:
        """Replace a range of the manifest's text, and parse the result into new settings."""
        text = self.files[self.manifest]
        edited = self.parse(self.manifest, text[:start] + new + text[end:])
        return replace(edited, member=self.member, files={**self.files, **edited.files})


def _command(container: Mapping[str, Any]) -> list[str]:
    return [str(word) for key in ("command", "args") for word in container.get(key) or ()]


def _expand(word: str, environment: Mapping[str, str]) -> str:
    """Replace each `$(NAME)` whose variable is known, as the kubelet does."""
    return re.sub(r"\$\((\w+)\)", lambda match: environment.get(match[1], match[0]), word)


def _mounts(pod: Mapping[str, Any], container: Mapping[str, Any]) -> dict[str, str]:
    """Map each mount path in the container to its directory on the host. Only `hostPath` volumes count."""
    volumes = {item["name"]: item["hostPath"]["path"] for item in pod.get("volumes") or () if "hostPath" in item}
    return {
        str(mount["mountPath"]).rstrip("/"): os.path.join(str(volumes[mount["name"]]), str(mount.get("subPath", "")))
        for mount in container.get("volumeMounts") or ()
        if mount["name"] in volumes
    }
