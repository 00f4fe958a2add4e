"""Builds the ssh commands that balsadm prints, with the options and the alias that its own login has needed.

An operator can then run a printed command as it is.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from balsad.balsadm.base.shell import command_line


class TypedLogin(NamedTuple):
    words: tuple[str, ...]
    """The program, its options, and last the host's name or alias."""
    sudo_prompts: bool = False
    """Whether sudo on the host asks for a password, and so needs a terminal."""


TYPED_LOGINS: Final[dict[str, TypedLogin]] = {}
"""By `MemberHost.ssh`. The transport fills it."""


def ssh_command(address: str, *remote: str, runs_sudo: bool = False) -> str:
    """Return the command line that runs the words `remote` on a host. `runs_sudo` says that they call sudo."""
    (*ssh, name), sudo_prompts = TYPED_LOGINS.get(address, TypedLogin(("ssh", address)))
    if runs_sudo and sudo_prompts:
        ssh.append("-t")
    return command_line(*ssh, name, *remote)
