"""The StatefulSets of the current context that run etcd. They are only listed: the operator chooses one."""

from __future__ import annotations

import json
import re
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import suppress
from typing import Final

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.next_command import balsadm
from balsad.balsadm.kubectl.api import Resource

_TIMEOUT_S: Final = 10
_PROGRAM: Final = re.compile(r"(^|[/-])(etcd|balsad)([:@][^/]*)?$")


def candidate_findings(command: str) -> Iterator[Finding]:
    """Each has `command` for one StatefulSet as its remedy. There are none without kubectl and a context."""
    context = _kubectl("config", "current-context")[0].strip() if shutil.which("kubectl") else ""
    if not context:
        return
    text, error = _kubectl("get", "statefulsets", "--output=json", "--all-namespaces")
    if "forbidden" in error:
        text, _ = _kubectl("get", "statefulsets", "--output=json")
    items = []
    with suppress(ValueError, KeyError):
        items = json.loads(text)["items"]
    for item in filter(_runs_etcd, items):
        name = f"{item['metadata']['namespace']}/{item['metadata']['name']}"
        counts = {"ready": item["status"].get("readyReplicas", 0), "replicas": item["spec"]["replicas"]}
        remedy = balsadm(command, "--kubernetes", name)
        yield Finding(
            id="statefulset-found", about=name, severity="info", remedy=remedy, facts={"context": context, **counts}
        )
    if error:
        remedy = balsadm(command, "--kubernetes", "NAMESPACE/NAME")
        yield Finding(
            id="statefulsets-unlisted", about=context, severity="info", remedy=remedy, facts={"reason": error}
        )


def _runs_etcd(statefulset: Resource) -> bool:
    """Whether the name, the image or the program of one of its containers looks like a server's."""
    containers = statefulset["spec"]["template"]["spec"]["containers"]
    names = (
        name for item in containers for name in (item["name"], item.get("image", ""), *item.get("command", ())[:1])
    )
    return any(map(_PROGRAM.search, names))


def _kubectl(*arguments: str) -> tuple[str, str]:
    """Run kubectl. Returns its output and "", or else "" and the last line of its error."""
    try:
        done = subprocess.run(
            ["kubectl", *arguments], capture_output=True, text=True, stdin=subprocess.DEVNULL, timeout=_TIMEOUT_S
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        return "", str(error)
    if done.returncode:
        last_line = done.stderr.strip().rpartition("\n")[2]
        return "", last_line.rstrip(".") or "-"
    return done.stdout, ""
