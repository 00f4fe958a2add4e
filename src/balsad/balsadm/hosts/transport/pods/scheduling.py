"""Where a helper pod runs.

A helper that mounts an unbound claim decides on which node a local volume stays. It must therefore be scheduled as its
member would be, but it cannot carry the member's labels: the Service would send clients to it, and the StatefulSet
could adopt it. So each rule that separates the members is extended to the helpers of the other members.
"""

from __future__ import annotations

from typing import Final

from balsad.balsadm.hosts.transport.pods.member_pod import MemberPod
from balsad.balsadm.kubectl.api import Resource

POD_LABEL: Final = "balsad/helper-for"
VOLUMES_LABEL: Final = "balsad/volumes-of"
"""Only on helpers that mount claims. Its value is the UID of the StatefulSet."""
_POD_NAME: Final = "statefulset.kubernetes.io/pod-name"
_REQUIRED: Final = "requiredDuringSchedulingIgnoredDuringExecution"
_PREFERRED: Final = "preferredDuringSchedulingIgnoredDuringExecution"
_FROM_OWN_LABELS: Final = ("matchLabelKeys", "mismatchLabelKeys")
"""The API server has already merged these into the selectors of a pod, and a helper lacks the labels."""


def placement_of(member: MemberPod, *, mounts_claims: bool) -> Resource:
    """The fields of the helper's spec that choose its node."""
    spec = member.pod["spec"]
    if "nodeName" in spec:
        return {"nodeName": spec["nodeName"]}
    affinity = dict(spec.get("affinity", {}))
    if not mounts_claims:  # anti-affinity works both ways, and would keep the members from its node
        return {"affinity": {name: rule for name, rule in affinity.items() if name == "nodeAffinity"}}

    anti_affinity, constraints = affinity.get("podAntiAffinity", {}), spec.get("topologySpreadConstraints", ())
    # A spread constraint counts neither the other helpers nor this one, so it would allow one pod too many.
    spread_as_preferences = [
        {"weight": 100, "podAffinityTerm": {name: item[name] for name in ("labelSelector", "topologyKey")}}
        for item in constraints
        if _selects(item, member)
    ]
    required: list[Resource] = []
    for term in anti_affinity.get(_REQUIRED, ()):
        required += _extended(term, member)
    preferred: list[Resource] = []
    for preference in (*anti_affinity.get(_PREFERRED, ()), *spread_as_preferences):
        for extended in _extended(preference["podAffinityTerm"], member):
            preferred.append(preference | {"podAffinityTerm": extended})
    affinity["podAntiAffinity"] = {_REQUIRED: required, _PREFERRED: preferred}

    # A constraint that spreads the members now spreads their helpers.
    helper_constraints = [
        _plain(item) | {"labelSelector": _helpers(member)} for item in constraints if _selects(item, member)
    ]
    other_constraints = [_plain(item) for item in constraints if not _selects(item, member)]
    scheduler = {name: spec[name] for name in ("schedulerName",) if name in spec}
    return {"affinity": affinity, "topologySpreadConstraints": [*other_constraints, *helper_constraints], **scheduler}


def _extended(term: Resource, member: MemberPod) -> list[Resource]:
    """Return the helper's terms for one anti-affinity term: it avoids the other members, and their helpers.

    The member's own pod is exempt, because it must follow its volume to the helper's node.
    """
    term = _plain(term)
    if not _selects(term, member):
        return [term]
    members = _without(term["labelSelector"], _POD_NAME, member.name)
    helpers = _without(_helpers(member), POD_LABEL, member.name)
    return [term | {"labelSelector": members}, {"labelSelector": helpers, "topologyKey": term["topologyKey"]}]


def _helpers(member: MemberPod) -> Resource:
    """Return the selector of this StatefulSet's helpers that mount claims."""
    return {"matchLabels": {VOLUMES_LABEL: member.statefulset.resource["metadata"]["uid"]}}


def _without(selector: Resource, label: str, value: str) -> Resource:
    """Narrow a selector to the pods that lack this value of a label."""
    exemption = {"key": label, "operator": "NotIn", "values": [value]}
    return selector | {"matchExpressions": [*selector.get("matchExpressions", ()), exemption]}


def _plain(rule: Resource) -> Resource:
    """Remove the fields of a rule that refer to the pod's own labels."""
    return {name: value for name, value in rule.items() if name not in _FROM_OWN_LABELS}


def _selects(rule: Resource, member: MemberPod) -> bool:
    """Whether an affinity term or a spread constraint applies to the members themselves."""
    selector, labels = rule.get("labelSelector"), member.pod.get("metadata", {}).get("labels", {})
    is_elsewhere = rule.get("namespaces") and member.statefulset.namespace not in rule["namespaces"]
    if selector is None or (is_elsewhere and "namespaceSelector" not in rule):
        return False

    def holds(expression: Resource) -> bool:
        key, operator = expression["key"], expression["operator"]
        # The operators are In, NotIn, Exists and DoesNotExist.
        is_present = labels.get(key) in expression["values"] if operator.endswith("In") else key in labels
        return is_present == (operator in ("In", "Exists"))

    has_labels = selector.get("matchLabels", {}).items() <= labels.items()
    return has_labels and all(map(holds, selector.get("matchExpressions", ())))
