"""`Master`: one authenticated OpenSSH connection, which all calls and port forwards to a host share.

It ends with this process, however that ends: a watchdog waits for the end of a pipe. Ctrl+C does not end it, because
an interrupted operation still releases its locks.
"""

from __future__ import annotations

import os
import re
import shlex
import shutil
import signal
import subprocess
import tempfile
import time
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from typing import Final

from balsad.balsadm.hosts.transport.connection import Connection, ConnectionPool
from balsad.balsadm.hosts.transport.interface import describe_failure
from balsad.balsadm.hosts.transport.ssh_config import SshDestination

KEEPALIVE: Final = "-oServerAliveInterval=15"
CONNECT_TIMEOUT: Final = "-oConnectTimeout=10"
_DEFAULT_CIPHER: Final = "chacha20-poly1305@openssh.com"
_FAST_CIPHER: Final = "aes128-gcm@openssh.com"
"""Processors implement it, so that a transfer of data takes less time."""
_SOCKET_PARENT: Final = re.compile(r"/[\w./-]{0,55}", re.ASCII)
"""A socket's path has at most 103 bytes on macOS, of which balsadm and ssh need 41."""
_WATCHDOG: Final = ("sh", "-c", 'read -r _; kill "$1"; rm -rf "$2"', "sh")
"""Waits for the end of its input. It then kills the master, and removes the directory of its socket."""
_NOISE: Final = re.compile(
    r"(?m)^(Warning: Permanently added|Permission denied, please|stdio forwarding failed|.* by UNKNOWN port"
    r"|kex_exchange_identification: Connection closed).*"
)
"""Lines of ssh that name no cause."""
_REJECTION: Final = re.compile(r"(?:\S+: )?Permission denied \(.*|Received disconnect from .*")
"""It follows the host's banner, which is no part of the reason."""
_POLL_S: Final = 0.005
_CONTROL_S: Final = 10.0
_LOG_BYTES: Final = 4096


class LoginError(Exception):
    """A login has failed. `reason` is the error text, and `has_prompted` says whether prompts were allowed in it."""

    def __init__(self, destination: SshDestination, reason: str, *, has_prompted: bool = False) -> None:
        self.destination, self.reason, self.has_prompted = destination, reason, has_prompted


class Master:
    """An ssh ControlMaster process. Call `open`, then `client` or `forward` any number of times, and `close`."""

    def __init__(self, destination: SshDestination, jump: Master | None) -> None:
        """`jump` is the open master of its jump host. Contacts no host. Raises OSError."""
        self.destination = destination
        self._jump = jump
        self._cleanups = ExitStack()
        self._log = self._cleanups.enter_context(tempfile.TemporaryFile())  # noqa: SIM115
        self._directory = _socket_directory(destination)
        self._cleanups.callback(shutil.rmtree, self._directory, ignore_errors=True)
        self._socket = f"{self._directory}/master"
        self._forwards: dict[str, str] = {}
        """The path of the local socket for each HOST:PORT that is forwarded."""
        self.shells = ConnectionPool(self._start_shell)
        """They serve all calls of the command, because starting one takes three round trips."""

    @property
    def is_open(self) -> bool:
        return os.path.exists(self._socket)

    def open(self, options: Sequence[str], timeout_s: float, *, may_prompt: bool) -> None:
        """Log in, and wait for the control socket.

        A master of the operator's own is used instead. Raises LoginError, OSError.
        """
        destination, null = self.destination, subprocess.DEVNULL
        if (operators_socket := destination.settings.get("controlpath")) and self._control(
            operators_socket, "-Ocheck"
        ).returncode == 0:
            self._socket = operators_socket
            return
        sharing = ("-oControlMaster=yes", "-oControlPersist=no", f"-oControlPath={self._socket}")
        # With a lower log level, ssh would not say why it has failed.
        fixed = ("-N", "-oClearAllForwardings=yes", "-oLogLevel=INFO", KEEPALIVE, *sharing)
        command = self._command(*options, *fixed, *self._cipher())
        launch = destination.account.launch(may_prompt=may_prompt)
        # If ssh only ignored the signal, a prompt would take it for an empty password.
        mask = signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGINT])
        try:
            process = subprocess.Popen(command, stdin=null, stdout=null, stderr=self._log, **launch)
        finally:
            signal.pthread_sigmask(signal.SIG_SETMASK, mask)
        self._cleanups.callback(_end, process)

        command = [*_WATCHDOG, str(process.pid), self._directory]
        launch = destination.account.launch()
        self._cleanups.callback(
            _end, subprocess.Popen(command, stdin=subprocess.PIPE, stdout=null, stderr=null, **launch)
        )

        deadline = time.monotonic() + timeout_s
        while not self.is_open:
            if (code := process.poll()) is not None:
                reason = describe_failure(code, "", self._cause_of_exit())
                raise LoginError(destination, reason, has_prompted=may_prompt)
            if time.monotonic() > deadline:
                raise LoginError(destination, f"no response within {timeout_s:g} s", has_prompted=may_prompt)
            time.sleep(_POLL_S)

    def _cause_of_exit(self) -> str:
        """Select the most specific of ssh's error messages."""
        # The jump host's connection knows why it could not reach this host.
        if self._jump is not None and "Session open refused" in self.errors():
            if channel_error := self._jump.channel_error():
                return channel_error
        rejections = "\n".join(_REJECTION.findall(self.errors()))
        return rejections or _NOISE.sub("", self.errors()).strip() or self.errors()

    def _start_shell(self) -> Connection:
        """Like a local script, the shell stays in the process group that Ctrl+C ends."""
        # A terminal, which `RequestTTY force` would allocate, changes the bytes of both directions.
        command = [*self.client("-T", CONNECT_TIMEOUT, KEEPALIVE), "sh"]
        return Connection(command, launch=self.destination.account.launch(may_prompt=True))

    def close(self) -> None:
        self.shells.close()
        self._cleanups.close()

    def client(self, *options: str) -> list[str]:
        """Return the ssh command that uses this connection.

        If the host allows no more sessions, ssh logs in again, but does not prompt.
        """
        path = self._socket.replace("%", "%%")
        return self._command("-oBatchMode=yes", "-oControlMaster=no", "-S", path, *options)

    def errors(self) -> str:
        """Return the end of what the master has printed."""
        with suppress(OSError, ValueError):  # closed by another thread
            start = max(0, os.fstat(self._log.fileno()).st_size - _LOG_BYTES)
            return os.pread(self._log.fileno(), _LOG_BYTES, start).decode(errors="replace")
        return ""

    def channel_error(self) -> str:
        """Why the host has last failed to open a TCP connection."""
        return "".join(re.findall(r"open failed: ([^\r\n]*)", self.errors())[-1:])

    def accepts(self, address: str, timeout_s: float) -> bool:
        """Whether the host can connect to HOST:PORT. A server that hangs keeps the connection open."""
        try:
            return self._control(self._socket, "-W", address, timeout_s=timeout_s).returncode == 0
        except TimeoutError:
            return True

    def forward(self, address: str) -> str:
        """A socket that leads to HOST:PORT. Unlike a local port, it is closed to other users. Raises OSError."""
        if address not in self._forwards:
            path = f"{self._directory}/{os.urandom(4).hex()}"
            if (done := self._control(self._socket, "-Oforward", "-L", f"{path}:{address}")).returncode:
                raise OSError(describe_failure(done.returncode, "", done.stderr))
            self._forwards[address] = path
        return self._forwards[address]

    def _control(self, path: str, *options: str, timeout_s: float = _CONTROL_S) -> subprocess.CompletedProcess[str]:
        """A request to the master, which never makes a connection of its own. Raises OSError."""
        command = ["ssh", "-F", os.devnull, "-oProxyCommand=false", "-S", path, *options, "--", self.destination.name]
        null, launch = subprocess.DEVNULL, self.destination.account.launch()
        try:
            return subprocess.run(
                command, stdin=null, stdout=null, stderr=subprocess.PIPE, errors="replace", timeout=timeout_s, **launch
            )
        except subprocess.TimeoutExpired as error:
            raise TimeoutError(f"ssh: no response within {timeout_s:g} s") from error

    def _command(self, *options: str) -> list[str]:
        """Return the ssh command line for the destination, through the jump host's master if there is one."""
        destination = self.destination
        options = (*options, *destination.overrides)
        if self._jump is None:
            return destination.command(*options)
        # ProxyJump would log in to the jump host again for each host, and ignore BatchMode.
        proxy = shlex.join(self._jump.client("-W", f"[{destination.hostname}]:{destination.port}")).replace("%", "%%")
        return ["ssh", f"-oProxyCommand={proxy}", "-p", destination.port, *options, "--", destination.name]

    def _cipher(self) -> list[str]:
        """Return the option that prefers the fast cipher, unless the operator has configured another order."""
        ciphers = self.destination.settings.get("ciphers", "").split(",")
        if ciphers[0] != _DEFAULT_CIPHER or _FAST_CIPHER not in ciphers:
            return []
        return [f"-oCiphers={','.join(dict.fromkeys([_FAST_CIPHER, *ciphers]))}"]


def _end(process: subprocess.Popen[bytes]) -> None:
    """Terminate a process, and kill it if it does not exit.

    On SIGTERM, an ssh that is asking for a password restores the terminal.
    """
    with process:
        process.terminate()
        try:
            process.wait(_CONTROL_S)
        except subprocess.TimeoutExpired:
            process.kill()


def _socket_directory(destination: SshDestination) -> str:
    """Create a private directory with a short path for the sockets. Raises OSError.

    Several parents are tried: a full disk must not prevent a login, and root's TMPDIR may be closed to another
    user.
    """
    user = destination.account.entry
    preferred = () if user else (os.environ.get("TMPDIR", ""), os.environ.get("XDG_RUNTIME_DIR", ""))
    failure = OSError()
    for parent in filter(_SOCKET_PARENT.fullmatch, (*preferred, "/tmp", "/dev/shm")):
        try:
            directory = tempfile.mkdtemp(prefix="balsadm-", dir=parent)
        except OSError as error:
            failure = error
            continue
        if user is not None:
            os.chown(directory, user.pw_uid, user.pw_gid)
        return directory
    raise failure
