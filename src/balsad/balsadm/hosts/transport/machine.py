"""`Machine`: runs scripts on a host, whether that is this machine, a pod or a host behind ssh.

`Machine.read` asks for a fact, which a reading may have (reading.py). `Machine.run` always makes a call of its own:
for a change, a transfer or a measurement.

`on_all` calls several hosts in parallel, and `visiting` gives all calls in a block one deadline.
"""

from __future__ import annotations

import gzip
import tarfile
import zlib
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, nullcontext
from contextvars import ContextVar, copy_context
from dataclasses import dataclass, field, replace
from typing import IO, Final, TypeVar, cast
from urllib.parse import urlsplit

from balsad.balsadm.hosts.model.host import MemberHost, place_of
from balsad.balsadm.hosts.transport.attendance import ATTENDANCE
from balsad.balsadm.hosts.transport.connection import BLOCK_BYTES, Completed, Consumer, Interrupted, Request
from balsad.balsadm.hosts.transport.interface import (
    HostFailed,
    HostTimeout,
    HostUnreachable,
    LocalTransport,
    Transport,
)
from balsad.balsadm.hosts.transport.pods.exec import PodTransport
from balsad.balsadm.hosts.transport.reading import READINGS, UNANSWERED, Fact, HostReading, Unanswered, join_facts
from balsad.balsadm.hosts.transport.script import Command, load_script
from balsad.balsadm.hosts.transport.ssh import SshTransport, without_prompts

T = TypeVar("T")
R = TypeVar("R")
TRANSPORTS: Final[tuple[type[Transport], ...]] = (LocalTransport, PodTransport, SshTransport)
"""The first that reaches an address is used."""
CALL_S: Final = 120.0
DISK_WORK_S: Final = 3600.0
"""For a script that reads, writes or syncs a member's whole data without any output."""
CONNECT: Final = load_script(__name__, "connect.sh")
_VISIT_CONNECT_S: Final = 5
_VISIT_LOCAL_S: Final = 60
"""This machine is never unreachable, only busy."""


@dataclass(slots=True)
class _Visit:
    """The state of a `visiting` block. `deadline` is a time of `ATTENDANCE.clock`."""

    deadline: float
    uses_ssh: bool
    failures: dict[str, HostUnreachable] = field(default_factory=dict)
    """By the host's address."""


_visit: Final[ContextVar[_Visit | None]] = ContextVar("visit", default=None)


class HostSkipped(HostUnreachable):
    """The command was told not to contact other machines."""


@contextmanager
def visiting(duration_s: float, *, uses_ssh: bool = True, may_prompt: bool = False) -> Iterator[Callable[[], None]]:
    """For a block that only reads hosts: its calls share one deadline, and a host that fails is not tried again.

    Yields a function that starts the time again, for the hosts that have not failed.
    """
    visit = _Visit(ATTENDANCE.clock() + duration_s, uses_ssh)

    def renew() -> None:
        visit.deadline = ATTENDANCE.clock() + duration_s

    token = _visit.set(visit)
    try:
        with nullcontext() if may_prompt else without_prompts(f"-oConnectTimeout={_VISIT_CONNECT_S}"):
            yield renew
    finally:
        _visit.reset(token)


class ArchiveBroken(HostFailed):
    """A command has succeeded, but its archive is incomplete."""


@dataclass(frozen=True, slots=True)
class _Counted:
    """A stream that reports how much is read from it."""

    _read: Callable[[int], bytes]
    _advance: Callable[[int], object]

    def read(self, count: int) -> bytes:
        block = self._read(count)
        self._advance(len(block))
        return block


@dataclass(frozen=True, slots=True)
class Machine:
    """`ssh` is what the system's ssh calls it, empty for this machine. All calls raise Problem."""

    ssh: str
    member: str
    """The member that it is asked about, for messages."""
    as_root: bool = True
    """False runs commands as the ssh user, with that user's umask."""
    needs_data: bool = True
    """Whether its scripts use the member's data dir, which a helper pod must then mount."""

    def without_data(self) -> Machine:
        """For scripts that do not use the member's data dir. They never raise FilesInUse."""
        return replace(self, needs_data=False)

    @property
    def place(self) -> str:
        """Its name in messages."""
        return place_of(self.ssh)

    @property
    def can_read_keys(self) -> bool:
        """Whether the host's shell is expected to have `openssl`."""
        return self._transport.can_read_keys

    @property
    def _transport(self) -> Transport:
        transport_class = next(kind for kind in TRANSPORTS if kind.reaches(self.ssh))
        return transport_class(self.ssh, self.member, needs_data=self.needs_data)

    def read(self, command: Command, *, is_live: bool = False, timeout_s: float = CALL_S) -> str:
        """Return the output of a command that only reads, without surrounding whitespace.

        `is_live`: it changes by itself, so that a reading does not keep it.
        """
        return self._answer(Fact(command, timeout_s, is_live)).output

    def read_bytes(self, command: Command) -> bytes:
        """Return the exact output of a live fact."""
        return self._answer(Fact(command, CALL_S, is_live=True)).data

    @property
    def reading(self) -> HostReading | None:
        """Its part of the enclosing `reading_hosts`; None outside one, and for a pod."""
        if (readings := READINGS.get()) is None or not self._transport.keeps_answers:
            return None
        return readings.by_host.setdefault((self.ssh, self.as_root), HostReading(self.ask))

    def _answer(self, fact: Fact) -> Completed:
        reading, unanswered = self.reading, UNANSWERED.get()
        if reading is None:
            (answer,) = self.ask([fact])
        elif unanswered is None:
            answer = reading.read(fact, self.ask)
        elif fact in reading.answers:
            answer = reading.answers[fact]
        else:
            unanswered.append((reading, fact))
            raise Unanswered
        return self._require_success(answer)

    def ask(self, facts: Sequence[Fact]) -> list[Completed]:
        """Ask these facts in one call, whatever a reading has, and return their outcomes."""
        script, split = join_facts(facts)
        answers = split(self._exchange(Request(script, max(fact.timeout_s for fact in facts))))
        if self._transport.awaits_password and (reading := self.reading) is not None:
            reading.lacks_root = True
        return answers

    def run(
        self,
        command: str,
        *,
        send: str | bytes | Iterable[bytes] | None = None,
        consume: Consumer | None = None,
        timeout_s: float = CALL_S,
    ) -> str:
        """Run what `Script.call` returns, and return its output without surrounding whitespace.

        `send` is its input: a file's path, bytes, or blocks. If the blocks raise an exception, the input ends early,
        and the exception is raised once the script has finished. `consume` reads the output as a stream.
        `timeout_s` limits the whole call. With `send` or `consume`, it limits each pause in the transfer.
        """
        if isinstance(send, str):
            with open(send, "rb", buffering=0) as file:
                blocks = iter(lambda: file.read(BLOCK_BYTES), b"")
                return self.run(command, send=blocks, consume=consume, timeout_s=timeout_s)
        request = Request(command, timeout_s, [send] if isinstance(send, bytes) else send, consume)
        return self._require_success(self._exchange(request)).output

    def _require_success(self, completed: Completed) -> Completed:
        if completed.code:
            raise self._transport.failure(completed, as_root=self.as_root)
        return completed

    def _exchange(self, request: Request) -> Completed:
        """Make one call, within the limits of the enclosing `visiting`."""
        if UNANSWERED.get() is not None:  # a round is only trying the reader
            raise Unanswered
        if (visit := _visit.get()) is None:
            return self._call(request)
        if not visit.uses_ssh and isinstance(self._transport, SshTransport):
            raise HostSkipped(self.place, self.member, "ssh is not used")
        if failure := visit.failures.get(self.ssh):
            raise type(failure)(self.place, self.member, str(failure.facts["reason"])).refused(failure.refusal)
        least_s = _VISIT_CONNECT_S if self.ssh else _VISIT_LOCAL_S  # granted even after the deadline
        limit_s = max(round(visit.deadline - ATTENDANCE.clock()), least_s)
        try:
            return self._call(replace(request, timeout_s=min(request.timeout_s, limit_s)))
        except HostUnreachable as problem:
            visit.failures[self.ssh] = problem
            raise

    def _call(self, request: Request) -> Completed:
        """Run a request through the transport. A timeout or a broken connection raises Problem."""
        transport = self._transport
        try:
            return transport.call(replace(request, script=transport.prepare(request.script, as_root=self.as_root)))
        except Interrupted as interrupted:
            if not interrupted.is_late:
                raise transport.interruption(interrupted) from None
            printed = [*interrupted.output.splitlines()[-1:], *interrupted.errors.splitlines()[-1:]]
            reason = "; ".join([f"no response within {request.timeout_s:g} s", *printed])
            raise HostTimeout(self.place, self.member, reason) from None

    def fetch(
        self,
        command: str,
        directory: str,
        *,
        is_gzipped: bool = False,
        is_trusted: bool = True,
        advance: Callable[[int], object] = int,
    ) -> None:
        """Unpack the tar archive that a command prints into a directory here.

        Raises OSError if the local directory cannot be written, which is not a fault of the remote machine.

        Without `is_trusted`, only files, directories and hard links are unpacked. `advance` receives the number of
        bytes read; its default does nothing.
        """
        broken: Exception | None = None

        def unpack(stream: IO[bytes]) -> None:
            nonlocal broken
            try:
                with (
                    # tarfile would expand all zeros of a WAL segment at once, and copy them again for each block.
                    gzip.GzipFile(fileobj=stream, mode="rb") if is_gzipped else nullcontext(stream) as plain,
                    tarfile.open(
                        fileobj=cast(IO[bytes], _Counted(plain.read, advance)), mode="r|", bufsize=BLOCK_BYTES
                    ) as archive,
                ):
                    archive.extraction_filter = getattr(tarfile, "tar_filter", None)  # from Python 3.11.4 on
                    # With the default, each read of 16 KiB copies the rest of the block.
                    archive.copybufsize = BLOCK_BYTES  # type: ignore[attr-defined]
                    archive.extractall(directory, None if is_trusted else filter(_is_plain, archive))
            except (tarfile.TarError, EOFError, gzip.BadGzipFile, zlib.error) as error:
                broken = error  # unless the command says why

        self.run(command, consume=unpack)
        if broken is not None:
            raise ArchiveBroken(self.place, self.member, str(broken)) from broken

    def can_connect(self, url: str) -> bool:
        """Whether the host can open a TCP connection to a URL."""
        parts = urlsplit(url)
        try:
            self.without_data().run(CONNECT.call("connect", parts.hostname or "", parts.port))
        except HostFailed:
            return False
        return True


def _is_plain(entry: tarfile.TarInfo) -> bool:
    """A named pipe would block its reader, and a symbolic link would lead to files of this machine."""
    return entry.isfile() or entry.isdir() or entry.islnk()


def machine_of(host: MemberHost) -> Machine:
    return Machine(host.ssh, host.name)


def on_all(hosts: Sequence[T], action: Callable[[T], R]) -> list[R]:
    """Call `action` for all hosts at the same time, and return the results.

    Raises the first error, once all have ended.
    """
    with ThreadPoolExecutor(max(1, len(hosts))) as pool:
        futures = [pool.submit(copy_context().run, action, host) for host in hosts]
    return [future.result() for future in futures]
