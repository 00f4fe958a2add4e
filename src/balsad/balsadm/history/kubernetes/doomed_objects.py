"""Finds the objects that Kubernetes is about to delete although a plan restores their owners.

When an owner is deleted, the garbage collector queues its dependents, and works through about 20 per second. It
remembers the deletion until it restarts. So a dependent that still exists is *doomed*, even after its owner is back.
A restored StatefulSet would then replace its claim with an empty one.
"""

from __future__ import annotations

from typing import Final

from balsad.balsadm.history.changes import PART_KEYS
from balsad.balsadm.history.kubernetes.object_layout import NAMESPACES, VOLUMES
from balsad.balsadm.history.kubernetes.object_plan import ObjectPlan
from balsad.balsadm.history.kubernetes.objects import below
from balsad.balsadm.history.live import CALL_S, LiveState
from balsad.balsadm.k8s.links import read_links
from balsad.client import Client
from balsad.client.loops import sleep
from balsad.client.messages import KeyValue
from balsad.errors import PermissionDeniedError

_RENEWAL_S: Final = 10.0
"""kube-controller-manager renews its Lease every two seconds, and exits if it has not succeeded for this long."""
_POLL_S: Final = 0.2


async def find_doomed(client: Client, plan: ObjectPlan) -> list[bytes]:
    """The keys of the doomed objects; none if no garbage collector runs. Raises RequestError.

    Left out are those that controllers replace, and those whose owners are encrypted or may not be read.
    """
    try:
        return [key for root in plan.layout.roots for key in await _find_below(client, plan, root)]
    except PermissionDeniedError:
        return []


async def _find_below(client: Client, plan: ObjectPlan, root: str) -> list[bytes]:
    layout = plan.layout
    returning = (obj for obj in plan.objects.values() if obj.is_missing and not layout.is_maintained(obj.key))
    owners = [obj for obj in returning if obj.uid and obj.directory not in (NAMESPACES, VOLUMES)]
    lease_key = below(root, "leases") + b"kube-system/kube-controller-manager"
    if not owners or not (leases := (await client.kv.get(lease_key, timeout=CALL_S)).kvs):
        return []
    uids, namespaces = {obj.uid for obj in owners}, {layout.place(obj.key)[0] for obj in owners}
    live = await LiveState.at(client, below(root))
    # An owner without a namespace can have dependents in each.
    nearby = (key for key in await live.keys(below(root)) if "" in namespaces or layout.place(key)[0] in namespaces)
    keys = [key for key in nearby if not layout.is_maintained(key)]
    doomed = []
    for start in range(0, len(keys), PART_KEYS):
        for key, kv in (await live.load(keys[start : start + PART_KEYS])).items():
            links = read_links(kv.value)
            if links and links.owners and all(owner.uid in uids for owner in links.owners) and not links.is_terminating:
                doomed.append(key)
    return doomed if doomed and await _is_renewed(client, leases[0]) else []


async def _is_renewed(client: Client, lease: KeyValue) -> bool:
    """Wait for the next renewal of a Lease, and return whether there is one."""
    deadline = client.loop.time() + _RENEWAL_S
    while client.loop.time() < deadline:
        if any(kv.mod_revision > lease.mod_revision for kv in (await client.kv.get(lease.key, timeout=CALL_S)).kvs):
            return True
        await sleep(client.loop, _POLL_S)
    return False
