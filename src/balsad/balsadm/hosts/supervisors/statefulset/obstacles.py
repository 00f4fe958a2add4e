"""Why a member's pod must not be repaired, and who owns its settings. Nothing here changes anything."""

from __future__ import annotations

import re
from functools import cache
from typing import Final

from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.supervisors.statefulset import bitnami
from balsad.balsadm.hosts.transport.pods.held import hold_patch
from balsad.balsadm.hosts.transport.pods.helper import VolumeUnreachable, helpers_for
from balsad.balsadm.hosts.transport.pods.member_pod import MemberPod
from balsad.balsadm.kubectl.statefulset import StatefulSet

_PERMISSIONS: Final = ("create pods", "patch pods", "delete pods", "create pods/exec", "patch persistentvolumeclaims")
_LOOPBACK: Final = re.compile(r"//(0\.0\.0\.0|127\.0\.0\.1|localhost|\[::1?\]|):")
_ONLY_SLEEPS: Final = re.compile(r"(\S*sh -\w*c )?(\S*/)?sleep \w+")


def require_repairable(host: MemberHost, member: MemberPod) -> None:
    """Raise Problem if a repair of this pod would be unsafe, would be undone, or lacks a permission."""
    statefulset = member.statefulset
    if statefulset.settings.get("backs-kubernetes"):
        raise Problem("pods-back-kubernetes", code=REFUSED, name=statefulset.title)
    if (operator := _operator(statefulset)) and not statefulset.settings.get("operator-paused"):
        raise Problem("pods-have-operator", code=REFUSED, name=statefulset.title, owner=operator)
    if member.environment.get("ETCD_DISASTER_RECOVERY", "").lower() in ("yes", "true", "1"):
        raise Problem("pods-restore-themselves", code=REFUSED, name=statefulset.title)
    if member.peer_urls and not set(host.peer_urls) <= set(member.peer_urls):
        urls = {"url": ",".join(host.peer_urls), "found": ",".join(member.peer_urls)}
        raise Problem("pod-peer-url", code=REFUSED, member=host.name, pod=member.name, **urls)
    require_forwardable(member)
    _require_known_hook(host, member)
    for path in filter(None, (host.data_dir, host.wal_dir)):
        _require_claim(member, path)
    _require_permissions(statefulset)
    if "status" in member.pod:  # an admission policy may forbid the hold
        statefulset.api.patch_pod(member.pod, hold_patch(statefulset, member.pod), is_dry_run=True)


def require_forwardable(member: MemberPod) -> None:
    """Refuse a member that a port forward cannot reach, because it does not listen on the loopback address.

    A healthy member would then seem stopped. Raises Problem.
    """
    urls = member.server.flags.get("listen-client-urls", "")
    if "://" in urls and not _LOOPBACK.search(urls) and not member.statefulset.is_inside:
        raise Problem("pod-not-on-loopback", code=REFUSED, pod=member.name, urls=urls)


def require_out_of_reach(statefulset: StatefulSet, member: str) -> None:
    """Refuse `--gone` for a pod that a helper can reach: it would keep running on its old data. Raises Problem."""
    name = statefulset.pod_named_by(member)
    if name in statefulset.pod_names:
        try:
            helpers_for(statefulset).command(name, with_data=not helpers_for(statefulset).is_in_use(name))
        except VolumeUnreachable:
            return
        raise Problem("pod-not-gone", code=REFUSED, pod=name)


def owner_refusal(statefulset: StatefulSet) -> Problem:
    """The refusal to change settings, versions, certificates or the number of members. Raises Problem."""
    if operator := _operator(statefulset):
        command = statefulset.kubectl.typed("edit", operator)
        return Problem("pods-owned-by-operator", code=REFUSED, name=statefulset.title, owner=operator, command=command)
    if release := statefulset.resource["metadata"].get("annotations", {}).get("meta.helm.sh/release-name"):
        return Problem("pods-owned-by-helm", code=REFUSED, name=statefulset.title, release=release)
    command = statefulset.kubectl.typed("edit", "statefulset", statefulset.name)
    return Problem("pods-owned-by-manifest", code=REFUSED, name=statefulset.title, command=command)


def _operator(statefulset: StatefulSet) -> str:
    """KIND/NAME of the resource that controls the StatefulSet; empty if none does."""
    owners = statefulset.resource["metadata"].get("ownerReferences", ())
    return next((f"{owner['kind']}/{owner['name']}" for owner in owners if owner.get("controller")), "")


def _require_known_hook(host: MemberHost, member: MemberPod) -> None:
    """Refuse a pre-stop hook that is not known to be harmless.

    Those of some charts remove the member and delete its data.
    """
    hook = member.container.get("lifecycle", {}).get("preStop")
    if not hook or "sleep" in hook or _ONLY_SLEEPS.fullmatch(" ".join(hook.get("exec", {}).get("command", ()))):
        return
    if not bitnami.has_hook(host, member.container) and not member.statefulset.settings.get("harmless-hook"):
        raise Problem("pod-hook", code=REFUSED, pod=member.name)


def _require_claim(member: MemberPod, path: str) -> None:
    """Refuse a directory without a claim, or whose claim is exclusive to one pod or is being deleted."""
    if not (name := member.claim_of(path)):
        raise Problem("pod-without-claim", code=REFUSED, pod=member.name, path=path)
    if (claim := member.statefulset.api.find(f"persistentvolumeclaims/{name}")) is None:
        return
    if "ReadWriteOncePod" in claim["spec"]["accessModes"]:
        raise Problem("claim-exclusive", code=REFUSED, pod=member.name, claim=name)
    if "deletionTimestamp" in claim["metadata"]:  # replacing the pod would complete the deletion
        raise Problem("claim-deleted", code=REFUSED, pod=member.name, claim=name)


@cache
def _require_permissions(statefulset: StatefulSet) -> None:
    if missing := [permission for permission in _PERMISSIONS if not statefulset.api.is_allowed(*permission.split())]:
        raise Problem("pod-permissions", code=REFUSED, namespace=statefulset.namespace, missing=", ".join(missing))
