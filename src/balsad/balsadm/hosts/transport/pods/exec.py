"""The transport of hosts named `pod:NAMESPACE/NAME`: the pods of the selected cluster's StatefulSet."""

from __future__ import annotations

from contextlib import closing
from typing import Final

from balsad.balsadm.base.next_command import balsadm
from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.cluster import routes
from balsad.balsadm.hosts.model.host import POD_PREFIX
from balsad.balsadm.hosts.transport.connection import Completed, Connection, Interrupted, Request
from balsad.balsadm.hosts.transport.interface import HostUnreachable, Transport, describe_failure
from balsad.balsadm.hosts.transport.pods.helper import helpers_for
from balsad.balsadm.hosts.transport.script import load_script
from balsad.balsadm.kubectl.statefulset import StatefulSet

_SCRIPT: Final = load_script(__name__, "exec.sh")
_SIGNALED: Final = 128
"""A higher exit code means that a signal has ended the script."""
_SHORT_S: Final = 30.0


class PodUnreachable(HostUnreachable):
    def __init__(self, host: str, member: str, reason: str) -> None:
        Problem.__init__(self, "pod-unreachable", host=host, member=member, reason=reason)


class PodTransport(Transport):
    can_read_keys = False
    keeps_answers = False
    """Kubernetes may start the member at any time, and a call can start a helper pod that mounts its volume."""

    @staticmethod
    def reaches(address: str) -> bool:
        return address.startswith(POD_PREFIX)

    def command(self) -> list[str]:
        statefulset, name = locate_pod(self.address)
        return helpers_for(statefulset).command(name, with_data=self.needs_data)

    def prepare(self, script: str, *, as_root: bool) -> str:
        return _SCRIPT.call("run_in_helper", script)

    def call(self, request: Request) -> Completed:
        """Each new `kubectl exec` logs in again, so the shells stay open."""
        statefulset, name = locate_pod(self.address)
        return helpers_for(statefulset).shells(name, with_data=self.needs_data).call(request)

    def failure(self, completed: Completed, *, as_root: bool) -> Problem:
        if completed.code > _SIGNALED:  # the helper is being ended, which says nothing about the member's data
            return PodUnreachable(
                self.place, self.member, describe_failure(completed.code, completed.output, completed.errors)
            )
        return super().failure(completed, as_root=as_root)

    def interruption(self, interrupted: Interrupted) -> Problem:
        return PodUnreachable(self.place, self.member, describe_failure(interrupted.code, "", interrupted.errors))


def run_in_member(address: str, member: str, script: str) -> None:
    """Run a script in etcd's own running container, whose image must have a shell. Raises Problem."""
    statefulset, name = locate_pod(address)
    container = statefulset.container(statefulset.pod(name) or statefulset.resource["spec"]["template"])["name"]
    command, transport = ("exec", "-i", name, "-c", container, "--", "sh"), PodTransport(address, member)
    with closing(Connection(statefulset.kubectl.command(*command))) as connection:
        try:
            completed = connection.call(Request(script, _SHORT_S))
        except Interrupted as interrupted:
            raise transport.interruption(interrupted) from None
    if completed.code:
        raise transport.failure(completed, as_root=False)


def locate_pod(ssh: str) -> tuple[StatefulSet, str]:
    """Return the StatefulSet and the pod's name for an address `pod:NAMESPACE/NAME`.

    Raises Problem for any other pod.
    """
    namespace, _, name = ssh.removeprefix(POD_PREFIX).partition("/")
    statefulset = routes.selected()
    if statefulset is None or statefulset.namespace != namespace or not statefulset.pod_named_by(name):
        raise not_a_member(ssh)
    return statefulset, name


def not_a_member(ssh: str) -> Problem:
    """Build the refusal for a pod that is no replica of the selected StatefulSet.

    `status` prints the command that scales the StatefulSet. Removing the member would need a quorum.
    """
    return Problem("not-a-pod", code=REFUSED, name=ssh.partition("/")[2]).suggest(balsadm("status"))
