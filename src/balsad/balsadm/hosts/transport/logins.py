"""The logins of this process: one for each host, made at its first call and kept until the command ends.

    1. Without a prompt, all hosts at once: as this user and, under sudo, as the user who has called sudo.
    2. If a host has refused that and there is a terminal: ssh asks, for one host at a time.
    3. If the host's sudo wants a password: balsadm asks, and keeps it in memory.

A host that has refused the operator's answers is not asked again. The checking of host keys is left to ssh.

A *master* is the shared connection of a login. A *destination* is a host with the local account and the ssh alias
through which it is tried.
"""

from __future__ import annotations

import os
import re
import threading
from collections import defaultdict
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import Final

from balsad.balsadm.base.addresses import SshAddress
from balsad.balsadm.base.shell import command_line
from balsad.balsadm.hosts.model.typed_logins import TYPED_LOGINS, TypedLogin, ssh_command
from balsad.balsadm.hosts.transport.attendance import ATTENDANCE
from balsad.balsadm.hosts.transport.connection import Interrupted, Request
from balsad.balsadm.hosts.transport.interface import LOGIN, Refusal, describe_failure
from balsad.balsadm.hosts.transport.ssh_config import Account, SshDestination, accounts, aliases_of, resolve
from balsad.balsadm.hosts.transport.ssh_master import CONNECT_TIMEOUT, LoginError, Master
from balsad.balsadm.hosts.transport.trial_logins import NEEDS_INPUT, TrialLogins

LOGIN_S: Final = 60.0
_PROMPT_S: Final = 600.0
_SUDO_ATTEMPTS: Final = 3
_JUMPS_MAX: Final = 8
_RANK_MAY_BE_LOST: Final = 0
_RANK_RESPONDED: Final = 1
_RANK_CHANGED_KEY: Final = 2
_CHANGED_KEY: Final = re.compile(r"has changed|HAS CHANGED|Offending")
_WRONG_ANSWER: Final = re.compile(r"password|keyboard-interactive|Host key verification failed|no response|Too many")
"""Failures in which a prompt was, or would have been, involved."""
_NOT_LOST: Final = re.compile(
    r"(?i)permission denied|host key|connection refused|authentication|password|sudo|unable to negotiate|prohibited"
    r"|bad (owner|configuration)|connection (closed|reset) by (?!UNKNOWN|remote host|peer)"
)
"""The host has responded, or the fault is in this machine's configuration."""
_is_expected_lost: Final[ContextVar[bool]] = ContextVar("is_expected_lost", default=False)


@contextmanager
def expecting_lost_host() -> Iterator[None]:
    """During the block, this thread's logins give a host only a second to respond."""
    token = _is_expected_lost.set(True)
    try:
        yield
    finally:
        _is_expected_lost.reset(token)


def login_options() -> list[str]:
    """Return the options of a login. The short timeout comes first, because ssh takes the first value of an option."""
    brief = ["-oConnectTimeout=1"] if _is_expected_lost.get() else []
    return [*brief, *ATTENDANCE.batch_options, CONNECT_TIMEOUT]


class JumpError(LoginError):
    """The login to a jump host has failed. That says nothing about the host behind it."""


class SudoError(LoginError):
    """The login has succeeded, but sudo on the host has rejected the operator's password."""


@dataclass(slots=True)
class HostLogin:
    """The state of the login to one destination."""

    master: Master | None = None
    failure: LoginError | None = None
    """Set once the operator's answers were refused."""
    is_checked: bool = False
    """Whether its shell and its sudo have been tested."""
    sudo_prompts: bool = False
    """Whether its sudo needs a password."""
    wants_password: bool = False
    """Whether the operator has yet to be asked for that password."""
    sudo_error: str = ""
    """Why sudo does not make the ssh user root."""
    sudo_password: str = field(default="", repr=False)
    mutex: threading.RLock = field(default_factory=threading.RLock)


class Logins:
    """It may be used from several threads."""

    def __init__(self) -> None:
        self._logins: dict[SshDestination, HostLogin] = {}
        self._by_address: dict[str, SshDestination] = {}
        """For each address, the destination that has accepted a login."""
        self._candidates: dict[tuple[str, str], list[SshDestination]] = {}
        """The cache of `_resolve`, by the address and $PATH."""
        self._address_locks: dict[str, threading.Lock] = defaultdict(threading.Lock)
        self._trials = TrialLogins()

    def known(self, address: str) -> HostLogin | None:
        """Return the state of the login that an address has accepted; None if there is none yet."""
        destination = self._by_address.get(address)
        return None if destination is None else self._logins.get(destination)

    def can_share(self, address: str) -> bool:
        """Whether there is an ssh that shares connections. Contacts no host."""
        try:
            return bool(self._resolve(address))
        except OSError:
            return False

    def master(self, address: str, timeout_s: float = LOGIN_S) -> Master | None:
        """Log in to a host unless that is done, and return the shared connection.

        Raises LoginError, Interrupted, OSError.

        Returns None for an ssh that cannot share connections.
        """
        with self._address_locks[address]:
            known = self._by_address.get(address)
            if not (candidates := [known] if known else self._resolve(address)):
                return None
            # `TYPED_LOGINS` has the ssh command that messages show to the operator. Under sudo, prefer the operator's
            # own account to root's. The entry is set before the login too, in case that fails.
            operators_login = min(candidates, key=lambda candidate: candidate.account.entry is None)
            TYPED_LOGINS.setdefault(address, TypedLogin((*_typed_ssh(operators_login), operators_login.name)))
            master = self._first_accepted(candidates, min(timeout_s, LOGIN_S))
            self._by_address[address] = destination = master.destination
            sudo_prompts = self._logins.setdefault(destination, HostLogin()).sudo_prompts
            TYPED_LOGINS[address] = TypedLogin((*_typed_ssh(destination), destination.name), sudo_prompts)
        if (user := master.destination.account.entry) is not None:
            ATTENDANCE.note("access.as-user", user=user.pw_name)
        self._authorize_sudo(master)
        return master

    def _resolve(self, address: str) -> list[SshDestination]:
        """List the destinations to try for an address. Those of an account that has logged in before come first."""
        key = address, os.environ.get("PATH", "")  # which selects the ssh
        if key not in self._candidates:
            ATTENDANCE.at_end(self._forget)
            self._candidates[key] = [found for account in accounts() for found in self._destinations(account, address)]
        working = {destination.account for destination in list(self._by_address.values())}
        return sorted(self._candidates[key], key=lambda destination: destination.account not in working)

    def _destinations(self, account: Account, address: str) -> list[SshDestination]:
        """List one account's destinations for an address: a fitting alias in ~/.ssh/config, or the address itself.

        Behind another jump host, a private address is another machine. So an alias must fit the earlier logins.
        """
        if (plain := resolve(account, address)) is None:
            return []
        proxies = {destination.proxy for destination in list(self._by_address.values())}
        is_first_named_host = not proxies and address in ATTENDANCE.named_hosts
        known_proxies = {plain.proxy, *proxies}
        aliases = [
            alias for alias in aliases_of(account, address) if is_first_named_host or alias.proxy in known_proxies
        ]
        if len(aliases) != 1:
            return [plain]
        return list(dict.fromkeys([*aliases, plain])) if aliases[0].proxy == plain.proxy else aliases

    def _forget(self) -> None:
        """Close all connections, the newest first, and clear all state. It runs when the command ends."""
        for login in list(self._logins.values())[::-1]:
            if login.master is not None:
                login.master.close()
        for table in (self._logins, self._by_address, self._candidates, TYPED_LOGINS):
            table.clear()
        self._trials = TrialLogins()

    def _first_accepted(self, candidates: list[SshDestination], timeout_s: float) -> Master:
        """Try all candidates without a prompt, and then with one.

        Raises the most informative failure if none is accepted.
        """
        failures: dict[SshDestination, LoginError | Interrupted] = {}
        unreachable = set()
        for destination in candidates:
            if destination.route in unreachable:
                continue
            try:
                return self._with_shell(destination, timeout_s, may_prompt=False)
            except (LoginError, Interrupted) as error:
                failures[destination] = error
                if _rank(error) == _RANK_MAY_BE_LOST:
                    unreachable.add(destination.route)

        # The operator knows the answers for their own user, and can repeat its login.
        ordered = sorted(failures, key=lambda destination: destination.account.entry is None)
        has_changed_key = any(_CHANGED_KEY.search(_reason(error)) for error in failures.values())
        to_prompt_for = ordered if _may_ask() and not has_changed_key else []
        for destination in to_prompt_for:
            if NEEDS_INPUT.search(_reason(failures[destination])):
                try:
                    return self._with_shell(destination, timeout_s, may_prompt=True)
                except LoginError as error:
                    failures[destination] = error
                    if _WRONG_ANSWER.search(error.reason):
                        break
        raise max((failures[destination] for destination in ordered), key=_rank)

    def _with_shell(self, destination: SshDestination, timeout_s: float, *, may_prompt: bool) -> Master:
        """Connect, and test once that the login starts a shell, and whether sudo wants a password.

        Cloud images accept root's key, and then only print which user to log in as.
        """
        master = self._connect(destination, timeout_s, may_prompt, _JUMPS_MAX)
        login = self._logins.setdefault(destination, HostLogin())
        with login.mutex:
            if not login.is_checked:
                done = master.shells.call(Request(LOGIN.call("sudo_wants_password"), timeout_s))
                login.wants_password, login.sudo_error = done.code == 0, done.output.rpartition("\n")[2]
                login.sudo_prompts = login.wants_password
                login.is_checked = True
        return master

    def _connect(self, destination: SshDestination, timeout_s: float, may_prompt: bool, jumps: int) -> Master:
        """Return a destination's master. If necessary, open it, after those of up to `jumps` jump hosts."""
        login = self._logins.setdefault(destination, HostLogin())
        with login.mutex:
            if login.failure is not None:
                raise login.failure
            if login.master is not None:
                if login.master.is_open:
                    return login.master
                login.master.close()
            jump = None
            if jumps and (jump_host := destination.jump_host()) is not None:
                try:
                    jump = self._connect(jump_host, timeout_s, may_prompt, jumps - 1)
                except LoginError as error:
                    raise JumpError(error.destination, error.reason, has_prompted=error.has_prompted) from None
            with ATTENDANCE.prompting() if may_prompt else self._trials.attempt(destination):
                if ATTENDANCE.is_interrupted:
                    raise LoginError(destination, "interrupted")
                options = [*login_options(), *([] if may_prompt else ["-oBatchMode=yes"])]
                if may_prompt and "proxycommand" in destination.settings:
                    options = []  # the timeout would include the prompts of that command
                master = login.master = Master(destination, jump)
                try:
                    master.open(options, _PROMPT_S if may_prompt else timeout_s, may_prompt=may_prompt)
                except LoginError as error:
                    master.close()
                    login.failure = error if may_prompt and _rank(error) > _RANK_MAY_BE_LOST else None
                    raise
            return master

    def _authorize_sudo(self, master: Master) -> None:
        """Ask the operator for the host's sudo password, if it needs one. Raises SudoError if sudo rejects it.

        Without a password, commands run as the ssh user, who may own the member.
        """
        destination = master.destination
        login = self._logins.setdefault(destination, HostLogin())
        with login.mutex:
            if login.failure is not None:
                raise login.failure
            if not (login.wants_password and ATTENDANCE.may_prompt):
                return
            with ATTENDANCE.prompting():
                for attempt in range(_SUDO_ATTEMPTS):
                    text_id = "access.sudo-again" if attempt else "access.sudo-password"
                    password = ATTENDANCE.read_password(text_id, user=destination.user, host=destination.name)
                    test = Request(LOGIN.call("test_sudo", sudo_password=password), LOGIN_S)
                    done = master.shells.call(test) if password else None
                    if done is None or done.code == 0:
                        login.wants_password, login.sudo_password = False, password
                        login.sudo_error = "" if password else login.sudo_error
                        return
                    reason = describe_failure(done.code, "", done.errors.rpartition("\n")[2])
                    is_wrong_password = re.search(r"(?i)incorrect|try again|authentication failed", done.errors)
                    if not is_wrong_password:
                        break
                    reason = "sudo: incorrect password"
            login.failure = SudoError(destination, reason, has_prompted=True)
            raise login.failure


def _may_ask() -> bool:
    """An operator's own askpass program needs no terminal."""
    has_askpass = os.environ.get("SSH_ASKPASS_REQUIRE") == "force" and not ATTENDANCE.batch_options
    return ATTENDANCE.may_prompt or has_askpass


def _reason(error: LoginError | Interrupted) -> str:
    return error.reason if isinstance(error, LoginError) else ""


def _rank(error: LoginError | Interrupted) -> int:
    """Rate how much a failure says about the host."""
    if isinstance(error, Interrupted):
        return _RANK_RESPONDED
    refusal = refusal_of(error)
    if refusal is None:
        return _RANK_MAY_BE_LOST
    return _RANK_CHANGED_KEY if refusal.has_changed_key else _RANK_RESPONDED


def _typed_sudo(destination: SshDestination) -> list[str]:
    """Return the prefix that the operator needs to repeat a login that balsadm has made as root under sudo."""
    return ["sudo"] if destination.account != accounts()[-1] else []


def _typed_ssh(destination: SshDestination) -> list[str]:
    return [*_typed_sudo(destination), "ssh", *destination.options, *destination.overrides]


def refusal_of(error: LoginError) -> Refusal | None:
    """Describe a failed login as a refusal, with a test for the operator's own shell.

    None if the host has not responded.
    """
    destination = error.destination
    sudo, ssh = _typed_sudo(destination), _typed_ssh(destination)
    if isinstance(error, SudoError):
        return Refusal(command_line(*ssh, "-t", destination.name, "sudo", "sh", "-c", ":"))
    if _CHANGED_KEY.search(error.reason) and not isinstance(error, JumpError):
        removal = command_line(*sudo, "ssh-keygen", "-R", destination.known_as)
        return Refusal(f"{removal} && {command_line(*ssh, destination.name, 'true')}", has_changed_key=True)
    is_unanswered = error.has_prompted and error.reason.startswith("no response")
    if not (isinstance(error, JumpError) or is_unanswered or _NOT_LOST.search(error.reason)):
        return None
    needs_terminal = not error.has_prompted and bool(_WRONG_ANSWER.search(error.reason))
    batch = ["-oBatchMode=yes"] if not error.has_prompted and NEEDS_INPUT.search(error.reason) else []
    return Refusal(command_line(*ssh, *batch, destination.name, "true"), needs_terminal=needs_terminal)


def refusal_in(address: str, reason: str) -> Refusal | None:
    """Like `refusal_of`, from the error text of an ssh that cannot share connections, or of a broken connection."""
    test = ssh_command(address, "true")
    if _CHANGED_KEY.search(reason):
        removal = command_line("ssh-keygen", "-R", SshAddress.parse(address).host)
        return Refusal(f"{removal} && {test}", has_changed_key=True)
    return Refusal(test) if _NOT_LOST.search(reason) else None


def sudo_error(address: str) -> str:
    """Return why sudo fails on the host; empty unless that is known."""
    return login.sudo_error if (login := LOGINS.known(address)) else ""


def sudo_refusal(address: str) -> Refusal:
    """Describe the refusal of a host on which the ssh user has not become root."""
    login = LOGINS.known(address)
    test = ssh_command(address, "sudo", "-n", "sh", "-c", ":")
    return Refusal(test, needs_terminal=login is not None and login.wants_password)


LOGINS: Final = Logins()
