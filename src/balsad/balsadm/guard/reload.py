"""`ConfigWatcher`: notices changes of the cluster file, and keeps the last valid configuration in force.

The guard runs `doctor`, full backups and repairs as child processes, which read the cluster file themselves. While
the file is invalid, BALSAD_CONFIG points them to a private copy of the last valid settings.
"""

from __future__ import annotations

import os
import shutil
from contextlib import closing, suppress
from dataclasses import dataclass, replace
from pathlib import Path

from balsad.balsadm.base.problem import USAGE, Problem
from balsad.balsadm.base.state_dir import state_dir
from balsad.balsadm.cluster.connection import Connection, page_tls
from balsad.balsadm.cluster.member_records import notes_path
from balsad.balsadm.config import cluster_file as config
from balsad.balsadm.guard.settings import GuardSettings, load_settings
from balsad.balsadm.invocation.context import Context
from balsad.base.small_files import read_small_file


@dataclass(frozen=True, slots=True)
class Configuration:
    connection: Connection
    settings: GuardSettings


class ConfigWatcher:
    def __init__(self, context: Context) -> None:
        self._context = context
        if name := context.session.connection.name:
            os.environ["BALSAD_CLUSTER"] = name  # a new `default` must not redirect the child processes
        self.environ = dict(os.environ)
        """The environment that names the real cluster file."""
        self.error: Problem | None = None
        """Why the cluster file is not in force."""
        self._applied: list[bytes | None] = []
        self._last_read: list[bytes | None] = []
        self._copy: Path | None = None
        self._is_copy_in_use = False

    def poll(self) -> Configuration | None:
        """The new configuration, if the files have changed and are valid. Raises Problem if the copy fails."""
        connection = self._context.session.connection
        if connection.cluster is None:
            return None
        paths = [*config.paths(self.environ), *filter(None, [connection.cluster.text("password-file")])]
        contents = [_read(path) for path in paths]
        is_stable = contents == self._last_read
        self._last_read = contents
        if not is_stable:  # an editor may be halfway through writing
            return None
        # An invalid file is tried again although it is unchanged, because a file that it names may have appeared.
        if contents == self._applied and self.error is None:
            return None
        try:
            configuration = self._load(connection)
        except Problem as problem:
            self.error = problem
            self._use_copy(connection.cluster)
            return None
        self._applied, self.error = contents, None
        self._use_real_file()
        return None if configuration.connection == connection else configuration

    def close(self) -> None:
        """Remove the copy, which contains secrets."""
        self._use_real_file()
        if self._copy is not None:
            # The list of members stays: a child that is still running may write it.
            self._copy.unlink(missing_ok=True)
            self._copy = None

    def _use_real_file(self) -> None:
        """Point the child processes to the cluster file. The copy stays until `close`: one may not have read it yet."""
        if not self._is_copy_in_use:
            return
        self._is_copy_in_use = False
        if "BALSAD_CONFIG" in self.environ:
            os.environ["BALSAD_CONFIG"] = self.environ["BALSAD_CONFIG"]
        else:
            del os.environ["BALSAD_CONFIG"]

    def _load(self, current: Connection) -> Configuration:
        """Read and validate the cluster file, without changing the running configuration. Raises Problem."""
        assert current.cluster is not None
        context = self._context
        candidate = Context(context.command, context.output.console, context.text, context.name)
        with closing(candidate.session) as session:
            session.cluster_file = config.load(self.environ)
            connection = session.connection
            if connection.cluster is None or connection.name != current.name:
                raise Problem("guard-cluster-gone", code=USAGE, name=current.name, path=current.cluster.path)
            settings = load_settings(candidate)
            # What was already wrong at the start has its own alert, and must not block other changes.
            if connection.cluster.backup != current.cluster.backup:
                candidate.backups.validate()
            if (connection.cacert, connection.cert, connection.key) != (current.cacert, current.cert, current.key):
                page_tls(connection)
        return Configuration(replace(connection, is_named=current.is_named), settings)

    def _use_copy(self, cluster: config.KnownCluster) -> None:
        """Write the last valid settings to a private file, and point the child processes to it."""
        if self._is_copy_in_use:
            return
        path = os.path.join(state_dir(os.environ, "guard", "last-valid"), f"{cluster.name.replace(os.sep, '_')}.toml")
        config.write_file(path, config.toml_of(cluster.name, cluster.settings), 0o600)
        with suppress(OSError):  # the members may not have been recorded yet
            shutil.copyfile(notes_path(cluster.path), notes_path(path))
        os.environ["BALSAD_CONFIG"] = path
        self._copy, self._is_copy_in_use = Path(path), True


def _read(path: str) -> bytes | None:
    try:
        return read_small_file(path)
    except OSError:
        return None
