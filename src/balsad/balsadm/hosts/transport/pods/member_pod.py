"""`MemberPod`: a member's settings, files and volumes, as its pod defines them.

A *reference* names one entry of a Secret or a ConfigMap, such as `secret/NAME/KEY`.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterator, Mapping
from dataclasses import replace
from functools import cached_property
from typing import Final
from urllib.parse import urlsplit

from balsad.balsadm.hosts.model.servers import EtcdServer, describe_server
from balsad.balsadm.hosts.model.settings import MemberSettings, server_arguments
from balsad.balsadm.kubectl.api import Resource
from balsad.balsadm.kubectl.statefulset import StatefulSet

_FLAG_IN_SCRIPT: Final = re.compile(
    r"""--(name|quota-backend-bytes|[a-z-]+-(?:dir|file|urls))[= ]+["']?([^\s"'\\;]+)"""
)


class MemberPod:
    """Without a `pod`, it is the one that the template would create. All methods raise Problem."""

    def __init__(self, statefulset: StatefulSet, name: str, pod: Resource | None = None) -> None:
        self.statefulset = statefulset
        self.name = name
        self.pod = pod or statefulset.resource["spec"]["template"]
        self.container = statefulset.container(self.pod)

    # ---- settings

    @cached_property
    def references(self) -> dict[str, str]:
        """For each variable that a Secret or a ConfigMap supplies, the reference to its value."""
        references: dict[str, str] = {}
        for item in self.container.get("envFrom", ()):
            if source := _source(item, "Ref"):
                resource, _ = source
                keys = self.statefulset.entries(resource)
                references |= {item.get("prefix", "") + key: f"{resource}/{key}" for key in keys}
        for item in self.container.get("env", ()):
            references.pop(item["name"], None)
            if source := _source(item.get("valueFrom", {}), "KeyRef"):
                resource, fields = source
                references[item["name"]] = f"{resource}/{fields['key']}"
        return references

    @cached_property
    def environment(self) -> dict[str, str]:
        """The container's variables, without passwords, and without those that are known only once the pod runs."""
        variables = {"HOSTNAME": self.name}
        for name, reference in self.references.items():
            source, _, key = reference.rpartition("/")
            if not name.endswith("PASSWORD"):
                variables[name] = self.statefulset.entries(source).get(key, b"").decode(errors="replace")
        fields = {"metadata.name": self.name, "metadata.namespace": self.statefulset.namespace}
        for item in self.container.get("env", ()):
            path = item.get("valueFrom", {}).get("fieldRef", {}).get("fieldPath")
            if path in fields:
                variables[item["name"]] = fields[path]
            elif "valueFrom" not in item and not item["name"].endswith("PASSWORD"):
                variables[item["name"]] = _expand(item.get("value", ""), variables)
        return variables

    @cached_property
    def server(self) -> EtcdServer:
        """The server that the pod runs, from its flags, its variables and a mounted config file."""
        settings = MemberSettings(
            arguments=("etcd", *self._flags()),
            environment=self.environment,
            directory=self.container.get("workingDir", "/"),
            image=self.container["image"],
            has_start_script=True,  # the image may have one, and variables of its own
        )
        if reference := self.file_reference(settings.config_path):
            text = self.statefulset.content(reference).decode(errors="replace")
            settings = replace(settings, files={settings.config_path: text})
        return describe_server(settings, source=f"StatefulSet {self.statefulset.title}")

    def _flags(self) -> list[str]:
        """Return etcd's flags, from the container's command line or from the shell script in it."""
        words = [_expand(word, self.environment) for key in ("command", "args") for word in self.container.get(key, ())]
        if not words or words[0].startswith("-"):
            return words
        if (arguments := server_arguments(words)) is not None:
            return arguments
        return _flags_in_script(" ".join(words), self.environment)

    @property
    def peer_urls(self) -> tuple[str, ...]:
        """Its advertised peer URLs, without those that are determined only when the pod starts."""
        return tuple(url for url in self.server.peer_urls if "$" not in url)

    @property
    def endpoint(self) -> str:
        """A client URL that names this pod, even if the member advertises only a Service or an IP address."""
        statefulset = self.statefulset
        for url in self.server.endpoints:
            if "$" not in url and statefulset.pod_named_by(urlsplit(url).hostname or "") == self.name:
                return url
        listened = self.server.flags.get("listen-client-urls", "").partition(",")[0]
        scheme = "https" if listened.startswith("https") else "http"
        port = re.search(r":(\d+)/?$", listened)
        hosts = (urlsplit(url).hostname or "" for url in self.peer_urls)
        service = statefulset.resource["spec"].get("serviceName") or statefulset.name
        host = next(filter(statefulset.pod_named_by, hosts), f"{self.name}.{service}.{statefulset.namespace}.svc")
        return f"{scheme}://{host}:{port[1] if port else 2379}"

    # ---- volumes

    @property
    def claim_templates(self) -> dict[str, Resource]:
        """The StatefulSet's volume claim templates, by the name of the claim that each gives this pod."""
        templates = self.statefulset.resource["spec"].get("volumeClaimTemplates", ())
        return {f"{template['metadata']['name']}-{self.name}": template for template in templates}

    @cached_property
    def volumes(self) -> dict[str, Resource]:
        """The pod's volumes by name, including those from the claim templates."""
        volumes = {volume["name"]: volume for volume in self.pod["spec"].get("volumes", ())}
        for claim, template in self.claim_templates.items():
            name = template["metadata"]["name"]
            volumes[name] = {"name": name, "persistentVolumeClaim": {"claimName": claim}}
        return volumes

    @cached_property
    def mounts(self) -> list[Resource]:
        """The volume mounts of etcd's container, with each `subPathExpr` expanded to a `subPath`."""
        mounts = [dict(mount) for mount in self.container.get("volumeMounts", ())]
        for mount in mounts:
            if "subPathExpr" in mount:
                mount["subPath"] = _expand(mount.pop("subPathExpr"), self.environment)
        return mounts

    def mount_of(self, path: str) -> Resource | None:
        """Return the innermost mount that contains a path."""
        above = (mount for mount in self.mounts if f"{path}/".startswith(mount["mountPath"].rstrip("/") + "/"))
        return max(above, key=lambda mount: len(mount["mountPath"]), default=None)

    def claim_of(self, path: str) -> str:
        """The claim that holds a path; empty if none does."""
        mount = self.mount_of(path)
        volume = self.volumes[mount["name"]] if mount else {}
        return str(volume.get("persistentVolumeClaim", {}).get("claimName", ""))

    def file_reference(self, path: str) -> str:
        """The entry of a Secret or a ConfigMap that is mounted at a path; empty if none is."""
        if not path or (mount := self.mount_of(path)) is None:
            return ""
        relative = os.path.normpath(os.path.join(mount.get("subPath", ""), os.path.relpath(path, mount["mountPath"])))
        for source, fields in file_sources(self.volumes[mount["name"]]):
            keys = {item["path"]: item["key"] for item in fields.get("items", ())} or {relative: relative}
            if keys.get(relative) in self.statefulset.entries(source):
                return f"{source}/{keys[relative]}"
        return ""


def file_sources(volume: Resource) -> Iterator[tuple[str, Resource]]:
    """The Secrets and ConfigMaps of a volume."""
    return filter(None, map(_source, volume.get("projected", {}).get("sources", [volume])))


def _source(item: Resource, suffix: str = "") -> tuple[str, Resource] | None:
    """Return `secret/NAME` or `configmap/NAME` with the reference's fields; None if the item names neither.

    `suffix` completes the field's name: `secret` in a volume, `secretRef` in `envFrom`, `secretKeyRef` in `env`.
    """
    for kind in ("secret", "configMap"):
        if fields := item.get(kind + suffix):
            return f"{kind.lower()}/{fields.get('name') or fields['secretName']}", fields
    return None


def _expand(text: str, variables: Mapping[str, str]) -> str:
    """Replace `$(NAME)` and `$$` as the kubelet does."""
    return re.sub(r"\$\$|\$\(([^)]+)\)", lambda match: variables.get(match[1], match[0]) if match[1] else "$", text)


def _flags_in_script(script: str, variables: Mapping[str, str]) -> list[str]:
    """The flags in an inline shell script. A value that is ambiguous or computed contains `$`."""
    constants = {name: value for name, value in variables.items() if not re.search(rf"\b{re.escape(name)}=", script)}
    flags: dict[str, str] = {}
    for name, text in _FLAG_IN_SCRIPT.findall(script.replace("`", "$(")):
        value = re.sub(r"\$\{(\w+)\}|\$(\w+)", lambda match: constants.get(match[1] or match[2], match[0]), text)
        flags[name] = value if flags.get(name, value) == value else "$"
    return [f"--{name}={value}" for name, value in flags.items()]
