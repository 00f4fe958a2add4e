"""The rehearsal: the new program starts with a member's translated settings on a restored copy of the backup.

It runs on this machine as a single member, and listens only on Unix sockets in a private directory. It therefore
gets none of the settings that name addresses, certificates or other files.
"""

from __future__ import annotations

import os
import re
import signal
import subprocess
import tempfile
from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

import yaml

from balsad.balsadm.backup.verification.trial import restore
from balsad.balsadm.base.disk_space import require_space
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.cluster.cluster_client import LONG_S, BlockingClient
from balsad.balsadm.hosts.model.release import Release, series_of
from balsad.balsadm.hosts.model.settings import MemberSettings, variable_name
from balsad.balsadm.operations.engine.rolling import VerifiedBackup
from balsad.base.yaml_loader import load_yaml
from balsad.client.client import Client
from balsad.client.loops import SmallLoop
from balsad.errors import RequestError
from balsad.server.env.real import UnsyncedDisk
from balsad.server.offline.errors import OpsError
from balsad.server.storage import schema
from balsad.server.storage.backend import Backend

_OF_HOST: Final = re.compile(
    r"name|.*-(dir|urls|file|path|security)|initial-cluster.*|force-new-cluster|.*(auto-tls|cert-auth)"
    r"|.*cert-allowed-.*|auth-token|log-outputs?|.*log-rotation.*|audit-log-.*|.*tracing.*|.*memory-mlock"
    r"|discovery(?!-fallback).*"
)
"""The names of the settings that depend on the member's host."""
_CLIENT_SOCKET: Final = "client:1"
"""Older releases accept only socket names of the form HOST:PORT, in the working directory."""
_OWN_SETTINGS: Final = {
    "name": "default",
    "listen-client-urls": f"unix://{_CLIENT_SOCKET}",
    "advertise-client-urls": f"unix://{_CLIENT_SOCKET}",
    "listen-peer-urls": "unix://peer:1",
}
# If balsadm is killed, the pipe closes and the process group ends.
_SUPERVISE: Final = 'exec 3<&0; { read -r _ <&3; kill -9 0; } & exec "$@" 3<&-'
_FATAL: Final = re.compile(r'flag provided but not defined|invalid .*value|^panic|"level":"(fatal|panic)"')
_EVERYTHING: Final = b"\0"


@dataclass(frozen=True, slots=True, kw_only=True)
class PortableSettings:
    """The settings of a member that do not depend on its host, each in the form in which it is stored."""

    flags: Mapping[str, str]
    environ: Mapping[str, str]
    config: Mapping[str, Any] | None

    @classmethod
    def of(cls, settings: MemberSettings) -> PortableSettings:
        def portable(values: Mapping[str, Any]) -> dict[str, Any]:
            return {name: value for name, value in values.items() if not _OF_HOST.fullmatch(name)}

        if settings.config_path:
            config = load_yaml(settings.files[settings.config_path]) or {}
            return cls(flags=portable(settings.flags), environ={}, config=portable(config))
        names = map(variable_name, portable(settings.values))
        environ = {name: settings.environ[name] for name in names if name in settings.environ}
        return cls(flags=portable(settings.flags), environ=environ, config=None)


class RehearsalError(Exception):
    """The message says what the program did wrong."""


def rehearse(
    program: str, release: Release, settings: PortableSettings, backup: VerifiedBackup, log: str, timeout_s: float
) -> None:
    """Check that the program serves the backup's data and accepts a write. Its output goes to the file `log`.

    Raises: RehearsalError; Problem or OSError if this machine lacks disk space.
    """
    beside = os.path.dirname(os.path.abspath(backup.path))
    require_space(beside, os.path.getsize(backup.path))
    with tempfile.TemporaryDirectory(prefix="rehearsal-", dir=beside) as scratch:
        data_dir = _restore(backup.path, f"{scratch}/data", release)
        with _started(program, settings, data_dir, log) as (process, socket_path):
            loop = SmallLoop()
            copy = BlockingClient(Client([f"unix://{socket_path}"], loop=loop), loop, LONG_S)

            def is_serving() -> bool | None:
                if process.poll() is not None:
                    raise RehearsalError(f"exit code {process.returncode}: {_cause(log)}")
                if not os.path.exists(socket_path):
                    return None
                copy.run(copy.client.kv.get(_EVERYTHING, timeout=1))
                return True

            try:
                copy.until("start", is_serving, timeout_s)
                _compare(copy, backup)
            except Problem as problem:
                raise RehearsalError(f"no response within {timeout_s:.0f} s: {_cause(log)}") from problem
            except RequestError as error:
                raise RehearsalError(error.text) from error
            finally:
                loop.run(copy.client.close())


def _restore(path: str, data_dir: str, release: Release) -> str:
    try:
        restore(path, data_dir, pages=True)
    except OpsError as error:
        raise Problem("does-not-restore", member=path, reason=str(error)) from error
    with closing(Backend.open(UnsyncedDisk(), f"{data_dir}/member/snap/db")) as backend:
        # As the downgrade procedure will. Without the key, the data counts as 3.5's, which every release opens.
        if series_of(schema.read_storage_version(backend)) > release.series:
            backend.delete(schema.META, schema.STORAGE_VERSION)
    return data_dir


@contextmanager
def _started(
    program: str, settings: PortableSettings, data_dir: str, log: str
) -> Iterator[tuple[subprocess.Popen[bytes], str]]:
    """The process and the path of its client socket."""
    own = {**_OWN_SETTINGS, "data-dir": data_dir}
    with tempfile.TemporaryDirectory() as directory, open(log, "wb") as output:  # a socket's path must be short
        if settings.config is not None:
            Path(directory, "etcd.yaml").write_text(yaml.safe_dump({**settings.config, **own}))
            own = {"config-file": "etcd.yaml"}
        flags = [f"--{name}={value}" for name, value in {**settings.flags, **own}.items()]
        environ = {name: value for name, value in os.environ.items() if not name.startswith(("ETCD_", "NOTIFY_"))}
        with subprocess.Popen(
            ["sh", "-c", _SUPERVISE, "sh", program, *flags],
            stdin=subprocess.PIPE,
            stdout=output,
            stderr=output,
            cwd=directory,
            env={**environ, **settings.environ},
            start_new_session=True,
        ) as process:
            try:
                yield process, f"{directory}/{_CLIENT_SOCKET}"
            finally:
                with suppress(ProcessLookupError):
                    os.killpg(process.pid, signal.SIGKILL)


def _compare(copy: BlockingClient, backup: VerifiedBackup) -> None:
    """Require that the started copy has the backup's hash or number of keys, and that it accepts a write.

    Raises RehearsalError, RequestError.
    """
    client = copy.client
    if backup.compacted < backup.revision:
        found = copy.run(client.maintenance.hash_kv(backup.revision, timeout=LONG_S))
        if max(0, found.compact_revision) < backup.compacted:  # the cluster compacted during the restore test
            copy.run(client.kv.compact(backup.compacted, physical=True, timeout=LONG_S))
            found = copy.run(client.maintenance.hash_kv(backup.revision, timeout=LONG_S))
        if found.hash != backup.hash:
            raise RehearsalError(f"hash {found.hash} at revision {backup.revision}, expected {backup.hash}")
    else:  # no hash can be compared at the compacted revision
        count = copy.run(client.kv.get(_EVERYTHING, _EVERYTHING, count_only=True, timeout=LONG_S)).count
        if count != backup.keys:
            raise RehearsalError(f"{count} keys, expected {backup.keys}")
    copy.run(client.kv.put("balsadm/rehearsal", "", timeout=LONG_S))


def _cause(log: str) -> str:
    """The line of the program's output that most likely explains its failure."""
    lines = [line for line in Path(log).read_text(errors="replace").splitlines() if line.strip()]
    return next(filter(_FATAL.search, lines), lines[-1] if lines else "-")[:400]
