"""Runs shell commands on a host, through the current platform."""

from __future__ import annotations

import gzip
import os
import shlex
import socket
import subprocess
import tarfile
import tempfile
import zlib
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass
from typing import IO, Final, TypeVar
from urllib.parse import urlsplit

from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.hosts.platform import current_platform

T = TypeVar("T")
R = TypeVar("R")
_SSH_FAILED: Final = 255
_BLOCK_BYTES: Final = 1 << 20
# Debian's BusyBox has no `nc -z`.
_CONNECT: Final = """if command -v bash > /dev/null; then timeout 5 bash -c ': < "/dev/tcp/$0/$1"' {host} {port}
else nc -z -w 5 {host} {port} || busybox nc -w 5 {host} {port} -e true; fi"""


class HostUnreachable(Problem):
    """The connection to a host failed or broke."""

    def __init__(self, host: str, member: str, reason: str) -> None:
        super().__init__("host-unreachable", host=host, member=member, reason=reason)


class SshMissing(Problem):
    """This machine has no ssh client."""


class HostFailed(Problem):
    """A command failed on a host."""

    def __init__(self, host: str, member: str, reason: str) -> None:
        super().__init__("host-failed", host=host, member=member, reason=reason)


class ArchiveBroken(HostFailed):
    """A command has succeeded, but its archive is incomplete."""


@dataclass(frozen=True, slots=True)
class Machine:
    """`ssh` is what the system's ssh calls it, empty for this machine. All calls raise Problem."""

    ssh: str
    member: str
    """The member that it is asked about, for messages."""
    as_root: bool = True
    """False runs commands as the ssh user, with that user's umask."""

    @property
    def place(self) -> str:
        """Its name in messages."""
        return self.ssh or "localhost"

    def run(self, command: str, *, send: str = "") -> str:
        """Run a command of the shell, with a file as its input; returns what it printed."""
        if not send and (output := current_platform(self.ssh).run(self, command)) is not None:
            return output
        # Files, not pipes: a server that the command starts may keep them open.
        with open(send or os.devnull, "rb") as source, tempfile.TemporaryFile() as out:
            with self._started(command, source, out):
                pass
            out.seek(0)
            return out.read().decode(errors="replace").strip()

    def fetch(self, command: str, directory: str, *, is_gzipped: bool = False) -> None:
        """Unpack the tar archive that a command prints into a directory here.

        Raises OSError if the local directory cannot be written, which is not a fault of the remote machine.
        """
        broken: Exception | None = None

        def unpack(stream: IO[bytes]) -> None:
            nonlocal broken
            try:
                with (
                    # tarfile would expand all zeros of a WAL segment at once, and copy them again for each block.
                    gzip.GzipFile(fileobj=stream, mode="rb") if is_gzipped else nullcontext(stream) as plain,
                    tarfile.open(fileobj=plain, mode="r|", bufsize=_BLOCK_BYTES) as archive,
                ):
                    archive.extraction_filter = getattr(tarfile, "tar_filter", None)  # from Python 3.11.4 on
                    # With the default, each read of 16 KiB copies the rest of the block.
                    archive.copybufsize = _BLOCK_BYTES  # type: ignore[attr-defined]
                    archive.extractall(directory)
                stream.read()  # padding, which tar has to get rid of
            except (tarfile.TarError, EOFError, gzip.BadGzipFile, zlib.error) as error:
                broken = error  # unless the command says why

        if current_platform(self.ssh).run(self, command, unpack) is None:
            with self._started(command, subprocess.DEVNULL, subprocess.PIPE) as process:
                assert process.stdout is not None
                unpack(process.stdout)
        if broken is not None:
            raise ArchiveBroken(self.place, self.member, str(broken)) from broken

    @contextmanager
    def _started(
        self, command: str, source: IO[bytes] | int, out: IO[bytes] | int
    ) -> Iterator[subprocess.Popen[bytes]]:
        """A command of the shell, which has ended when the block has. Raises Problem if it fails."""
        if self.as_root:
            command = f"umask 022; {command}"  # the member's user must be able to enter new directories
        with tempfile.TemporaryFile() as errors:
            try:
                argv = current_platform(self.ssh).command_line(self.ssh, command, as_root=self.as_root)
                process = subprocess.Popen(argv, stdin=source, stdout=out, stderr=errors)
            except OSError as error:
                raise SshMissing("no-ssh", code=REFUSED, host=self.place, reason=str(error)) from error
            with process:
                yield process
            if code := process.returncode:
                errors.seek(0)
                output = errors.read().decode(errors="replace").strip().splitlines()
                kind = HostUnreachable if self.ssh and code == _SSH_FAILED else HostFailed
                output = [line for line in output if not line.startswith("tar: Exiting with")]  # names no cause
                why = output[-1] if output else f"exit code {code}"
                raise current_platform(self.ssh).failure(self, code, output) or kind(self.place, self.member, why)

    def can_connect(self, url: str) -> bool:
        """Whether the host can open a TCP connection to a URL."""
        parts = urlsplit(url)
        try:
            self.run(_CONNECT.format(host=shlex.quote(parts.hostname or ""), port=parts.port))
        except HostFailed:
            return False
        return True


def ssh_to(address: str) -> str:
    """The name for ssh of the machine at an address; empty if it is this one."""
    return "" if _is_here(address) else address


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


def on_all(hosts: Sequence[T], action: Callable[[T], R]) -> list[R]:
    """On all hosts at the same time. Raises the first Problem, once all have ended."""
    with ThreadPoolExecutor(max(1, len(hosts))) as pool:
        futures = [pool.submit(action, host) for host in hosts]
    return [future.result() for future in futures]
