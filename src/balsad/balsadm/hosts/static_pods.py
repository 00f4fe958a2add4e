"""Members that the kubelet runs as static pods.

The kubelet runs every file in its manifest directory whose name does not begin with a dot. A member is stopped by
moving its manifest to the parent directory, with `.stopped` appended to its name.
"""

from __future__ import annotations

import os
import shlex
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Final

from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.hosts.files import START_MARK, FileChange, kept_path, without_start_mark
from balsad.balsadm.hosts.host import MemberHost
from balsad.balsadm.hosts.pod_settings import PodSettings
from balsad.balsadm.hosts.probe import Probe
from balsad.balsadm.hosts.servers import EtcdServer, describe_server
from balsad.balsadm.hosts.settings import PARSE_ERRORS
from balsad.balsadm.hosts.supervisor import STOP_WAIT_S, ShellSupervisor

KUBEADM_MANIFEST: Final = "/etc/kubernetes/manifests/etcd.yaml"
FIND_MANIFESTS: Final = r"""
kubelet=$(grep -l -x kubelet /proc/[0-9]*/comm 2> /dev/null | head -n 1)
kubelet_flag() { tr '\0' '\n' < "${kubelet%/*}/cmdline" | sed -n -e "s/^--$1=//p" -e "/^--$1\$/{n;p;}" | tail -n 1; }
kubelet_setting() {
    if [ -z "$kubelet" ]; then return; fi
    kubelet_flag "$1" | grep . ||
        sed -n "s/^[ \"]*$2[\" ]*:[ \"']*\([^\"', ]*\).*/\1/p" "$(kubelet_flag config)" 2> /dev/null || :
}
manifests=$(kubelet_setting pod-manifest-path staticPodPath)
manifests=${manifests%/}
manifests=${manifests:-/etc/kubernetes/manifests}
"""
PROBE: Final = rf"""{FIND_MANIFESTS}
section manifests; echo "$manifests"
if is_denied "$manifests"; then section denied "$manifests"; fi
for file in "$manifests"/* "${{manifests%/*}}"/*.stopped; do
    if [ -f "$file" ] && {{ [ ! -r "$file" ] || grep -q -e etcd -e balsad "$file"; }}; then
        section manifest "$file"; show "$file"
    fi
done
if [ -z "$kubelet" ] && [ -d "$manifests" ]; then
    section kubelet; systemctl show -p LoadState -p ActiveState kubelet
fi"""
# The kubelet delays the start of a pod that has crashed by up to five minutes, even if its manifest was moved away
# meanwhile. A changed annotation makes it another pod.
# A kubelet that has not reached the API server since its own start, as after a reboot with a broken etcd, ends no pod
# and does not start its successor. It reads the manifests every 20 s. Restarting it leaves all containers running.
FUNCTIONS: Final = rf"""
stopped_path() {{ directory=${{manifest%/*}}; printf '%s\n' "${{directory%/*}}/${{manifest##*/}}.stopped"; }}
annotate() {{
    awk -v mark=' {START_MARK}' -v value="$(date +%s)-$$" '
        $0 ~ "^ +(annotations:|balsad/started: [^ ]+)" mark "$" {{ next }}
        {{ lines[++count] = $0 }}
        /^[^ #]/ {{ inside = /^metadata: *$/; if (inside) at = count }}
        inside && /^ +annotations:/ {{ has_key = 1; at = /^ +annotations: *$/ ? count : 0 }}
        END {{
            for (n = at + 1; n < count && lines[n] ~ /^ *(#|$)/; n++) continue
            indent = lines[n]; sub(/[^ ].*/, "", indent)
            outer = lines[at]; sub(/[^ ].*/, "", outer)
            if (length(indent) <= length(outer)) indent = outer "  "
            for (n = 1; n <= count; n++) {{
                print lines[n]
                if (n != at) continue
                if (!has_key) {{ print indent "annotations:" mark; indent = indent "  " }}
                print indent "balsad/started: \"" value "\"" mark
            }}
            exit !at
        }}' "$1"
}}
has_kubelet() {{ [ -n "$kubelet" ] && [ "$manifests" = "${{manifest%/*}}" ]; }}
has_new_pod() {{ is_open || find /var/log/pods/*etcd* -maxdepth 1 -newer "$manifest" 2> /dev/null | grep -q .; }}
stop_pod() {{
    if [ -e "$manifest" ]; then mv "$manifest" "$(stopped_path)"; fi
    if [ -n "$pid" ] && has_kubelet && ! wait_for has_exited 25; then kill "$pid" || :; fi
    await_exit 'check that kubelet is running, or stop the etcd container manually'
}}
start_pod() {{
    stopped=$(stopped_path)
    if [ ! -e "$stopped" ] || [ -e "$manifest" ]; then return; fi
    if [ ! -L "$stopped" ] && [ -z "$(tail -c 1 "$stopped")" ] &&
        cp -p "$stopped" "$stopped.new" && annotate "$stopped" > "$stopped.new"; then
        sync "$stopped.new" 2> /dev/null || sync
        mv "$stopped.new" "$stopped"
    fi
    rm -f "$stopped.new"
    mv "$stopped" "$manifest"
    if grep -q ' {START_MARK}$' "$manifest" && has_kubelet && ! wait_for has_new_pod 25; then
        systemctl try-restart kubelet || rc-service kubelet restart || :
    fi
}}
"""
_HAS_IMAGE: Final = f"""{FIND_MANIFESTS}
endpoint=$(kubelet_setting container-runtime-endpoint containerRuntimeEndpoint)
if command -v crictl; then crictl ${{endpoint:+-r "$endpoint"}} inspecti "$image"
elif [ "${{endpoint#*docker}}" != "$endpoint" ]; then docker image inspect "$image"
else
    ctr ${{endpoint:+-a "${{endpoint#unix://}}"}} -n k8s.io images ls -q |
        grep -F -x -e "$image" -e "docker.io/$image" -e "docker.io/library/$image" -e "${{image%:*@*}}@${{image#*@}}"
fi > /dev/null 2>&1 && echo present || :"""


def _outside(manifest: str) -> str:
    """The same name in the parent directory, which the kubelet does not read."""
    directory, name = os.path.split(manifest)
    return os.path.join(os.path.dirname(directory), name)


class StaticPodSupervisor(ShellSupervisor):
    def functions(self) -> str:
        return FIND_MANIFESTS + FUNCTIONS + "stop_etcd() { stop_pod; }\nstart_etcd() { start_pod; }"

    def reconfigure(
        self, files: Sequence[FileChange], stamp: str, *, undo: bool = False, timeout_s: float = STOP_WAIT_S
    ) -> None:
        if not files:
            self.restart(timeout_s)
            return
        # The kubelet would restart the pod as soon as the manifest changes, and then a second time.
        self.stop(timeout_s)
        self.change_files(files, stamp, undo=undo)
        self.start()

    def stopped_path(self, path: str) -> str:
        return f"{_outside(path)}.stopped" if path == self.host.manifest else path

    def kept_path(self, path: str, stamp: str) -> str:
        return kept_path(_outside(path) if path == self.host.manifest else path, stamp)

    def has_image(self, image: str) -> bool:
        return bool(self.host.machine.run(f"image={shlex.quote(image)}{_HAS_IMAGE}"))


def is_stacked(host: MemberHost) -> bool:
    """Whether kubeadm runs the member on a control plane node, rather than as an external etcd. Raises Problem."""
    path = os.path.join(os.path.dirname(host.manifest or KUBEADM_MANIFEST), "kube-apiserver.yaml")
    return bool(host.machine.run(f"test ! -e {shlex.quote(path)} || echo present"))


def read_pods(probe: Probe) -> list[EtcdServer]:
    directory = probe.text("manifests")
    pods: dict[str, EtcdServer] = {}
    for path, text in probe.read(*probe.sections["manifest"]).items():
        is_stopped = os.path.dirname(path) != directory
        manifest = f"{directory}/{os.path.basename(path).removesuffix('.stopped')}" if is_stopped else path
        with suppress(*PARSE_ERRORS):  # such as an API server, which names etcd in its flags
            settings = PodSettings.parse(manifest, without_start_mark(text))
            settings = replace(settings, files={**settings.files, **probe.read(settings.config_path)})
            pods.setdefault(manifest, describe_server(settings, source=path, manifest=manifest))
    return [replace(pod, obstacle=_obstacle(probe, pod, list(pods.values()))) for pod in pods.values()]


def _obstacle(probe: Probe, pod: EtcdServer, pods: Sequence[EtcdServer]) -> Problem | None:
    rivals = [other for other in pods if other.data_dir == pod.data_dir or other.has_address(pod.peer_urls)]
    original, *copies = sorted(rivals, key=lambda other: (len(other.manifest), other.manifest))
    if paths := [copy.manifest for copy in copies if copy.source == copy.manifest]:
        command = shlex.join(["mv", *paths, os.path.dirname(_outside(pod.manifest))])
        facts = {"path": original.manifest, "paths": ", ".join(paths), "command": command}
        return Problem("manifest-duplicate", code=REFUSED, **facts)
    state = probe.text("kubelet").split()
    if "LoadState=loaded" in state and "ActiveState=active" not in state:
        return Problem("kubelet-stopped", code=REFUSED, command="systemctl start kubelet")
    return None
