"""A held pod: its image has a tag that does not exist, so nothing runs in etcd's container.

`supervisors/statefulset/hold.py` stops a member in that way, because the pod keeps its node and its volume.
"""

from __future__ import annotations

import re
import time
from typing import Final

from balsad.balsadm.kubectl.api import Resource
from balsad.balsadm.kubectl.statefulset import StatefulSet

_TAG: Final = ":held-by-balsadm"
_IMAGE: Final = "balsad/image"
"""The annotation with a held pod's own image."""
_HELD_AT: Final = "balsad/held-at"


def is_held(pod: Resource) -> bool:
    has_tag = any(container["image"].endswith(_TAG) for container in pod["spec"]["containers"])
    return has_tag and _IMAGE in pod["metadata"].get("annotations", {})


def held_at(pod: Resource) -> str:
    """Return the time of the hold, which tells one hold of a pod from the next."""
    return str(pod["metadata"]["annotations"].get(_HELD_AT, ""))


def hold_patch(statefulset: StatefulSet, pod: Resource) -> Resource:
    """Build the patch that holds a pod.

    It changes only the tag, because admission policies often restrict the repository.
    """
    container = statefulset.container(pod)
    image = pod["metadata"]["annotations"][_IMAGE] if is_held(pod) else container["image"]
    held = re.sub(r":[^:/]*$", "", image.partition("@")[0]) + _TAG
    return _patch(container, held, {_IMAGE: image, _HELD_AT: f"{time.time():.0f}"})


def release_patch(statefulset: StatefulSet, pod: Resource) -> Resource:
    """Build the patch that gives a held pod its own image back."""
    return _patch(statefulset.container(pod), pod["metadata"]["annotations"][_IMAGE], {_IMAGE: None, _HELD_AT: None})


def _patch(container: Resource, image: str, annotations: Resource) -> Resource:
    containers = [{"name": container["name"], "image": image}]
    return {"metadata": {"annotations": annotations}, "spec": {"containers": containers}}
