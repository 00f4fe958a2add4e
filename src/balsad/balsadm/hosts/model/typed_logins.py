"""How the operator repeats the logins of this process, so that printed ssh commands work as they are typed."""

from __future__ import annotations

from typing import Final, NamedTuple

from balsad.balsadm.base.shell import command_line


class TypedLogin(NamedTuple):
    words: tuple[str, ...]
    """The program, its options, and last the host's name or alias."""
    sudo_prompts: bool = False


TYPED_LOGINS: Final[dict[str, TypedLogin]] = {}
"""By `MemberHost.ssh`. The transport fills it."""


def ssh_command(address: str, *remote: str, runs_sudo: bool = False) -> str:
    (*ssh, name), sudo_prompts = TYPED_LOGINS.get(address, TypedLogin(("ssh", address)))
    return command_line(*ssh, *(["-t"] if runs_sudo and sudo_prompts else []), name, *remote)
