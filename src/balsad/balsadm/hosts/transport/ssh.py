"""Hosts that the system's `ssh` reaches.

A host needs a POSIX `sh` and BusyBox's tools. An ssh user other than root becomes root through `sudo -n` if possible.
"""

from __future__ import annotations

import atexit
import os
import re
import shutil
import socket
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import cache
from typing import Final

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.cluster import routes
from balsad.balsadm.hosts.transport.connection import Interrupted
from balsad.balsadm.hosts.transport.interface import LOGIN, LoginFailed, Transport, describe_failure

# A terminal, which `RequestTTY force` would allocate, changes the bytes of both directions.
_SSH: Final = ("ssh", "-T", "-o", "ConnectTimeout=10", "-o", "ServerAliveInterval=15")
_SSH_FAILED: Final = 255
_CONFIG_S: Final = 30
_DEFAULT_CIPHER: Final = "chacha20-poly1305@openssh.com"
_FAST_CIPHER: Final = "aes128-gcm@openssh.com"
"""Processors implement it, so that a transfer of data takes less time."""
_SOCKET_PARENT: Final = re.compile(r"/[\w./-]{0,27}", re.ASCII)
"""A socket's path has at most 103 bytes on macOS. balsadm's directory takes 17 of them, and ssh's name 58."""
_batch_options: list[str] = []


@contextmanager
def without_prompts(*options: str) -> Iterator[None]:
    """During the block, ssh fails instead of asking for a password or about a host key. Applies to all threads."""
    added = ["-oBatchMode=yes", *options]
    _batch_options.extend(added)
    try:
        yield
    finally:
        del _batch_options[-len(added) :]


class SshTransport(Transport):
    @staticmethod
    def reaches(address: str) -> bool:
        return bool(address)

    def command(self) -> list[str]:
        # ssh uses the first value that an option is given.
        return [*_SSH[:2], *_batch_options, *_SSH[2:], *_tuning(self.address), "--", self.address, "sh"]

    def prepare(self, script: str, *, as_root: bool) -> str:
        return LOGIN.call("run_as_root", script) if as_root else script

    def interruption(self, interrupted: Interrupted) -> Problem:
        if interrupted.has_begun or not 0 <= interrupted.code < _SSH_FAILED:
            return super().interruption(interrupted)
        reason = describe_failure(interrupted.code, interrupted.output, interrupted.errors)
        return LoginFailed(self.place, self.member, reason)


@cache
def _tuning(address: str) -> tuple[str, ...]:
    """Options for one shared connection and a fast cipher, where the operator's own config leaves the choice."""
    try:
        config = subprocess.run(
            ["ssh", "-G", "--", address], stdin=subprocess.DEVNULL, capture_output=True, timeout=_CONFIG_S, check=True
        )
    except subprocess.SubprocessError:  # before OpenSSH 6.8; the call itself reports any other cause
        return ()
    options = []
    if not re.search(rb"(?m)^controlpath (?!none$)", config.stdout) and (directory := _sockets()):
        options += ["ControlMaster=auto", f"ControlPath={directory}/%C", "ControlPersist=15"]
    ciphers = "".join(re.findall(r"(?m)^ciphers (\S+)", config.stdout.decode(errors="replace"))).split(",")
    if ciphers[0] == _DEFAULT_CIPHER and _FAST_CIPHER in ciphers:
        options.append(f"Ciphers={','.join(dict.fromkeys([_FAST_CIPHER, *ciphers]))}")
    return tuple(word for option in options for word in ("-o", option))


@cache
def _sockets() -> str:
    """A directory that lasts as long as this process; empty if none has a path that ssh accepts for a socket."""
    for parent in (tempfile.gettempdir(), os.environ.get("XDG_RUNTIME_DIR", ""), "/tmp"):
        if _SOCKET_PARENT.fullmatch(parent):
            with suppress(OSError):
                directory = tempfile.mkdtemp(prefix="balsadm-", dir=parent)
                atexit.register(shutil.rmtree, directory, ignore_errors=True)
                return directory
    return ""


def ssh_to(address: str) -> str:
    """The name for ssh of the machine at an address; empty if it is this one, or one of its containers."""
    return "" if routes.is_local_container(address) or _is_here(address) else address


def _is_here(address: str) -> bool:
    """Whether an address is this machine's: only then a socket can be bound to it, and has a route to itself.

    The first is not enough where keepalived runs: ip_nonlocal_bind lets any address be bound. Nothing is sent.
    """
    try:
        family, kind, protocol, _, place = socket.getaddrinfo(address, 0, type=socket.SOCK_DGRAM)[0]
        with socket.socket(family, kind, protocol) as test:
            test.bind(place)
            test.connect(test.getsockname())
            return True
    except OSError:
        return False
