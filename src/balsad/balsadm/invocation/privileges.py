"""A command that lacks root on a member's host ends with the same command, as it must be typed with sudo."""

from __future__ import annotations

import os
from contextlib import suppress
from typing import Final

from balsad.balsadm.base.next_command import NextCommand
from balsad.balsadm.base.problem import REFUSED, CertificateUnreadable, Problem
from balsad.balsadm.base.shell import quote
from balsad.balsadm.base.sudo import program_for_sudo
from balsad.balsadm.hosts.evidence import PermissionMissing
from balsad.balsadm.hosts.model.host import MemberHost, place_of
from balsad.balsadm.invocation.context import Context

_VARIABLES: Final = ("ETCDCTL_", "AWS_", "AZURE_STORAGE_", "GOOGLE_APPLICATION_CREDENTIALS", "BALSAD_CLUSTER")
"""They select the cluster or open its backups, and sudo would remove them."""


def require_root(context: Context) -> None:
    """Raises Problem if the cluster is that of this machine, and this user cannot read its member."""
    from balsad.balsadm.hosts.detection import survey_host

    connection = context.session.connection
    if os.geteuid() == 0 or connection.has_endpoints:
        return
    denied: list[str] = []
    with suppress(Problem):  # no shell
        survey = survey_host(MemberHost(name="-"))
        own = [server for server in survey.servers if connection.detected and server.name == connection.detected.member]
        directories = [server.data_dir for server in own if server.data_dir]
        denied = list(filter(_is_denied, directories)) if directories else list(survey.denied)
    if denied:
        raise _needs_root(context, denied[0], REFUSED)


def with_sudo_advice(context: Context, problem: Problem) -> Problem:
    """The problem itself, unless it is caused by a member's file on this machine."""
    if os.geteuid() == 0:
        return problem
    if isinstance(problem, PermissionMissing) and problem.facts["host"] == place_of("") and not problem.next_commands:
        return problem.suggest(_with_sudo(context))
    if isinstance(problem, CertificateUnreadable):
        connection = context.session.connection
        for path in filter(_is_denied, (connection.key, connection.cert, connection.cacert)):
            return _needs_root(context, path, problem.code)
    return problem


def _is_denied(path: str) -> bool:
    try:
        os.close(os.open(path, os.O_RDONLY | os.O_NONBLOCK))
    except OSError as error:
        return isinstance(error, PermissionError)
    return False


def _needs_root(context: Context, path: str, code: int) -> Problem:
    command = _with_sudo(context)
    context.output.retry_command = command  # lists it below the message
    return Problem("needs-root", code=code, path=path).suggest(command)


def _with_sudo(context: Context) -> NextCommand:
    """The output adds the flags that select the cluster."""
    words = ["sudo"]
    if variables := sorted(name for name in os.environ if name.startswith(_VARIABLES) and name != "ETCDCTL_API"):
        words.append(quote(f"--preserve-env={','.join(variables)}"))
    if (cluster := context.session.connection.cluster) is not None:
        words.append(f"BALSAD_CONFIG={quote(os.path.abspath(cluster.path))}")
    own = [name for name in context.flags.flags if name not in context.command.root.persistent_flags.flags]
    flags = [word for name in own for word in context.as_typed(name)]
    subcommand = " ".join(context.command.path.split()[1:])
    return NextCommand(subcommand, (*context.args, *flags), sudo=" ".join([*words, program_for_sudo()]))
