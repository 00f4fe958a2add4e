"""`Transport`: how the shell of a host is reached, and the errors of a call."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Iterator
from contextlib import closing, contextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from typing import ClassVar, Final, Self

from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.hosts.model.host import place_of
from balsad.balsadm.hosts.transport.connection import Completed, Connection, ConnectionPool, Interrupted, Request
from balsad.balsadm.hosts.transport.script import load_script

LOGIN: Final = load_script(__name__, "login.sh")
_REASON_LINES: Final = 3
_REASON_LINE_CHARACTERS: Final = 500
_shells: Final[ContextVar[dict[str, ConnectionPool] | None]] = ContextVar("shells", default=None)
"""By the host's address."""


@contextmanager
def reusing_shells() -> Iterator[None]:
    """For a block that only reads hosts: its calls share their shells, as those of an ssh login always do.

    Starting one takes longer than most scripts.
    """
    if _shells.get() is not None:
        yield
        return
    pools: dict[str, ConnectionPool] = {}
    token = _shells.set(pools)
    try:
        yield
    finally:
        _shells.reset(token)
        for pool in pools.values():
            pool.close()


@dataclass(frozen=True, slots=True)
class Refusal:
    """A failure of access, which is no sign that the host is lost."""

    test: str
    """A command that fails in the same way or, after a change of the host key, accepts the new one."""
    has_changed_key: bool = False
    needs_terminal: bool = False
    """Whether a prompt could have helped."""


class HostUnreachable(Problem):
    """The connection to a host failed or broke."""

    refusal: Refusal | None = None

    @property
    def may_be_lost(self) -> bool:
        """False if a login was refused. A closed port may also be that of a firewall, or of another machine."""
        is_closed = "connection refused" in str(self.facts["reason"]).lower()
        return self.refusal is None or self.refusal.has_changed_key or is_closed

    def as_refusal(self) -> Problem:
        """Return the problem of a refused login. It replaces one that would offer to declare the host lost."""
        assert self.refusal is not None
        return Problem("login-refused", code=REFUSED, **self.facts).suggest(self.refusal.test)

    def refused(self, refusal: Refusal | None) -> Self:
        """Set `refusal`, and return this problem."""
        self.refusal = refusal
        return self

    def __init__(self, host: str, member: str, reason: str) -> None:
        super().__init__("host-unreachable", host=host, member=member, reason=reason)


class HostTimeout(HostUnreachable):
    """A call has passed its deadline. Its script may still be running."""

    def __init__(self, host: str, member: str, reason: str) -> None:
        Problem.__init__(self, "host-timeout", host=host, member=member, reason=reason)


class LoginFailed(HostUnreachable):
    """The login did not start a shell."""

    def __init__(self, host: str, member: str, reason: str) -> None:
        Problem.__init__(self, "host-ran-nothing", code=REFUSED, host=host, member=member, reason=reason)


class SshMissing(Problem):
    """This machine has no ssh client."""


class HostFailed(Problem):
    """A command failed on a host."""

    def __init__(self, host: str, member: str, reason: str) -> None:
        super().__init__("host-failed", host=host, member=member, reason=reason)


class FilesInUse(Problem):
    """The files of this member cannot be reached while it runs, unless `Supervisor.open_files` was called."""

    def __init__(self, host: str, member: str) -> None:
        super().__init__("files-in-use", code=REFUSED, host=host, member=member)


class Transport(ABC):
    """One way to start a shell on a host. All methods may raise Problem, and may be called from several threads.

    `Machine` creates one for each call. It passes the script through `prepare`, runs it with `call`, and converts
    errors with `failure` and `interruption`. `member` is for messages, and `needs_data` says whether the script uses
    the member's data dir.
    """

    can_read_keys: ClassVar[bool] = True
    """Whether its shell is expected to have `openssl`."""
    keeps_answers: ClassVar[bool] = True
    """Whether a `HostReading` may keep what the host has answered, and ask it in advance."""

    def __init__(self, address: str, member: str, *, needs_data: bool = True) -> None:
        self.address = address
        self.needs_data = needs_data
        self.member = member
        self.place = place_of(address)

    @staticmethod
    @abstractmethod
    def reaches(address: str) -> bool:
        """Whether an address, which is `MemberHost.ssh`, belongs to this transport."""

    @abstractmethod
    def command(self) -> list[str]:
        """The local command that starts a POSIX shell on the host."""

    @property
    def awaits_password(self) -> bool:
        """Whether scripts would run as root if the operator were asked for a password."""
        return False

    def prepare(self, script: str, *, as_root: bool) -> str:
        """The script, with what makes it run as the right user."""
        return LOGIN.call("run_with_umask", script) if as_root else script

    def call(self, request: Request) -> Completed:
        """Run a request in a new shell, or in a pooled one inside `reusing_shells`. Raises Interrupted."""
        if (pools := _shells.get()) is None:
            with closing(self._connect()) as connection:
                return connection.call(request)
        return pools.setdefault(self.address, ConnectionPool(self._connect)).call(request)

    def _connect(self) -> Connection:
        try:
            return Connection(self.command())
        except OSError as error:
            raise SshMissing("no-ssh", code=REFUSED, host=self.place, reason=str(error)) from error

    def failure(self, completed: Completed, *, as_root: bool) -> Problem:
        """The error of a script that has failed."""
        return HostFailed(self.place, self.member, describe_failure(completed.code, completed.output, completed.errors))

    def interruption(self, interrupted: Interrupted) -> Problem:
        """The error of a connection that has ended before the frame did."""
        reason = describe_failure(interrupted.code, interrupted.output, interrupted.errors)
        return HostUnreachable(self.place, self.member, reason)


class LocalTransport(Transport):
    """Runs `sh` on this machine, whose address is empty."""

    @staticmethod
    def reaches(address: str) -> bool:
        return not address

    def command(self) -> list[str]:
        return ["sh"]


def describe_failure(code: int, output: str, errors: str) -> str:
    """The last lines of both streams. Some programs, such as supervisorctl, print their errors on standard output."""
    lines: list[str] = []
    for stream in (output, errors):
        # tar's last line names no cause.
        informative = [
            line for line in stream.splitlines() if line.strip() and not line.startswith("tar: Exiting with")
        ]
        lines += (line.strip()[:_REASON_LINE_CHARACTERS] for line in informative[-_REASON_LINES:])
    return "; ".join(dict.fromkeys(lines)) or f"exit code {code}"
