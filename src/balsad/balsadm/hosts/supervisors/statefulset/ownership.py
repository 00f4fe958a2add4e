"""The command that returns a pod's files to its user. It needs root, which balsadm's own helper pods never add."""

from __future__ import annotations

import json

from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.transport.pods.exec import locate_pod
from balsad.balsadm.hosts.transport.pods.helper import helpers_for
from balsad.balsadm.hosts.transport.pods.member_pod import MemberPod


def chown_command(host: MemberHost, user: str) -> str:
    """Return a `kubectl run` command whose pod gives the member's files to `user`, on the member's node.

    Raises Problem.
    """
    statefulset = locate_pod(host.ssh)[0]
    member, image = MemberPod(statefulset, host.pod), helpers_for(statefulset).image
    volumes = {name: volume for name, volume in member.volumes.items() if "persistentVolumeClaim" in volume}
    paths = filter(None, (host.data_dir, host.wal_dir))
    container = {
        "name": "chown",
        "image": image,
        "command": ["sh", "-c", 'chown -R $0 "$@" && chmod -R u+rwX "$@"', user, *paths],
        "securityContext": {"runAsUser": 0},
        "volumeMounts": [mount for mount in member.mounts if mount["name"] in volumes],
    }
    spec = {name: value for name, value in member.pod["spec"].items() if name in ("nodeName", "imagePullSecrets")}
    spec |= {"containers": [container], "volumes": list(volumes.values())}
    options = (f"--image={image}", f"--overrides={json.dumps({'spec': spec}, separators=(',', ':'))}")
    return statefulset.kubectl.typed("run", f"chown-{host.pod}", "--rm", "--attach", "--restart=Never", *options)
