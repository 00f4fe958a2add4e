"""Who runs ssh on this machine, and what that user's configuration says about a host. Contacts no host."""

from __future__ import annotations

import glob
import os
import pwd
import re
import subprocess
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

from balsad.balsadm.base.addresses import SshAddress

_CONFIG_S: Final = 30
_INCLUDE_DEPTH_MAX: Final = 4
_FOR_COMMANDS: Final = {"RemoteCommand": "none", "StdinNull": "no", "ForkAfterAuthentication": "no"}
"""The values that these options need for balsadm's commands to run."""
_DIRECTIVE: Final = re.compile(r"(?im)^[ \t]*(host|hostname|match|include)[ \t=]+([^#\n]*)")


@dataclass(frozen=True, slots=True)
class Account:
    """This process's user or, with an `entry`, the one who has called sudo."""

    entry: pwd.struct_passwd | None = None

    @property
    def home(self) -> str:
        """ssh ignores $HOME."""
        with suppress(KeyError):
            return (self.entry or pwd.getpwuid(os.getuid())).pw_dir
        return "/"

    def launch(self, *, may_prompt: bool = False) -> dict[str, Any]:
        """Arguments for `Popen`. A proxy command ignores BatchMode, so it gets no terminal to ask on."""
        arguments: dict[str, Any] = {"start_new_session": not may_prompt}
        if (user := self.entry) is not None:
            environ = {**os.environ, "HOME": user.pw_dir, "USER": user.pw_name, "LOGNAME": user.pw_name}
            if agent := environ.get("SSH_AUTH_SOCK") or _agent_before_sudo():
                environ["SSH_AUTH_SOCK"] = agent
            groups = os.getgrouplist(user.pw_name, user.pw_gid)
            arguments |= {"user": user.pw_uid, "group": user.pw_gid, "extra_groups": groups, "env": environ, "cwd": "/"}
        return arguments


def accounts() -> list[Account]:
    """List the accounts that may run ssh: this process's user and, under sudo, the user who has called it."""
    with suppress(KeyError, ValueError, OverflowError):
        if os.geteuid() == 0 and (uid := int(os.environ["SUDO_UID"])):
            return [Account(), Account(pwd.getpwuid(uid))]
    return [Account()]


def _agent_before_sudo() -> str:
    """Find SSH_AUTH_SOCK as it was before sudo; empty if it is unknown.

    sudo removes the variable, but its own process still has it. Only the caller's own user connects to it.
    """
    pid = os.getppid()
    with suppress(OSError):
        while pid > 1:
            head, _, rest = Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")
            if head.endswith((b"(sudo", b"(sudo-rs")):
                match = re.search(rb"(?:^|\0)SSH_AUTH_SOCK=([^\0]*)", Path(f"/proc/{pid}/environ").read_bytes())
                return os.fsdecode(match[1]) if match else ""
            pid = int(rest.split()[1])
    return ""


@dataclass(frozen=True, slots=True, kw_only=True)
class SshDestination:
    """A login as `ssh -G` resolves it for one account. Two names for the same login compare equal."""

    account: Account
    user: str
    hostname: str
    port: str
    proxy: str
    name: str = field(compare=False)
    options: tuple[str, ...] = field(compare=False)
    settings: Mapping[str, str] = field(compare=False)
    """As `ssh -G` prints them, without those that are `none`."""

    @property
    def route(self) -> tuple[str, str, str]:
        """The network path to the host, which is the same for all accounts and users."""
        return self.hostname, self.port, self.proxy

    @property
    def known_as(self) -> str:
        """Its name in known_hosts."""
        plain = self.hostname if self.port == "22" else f"[{self.hostname}]:{self.port}"
        return self.settings.get("hostkeyalias", plain)

    @property
    def overrides(self) -> list[str]:
        """The options that undo settings which keep a command from running.

        Only those in use: an old ssh rejects unknown ones.
        """
        return [
            f"-o{name}={value}"
            for name, value in _FOR_COMMANDS.items()
            if self.settings.get(name.lower(), value) != value
        ]

    def command(self, *options: str) -> list[str]:
        """Return the ssh command line.

        These options come first, because ssh uses the first value that an option is given.
        """
        return ["ssh", *options, *self.options, "--", self.name]

    def jump_host(self) -> SshDestination | None:
        """The last hop of its ProxyJump."""
        earlier, _, last = self.settings.get("proxyjump", "").rpartition(",")
        if (match := re.fullmatch(r"(.*@)?(?:\[(.+)\]|([^:]+))(?::(\d+))?", last.removeprefix("ssh://"))) is None:
            return None
        user_prefix, ipv6_address, name, port = match.groups(default="")
        options = []
        if port:
            options += ["-p", port]
        if earlier:
            options += ["-J", earlier]
        return resolve(self.account, user_prefix + (ipv6_address or name), options)


def resolve(account: Account, name: str, options: Sequence[str] = ()) -> SshDestination | None:
    """Ask `ssh -G` how it would log in to a name. Raises OSError.

    Returns None if that fails, as before OpenSSH 6.8 or with another program. A later call reports any other
    cause.
    """
    try:
        printed = subprocess.run(
            ["ssh", "-G", *options, "--", name],
            stdin=subprocess.DEVNULL,
            capture_output=True,
            timeout=_CONFIG_S,
            check=True,
            **account.launch(),
        ).stdout
    except subprocess.SubprocessError:
        return None
    settings = dict(re.findall(r"(?m)^(\w+) (?!none$)(.+)", os.fsdecode(printed)))
    if not settings.keys() >= {"user", "hostname", "port"}:
        return None
    return SshDestination(
        account=account,
        user=settings["user"],
        hostname=settings["hostname"],
        port=settings["port"],
        proxy=settings.get("proxyjump") or settings.get("proxycommand", ""),
        name=name,
        options=tuple(options),
        settings=settings,
    )


def aliases_of(account: Account, address: str) -> list[SshDestination]:
    """The entries of ~/.ssh/config whose HostName is this address. ssh itself applies them only to their alias."""
    ssh = SshAddress.parse(address)
    # `block_names` are the aliases of the `Host` block that is being read, without patterns.
    names, block_names = [], list[str]()
    for keyword, words in _directives(f"{account.home}/.ssh", "config", 0):
        if keyword != "hostname":
            block_names = [word for word in words if keyword == "host" and not re.search(r"[*?!]", word)]
            if ssh.host in block_names:
                return []  # the address has an entry of its own
        elif [word.lower() for word in words] == [ssh.host.lower()]:
            names += block_names[:1]
    resolved = (resolve(account, ssh.with_host(name)) for name in names)
    return list(dict.fromkeys(alias for alias in resolved if alias and alias.hostname == ssh.host.lower()))


def _directives(directory: str, pattern: str, depth: int) -> Iterator[tuple[str, list[str]]]:
    """Yield the Host, HostName and Match lines of the matching config files, and of those that they include."""
    pattern = f"../{pattern[2:]}" if pattern.startswith("~/") else pattern
    for path in filter(os.path.isfile, sorted(glob.glob(os.path.join(directory, pattern)))):
        with suppress(OSError):
            for keyword, value in _DIRECTIVE.findall(Path(path).read_text(errors="replace")):
                words = value.replace('"', "").split()
                if keyword.lower() != "include":
                    yield keyword.lower(), words
                elif depth < _INCLUDE_DEPTH_MAX:
                    for word in words:
                        yield from _directives(directory, word, depth + 1)
