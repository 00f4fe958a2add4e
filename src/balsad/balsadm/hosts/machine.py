"""A machine: this one, or one that the system's `ssh` reaches, with the operator's own keys and settings.

It needs a POSIX `sh`, and tar, grep, sed and mv as in BusyBox.
"""

from __future__ import annotations

import atexit
import os
import re
import shlex
import shutil
import socket
import subprocess
import tarfile
import tempfile
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from functools import cache
from typing import IO, Final, TypeVar
from urllib.parse import urlsplit

from balsad.balsadm.base.problem import REFUSED, Problem, ignored
from balsad.balsadm.hosts.containers import DESCRIBE, containers_in
from balsad.balsadm.hosts.servers import ENVIRONMENTS, MANIFESTS, STOPPED_MANIFESTS, UNITS, EtcdServer, find_all

T = TypeVar("T")
R = TypeVar("R")
_SSH: Final = ("ssh", "-o", "ConnectTimeout=10", "-o", "ServerAliveInterval=15")
_SSH_FAILED: Final = 255
_BLOCK_BYTES: Final = 1 << 20
_CONNECT: Final = """if command -v bash > /dev/null; then timeout 5 bash -c ': < "/dev/tcp/$0/$1"' {host} {port}
else nc -z -w 5 {host} {port}; fi"""

# The files that `inventory.servers` reads, as an archive. Of a process's environment only etcd's part, as secrets may
# be in it.
_SETTINGS: Final = """t=$(mktemp -d) || exit 1
trap 'rm -rf "$t"' EXIT
config_files() {{
    sed -n -e 's/^--*config-file=//p' -e 's/^ETCD_CONFIG_FILE=//p' -e '/^--*config-file$/{{n;p;}}'
}}
cd "$t" && {{
    grep -l -e etcd -e balsad /proc/[0-9]*/cmdline | while read -r f; do
        p=${{f%/cmdline}}
        mkdir -p ".$p" && cat "$f" > ".$f"
        tr '\\0' '\\n' < "$p/environ" | grep ^ETCD_ | tr '\\n' '\\0' > ".$p/environ"
        cat "$p/cgroup" > ".$p/cgroup"
        ln -s "$(readlink "$p/cwd")" ".$p/cwd"
    done
    units=$(grep -l -i -e etcd -e balsad {units}; ls {service})
    {{ printf '%s\\n' $units {environments}
    grep -l -e etcd -e balsad {manifests}
    cat $units | sed -n 's/^EnvironmentFile=-*//p'
    for p in proc/*; do
        cat "$p/cmdline" "$p/environ" | tr '\\0' '\\n' | config_files | while read -r f; do
            case "$f" in /*) echo "$f" ;; *) echo "$(readlink "$p/cwd")/$f" ;; esac
        done
    done
    cat $units {environments} $(cat $units | sed -n 's/^EnvironmentFile=-*//p') {manifests} |
        sed 's/^Environment=//; s/^ *- //' | tr -d '"\\047\\\\' | tr -s ' \\t' '\\n\\n' | config_files
    }} | while read -r f; do
        if [ -f "$f" ]; then mkdir -p ".${{f%/*}}" && cat "$f" > ".$f"; fi
    done
}} 2> /dev/null
tar cf - ."""


@dataclass(frozen=True, slots=True)
class Machine:
    """`ssh` is what the system's ssh calls it, empty for this machine. All calls raise Problem."""

    ssh: str
    member: str
    """The member that it is asked about, for messages."""

    @property
    def place(self) -> str:
        """Its name in messages."""
        return self.ssh or "localhost"

    def run(self, command: str, *, send: str = "") -> str:
        """Run a command of the shell, with a file as its input; returns what it printed."""
        # Files, not pipes: a server that the command starts may keep them open.
        with open(send or os.devnull, "rb") as source, tempfile.TemporaryFile() as out:
            with self._started(command, source, out):
                pass
            out.seek(0)
            return out.read().decode(errors="replace").strip()

    def can_connect(self, url: str) -> bool:
        """Whether it can open a TCP connection to a URL."""
        parts = urlsplit(url)
        with ignored("host-failed"):
            self.run(_CONNECT.format(host=shlex.quote(parts.hostname or ""), port=parts.port))
            return True
        return False

    def fetch(self, command: str, directory: str) -> None:
        """Unpack the tar archive that a command prints into a directory here.

        Raises OSError if the local directory cannot be written, which is not a fault of the remote machine.
        """
        broken: tarfile.TarError | None = None
        with self._started(command, subprocess.DEVNULL, subprocess.PIPE) as process:
            assert process.stdout is not None
            try:
                with tarfile.open(fileobj=process.stdout, mode="r|", bufsize=_BLOCK_BYTES) as archive:
                    archive.extraction_filter = getattr(tarfile, "tar_filter", None)  # from Python 3.11.4 on
                    # With the default, each read of 16 KiB copies the rest of the block.
                    archive.copybufsize = _BLOCK_BYTES  # type: ignore[attr-defined]
                    archive.extractall(directory)
                process.stdout.read()  # padding, which tar has to get rid of
            except tarfile.TarError as error:
                broken = error  # unless the command says why
        if broken is not None:
            raise Problem("host-failed", host=self.place, member=self.member, reason=str(broken)) from broken

    @contextmanager
    def _started(
        self, command: str, source: IO[bytes] | int, out: IO[bytes] | int
    ) -> Iterator[subprocess.Popen[bytes]]:
        """A command of the shell, which has ended when the block has. Raises Problem if it fails."""
        argv = [*_SSH, *_shared(self.ssh), "--", self.ssh, command] if self.ssh else ["sh", "-c", command]
        with tempfile.TemporaryFile() as errors:
            try:
                process = subprocess.Popen(argv, stdin=source, stdout=out, stderr=errors)
            except OSError as error:
                raise Problem("no-ssh", code=REFUSED, host=self.place, reason=str(error)) from error
            with process:
                yield process
            if code := process.returncode:
                errors.seek(0)
                output = errors.read().decode(errors="replace").strip().splitlines()
                kind = "host-unreachable" if self.ssh and code == _SSH_FAILED else "host-failed"
                output = [line for line in output if not line.startswith("tar: Exiting with")]  # names no cause
                why = output[-1] if output else f"exit code {code}"
                raise Problem(kind, host=self.place, member=self.member, reason=why)

    def servers(
        self, service: str, is_enough: Callable[[Sequence[EtcdServer]], bool] = lambda found: True
    ) -> list[EtcdServer]:
        """Every etcd that runs there, or would; `service` is a unit that may not name etcd.

        Its containers are only asked for if what was found without them is not enough.
        """
        with self._settings(service) as root:
            found = find_all(root, service)
            return found if is_enough(found) else find_all(root, service, containers_in(self.run(DESCRIBE)))

    @contextmanager
    def _settings(self, service: str) -> Iterator[str]:
        """The root of its file system, or of copies of the files that `inventory.servers` reads."""
        if not self.ssh:
            yield "/"
            return
        unit = shlex.quote(service)
        texts = {
            "units": " ".join(f"/{directory}/*.service /{directory}/*.service.d/*.conf" for directory in UNITS),
            "service": " ".join(f"/{directory}/{unit} /{directory}/{unit}.d/*.conf" for directory in UNITS),
            "environments": " ".join(f"/{name}" for name in ENVIRONMENTS),
            "manifests": f"/{MANIFESTS}/* /{STOPPED_MANIFESTS}/*.stopped",
        }
        with tempfile.TemporaryDirectory() as root:
            self.fetch(_SETTINGS.format(**texts), root)
            yield root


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


@cache
def _shared(ssh: str) -> tuple[str, ...]:
    """Options by which all commands of a host use one connection; none where the operator's own config has some."""
    output = subprocess.run(["ssh", "-G", "--", ssh], stdin=subprocess.DEVNULL, capture_output=True, text=True).stdout
    if re.search(r"^controlpath (?!none$)", output, re.MULTILINE):
        return ()
    options = ("ControlMaster=auto", f"ControlPath={_sockets()}/%C", "ControlPersist=15")
    return tuple(word for option in options for word in ("-o", option))


@cache
def _sockets() -> str:
    """A directory that lasts as long as this process. Its path is short, as Unix sockets require."""
    directory = tempfile.mkdtemp(prefix="balsadm-")
    atexit.register(shutil.rmtree, directory, ignore_errors=True)
    return directory
