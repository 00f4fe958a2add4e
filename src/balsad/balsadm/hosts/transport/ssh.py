"""Hosts that the system's `ssh` reaches.

A host needs a POSIX `sh` and BusyBox's tools. An ssh user other than root becomes root through sudo if possible.

`LOGINS` keeps one shared connection, the `Master`, for each host, so that only the first call logs in. `ATTENDANCE` is
the state that all logins of the command share: whether they may prompt, and which hosts have refused access. A
*refusal* is a failed login or sudo, which is no sign that the host is lost.
"""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from typing import Final

from balsad.balsadm.base.local_address import is_local_address
from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.cluster import routes
from balsad.balsadm.hosts.model.typed_logins import ssh_command
from balsad.balsadm.hosts.transport.attendance import ATTENDANCE
from balsad.balsadm.hosts.transport.connection import Completed, Interrupted, Request
from balsad.balsadm.hosts.transport.interface import (
    LOGIN,
    HostTimeout,
    HostUnreachable,
    LoginFailed,
    Refusal,
    SshMissing,
    Transport,
    describe_failure,
)
from balsad.balsadm.hosts.transport.logins import (
    LOGIN_S,
    LOGINS,
    login_options,
    refusal_in,
    refusal_of,
    sudo_error,
    sudo_refusal,
)
from balsad.balsadm.hosts.transport.script import assign
from balsad.balsadm.hosts.transport.ssh_master import KEEPALIVE, LoginError, Master

_SSH_FAILED: Final = 255
"""The exit code of ssh itself, as opposed to that of the remote command."""
_SESSION_PAUSE_S: Final = 0.1
_SESSION_PAUSE_S_MAX: Final = 5.0


@contextmanager
def without_prompts(*options: str) -> Iterator[None]:
    """During the block, ssh fails instead of asking for a password or about a host key. Applies to all threads."""
    added = ["-oBatchMode=yes", *options]
    ATTENDANCE.batch_options.extend(added)
    try:
        yield
    finally:
        for option in added:
            ATTENDANCE.batch_options.remove(option)


class SshTransport(Transport):
    """The `Transport` over ssh. `Machine` creates one for each call, so its fields hold the state of that call."""

    _login_s = LOGIN_S
    """The time limit of the login. `call` lowers it to that of its request."""
    _needs_root = False
    """Set by `prepare`, so that `call` supplies the sudo password."""

    @staticmethod
    def reaches(address: str) -> bool:
        """Whether this transport serves the address. The empty address is this machine."""
        return bool(address)

    def log_in(self) -> Master | None:
        """Log in, record any refusal, and return the shared connection. Raises Problem.

        Returns None for an ssh that cannot share connections, so that each call logs in.
        """
        try:
            master = LOGINS.master(self.address, self._login_s)
        except LoginError as error:
            raise self._noted(
                HostUnreachable(self.place, self.member, error.reason).refused(refusal_of(error))
            ) from None
        except Interrupted as interrupted:
            if interrupted.is_late:  # a timeout, not a closed connection
                raise HostTimeout(self.place, self.member, f"no response within {self._login_s:g} s") from None
            raise self._noted(self.interruption(interrupted)) from None
        except OSError as error:
            raise SshMissing("no-ssh", code=REFUSED, host=self.place, reason=str(error)) from error
        # The login has succeeded. Only a failure of sudo remains as the host's refusal.
        if reason := sudo_error(self.address):
            ATTENDANCE.refusals[self.place] = reason, sudo_refusal(self.address)
        else:
            ATTENDANCE.refusals.pop(self.place, None)
        return master

    def _noted(self, problem: HostUnreachable) -> HostUnreachable:
        """Record the problem's refusal, if it has one, for the command's report."""
        if problem.refusal is not None:
            ATTENDANCE.refusals[self.place] = str(problem.facts["reason"]).rstrip("."), problem.refusal
        return problem

    def command(self) -> list[str]:
        """Return the command that logs in and starts a shell, for an ssh that cannot share connections."""
        batch = [] if ATTENDANCE.may_prompt else ["-oBatchMode=yes"]
        return ["ssh", "-T", *login_options(), KEEPALIVE, *batch, "--", self.address, "sh"]

    @property
    def awaits_password(self) -> bool:
        login = LOGINS.known(self.address)
        return login is not None and login.wants_password

    def prepare(self, script: str, *, as_root: bool) -> str:
        """Wrap the script so that it runs as root, if that is asked for."""
        self._needs_root = as_root
        return LOGIN.call("run_as_root", script) if as_root else script

    def call(self, request: Request) -> Completed:
        """Log in and run a request. It is repeated while sshd refuses another session. Raises Interrupted, Problem."""
        self._login_s = min(request.timeout_s, LOGIN_S)
        master = self.log_in()  # which may ask for the password
        if self._needs_root and (login := LOGINS.known(self.address)) and login.sudo_password:
            request = replace(request, script=f"{assign(sudo_password=login.sudo_password).text}\n{request.script}")
        deadline, pause_s = time.monotonic() + request.timeout_s, _SESSION_PAUSE_S
        while True:
            try:
                return super().call(request) if master is None else master.shells.call(request)
            except Interrupted as interrupted:
                # sshd's MaxSessions: another call must end first. Nothing has run, and no input was read.
                is_busy = not interrupted.has_begun and "Session open refused" in interrupted.errors
                if not is_busy or interrupted.is_late or ATTENDANCE.is_interrupted or time.monotonic() > deadline:
                    raise
            time.sleep(pause_s)
            pause_s = min(2 * pause_s, _SESSION_PAUSE_S_MAX)

    def failure(self, completed: Completed, *, as_root: bool) -> Problem:
        """Return the error of a script that has failed. If it was denied access, add why sudo does not work."""
        if as_root and "Permission denied" in completed.errors and (reason := sudo_error(self.address)):
            completed = completed._replace(errors=f"{completed.errors}\n{reason}")
        return super().failure(completed, as_root=as_root)

    def interruption(self, interrupted: Interrupted) -> HostUnreachable:
        """Return the error for a connection that ended before the script did.

        It is LoginFailed if ssh logged in but the script never began, so that the login has started no shell. Otherwise
        the host is unreachable, with a refusal attached if ssh's message shows one.
        """
        reason = describe_failure(interrupted.code, interrupted.output, interrupted.errors)
        has_logged_in = 0 <= interrupted.code < _SSH_FAILED  # otherwise, ssh itself has failed or was killed
        if interrupted.has_begun or not has_logged_in:
            return HostUnreachable(self.place, self.member, reason).refused(refusal_in(self.address, reason))
        return LoginFailed(self.place, self.member, reason).refused(Refusal(ssh_command(self.address, "id")))


def ssh_to(address: str) -> str:
    """The name for ssh of the machine at an address; empty if it is this one, or one of its containers."""
    return "" if routes.is_local_container(address) or is_local_address(address) else address
