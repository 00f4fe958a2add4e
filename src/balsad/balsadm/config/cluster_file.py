"""The cluster file: BALSAD_CONFIG, or /etc/balsad/clusters.toml and then ~/.config/balsad/clusters.toml.

    default = "prod"

    [clusters.prod]
    id = "1ffab5c9fbd3e060"
    endpoints = ["https://10.0.0.31:2379"]
    cacert = "/etc/kubernetes/pki/ca.pem"

    [clusters.prod.backup]
    target = "s3://backups/etcd/prod"

keys.py lists every key. Any other is rejected: a misspelt `recipients` would write unencrypted backups.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Any, Final

from balsad.balsadm.base.addresses import address_of
from balsad.balsadm.base.change_tracking import mark_changed
from balsad.balsadm.base.files import PRIVATE_FILE, is_read_only, make_directory, replace_file
from balsad.balsadm.base.problem import REFUSED, USAGE, Problem, os_errors_as, unknown
from balsad.balsadm.base.redaction import MASK, redact_all
from balsad.balsadm.config.keys import CLUSTER, FILE, Key, Kind, Named
from balsad.base.go.errors import reason
from balsad.base.small_files import SETTINGS_BYTES_MAX, read_small_file
from balsad.base.typed_text import NotTextError, decode_typed, lookalikes

SYSTEM_FILE: Final = "/etc/balsad/clusters.toml"
_PYTHON_TYPES: Final = {Kind.INTEGER: int, Kind.BOOLEAN: bool, Kind.STRINGS: list, Kind.TABLE: dict}


@dataclass(frozen=True, slots=True, kw_only=True)
class KnownCluster:
    """A cluster of the file; `settings` are its table, checked."""

    name: str
    path: str
    settings: Mapping[str, Any]

    def text(self, name: str) -> str:
        return str(self.settings.get(name, ""))

    @property
    def endpoints(self) -> list[str]:
        return list(self.settings.get("endpoints", ()))

    @property
    def backup(self) -> Mapping[str, Any]:
        return dict(self.settings.get("backup", {}))


@dataclass(slots=True)
class ClusterFile:
    """All files together; of two clusters of one name the later file's counts."""

    default: str = ""
    default_path: str = ""
    """The file that names the default."""
    clusters: dict[str, KnownCluster] = field(default_factory=dict)

    def get(self, name: str) -> KnownCluster:
        """Raises Problem with the names there are."""
        if name not in self.clusters:
            known = ", ".join(self.clusters) or "-"
            raise Problem("unknown-cluster", code=USAGE, name=name, known=known)
        return self.clusters[name]

    def by_endpoints(self, endpoints: list[str]) -> KnownCluster | None:
        """The only cluster to which all these endpoints belong."""
        wanted = {address_of(endpoint) for endpoint in endpoints}
        matches = [cluster for cluster in self.clusters.values() if wanted <= set(map(address_of, cluster.endpoints))]
        return matches[0] if wanted and len(matches) == 1 else None


def paths(environ: Mapping[str, str]) -> list[str]:
    """The files that are read, the one to write last."""
    own = environ.get("BALSAD_CONFIG", "")
    if own:
        return [own]
    config = environ.get("XDG_CONFIG_HOME") or os.path.join(environ.get("HOME", "/"), ".config")
    return [SYSTEM_FILE, os.path.join(config, "balsad", "clusters.toml")]


def path_to_write(environ: Mapping[str, str]) -> str:
    """The file to which `cluster add` writes: root's clusters are the machine's, as its timers need them."""
    candidates = paths(environ)
    return candidates[0] if os.geteuid() == 0 else candidates[-1]


def load(environ: Mapping[str, str]) -> ClusterFile:
    """Read and validate the files that exist. Raises Problem."""
    whole = ClusterFile()
    for path in paths(environ):
        data = _validate(_read(path, required=bool(environ.get("BALSAD_CONFIG"))), FILE, path, ())
        if "default" in data:
            whole.default, whole.default_path = data["default"], path
        for name, settings in data.get("clusters", {}).items():
            whole.clusters[name] = KnownCluster(name=name, path=path, settings=settings)
    _require_endpoints(whole)
    return whole


def parse_clusters(text: str, path: str) -> dict[str, Mapping[str, Any]]:
    """The validated settings, by name, in the text of another machine's file. Raises Problem."""
    return dict(_validate(_parse(text.removeprefix("\ufeff"), path), FILE, path, ()).get("clusters", {}))


def _require_endpoints(whole: ClusterFile) -> None:
    """A misspelt name in `[clusters.prod.guard]` defines another cluster, whose settings would never be used."""
    for cluster in whole.clusters.values():
        if not cluster.endpoints and cluster.settings.keys() & {"backup", "guard", "hosts", "kubernetes"}:
            known = ", ".join(other.name for other in whole.clusters.values() if other.endpoints)
            problem = "cluster-misspelt" if known else "cluster-without-endpoints"
            raise Problem(problem, code=USAGE, name=cluster.name, path=cluster.path, known=known)


def _read(path: str, *, required: bool) -> dict[str, Any]:
    """The file as a table; empty if it does not exist."""
    # Other users may be unable to read root's file, and can have their own.
    ignored = (FileNotFoundError,) if required else (FileNotFoundError, PermissionError)
    return _parse(_decode(_read_bytes(path, ignored), path), path)


def _parse(text: str, path: str) -> dict[str, Any]:
    if not text:
        return {}
    from balsad.base.toml_loader import load_toml

    try:
        return load_toml(text)
    except ValueError as error:
        causes = "; ".join([str(error), *lookalikes(text)[:1]])
        raise Problem("cluster-file", code=USAGE, path=path, reason=causes) from error


def _read_bytes(path: str, ignored: tuple[type[OSError], ...] = (FileNotFoundError,)) -> bytes:
    try:
        return read_small_file(path, SETTINGS_BYTES_MAX)
    except ignored:
        return b""
    except OSError as error:
        raise Problem("cluster-file", code=USAGE, path=path, reason=reason(error)) from error


def _decode(content: bytes, path: str) -> str:
    try:
        return decode_typed(content)
    except NotTextError as error:
        raise Problem("cluster-file", code=USAGE, path=path, reason=str(error)) from error


def _validate(value: Any, expected: Any, path: str, keys: tuple[str, ...]) -> Any:
    """Compare a value with its entry in keys.py, and return it with `~` expanded. Raises Problem."""
    kind = expected.kind if isinstance(expected, Key) else Kind.TABLE
    if not _is_of_kind(value, kind):
        raise Problem("file-kind", code=USAGE, path=path, place=".".join(keys), wanted=kind.value)
    if kind is not Kind.TABLE:
        return os.path.expanduser(value) if kind is Kind.PATH else value
    table = {}
    for name, item in value.items():
        if not isinstance(expected, Named) and name not in expected:
            raise _unknown_key(name, expected, path, keys)
        table[name] = _validate(item, _entry(expected, name), path, (*keys, name))
    return table


def is_valid_backup_table(table: object) -> bool:
    try:
        _validate(table, CLUSTER["backup"], "", ())
    except Problem:
        return False
    return True


def _entry(table: Any, name: str) -> Any:
    """Return the declaration of a key within a table of keys.py. All keys of a `Named` table share one."""
    return table.value if isinstance(table, Named) else table[name]


def _is_of_kind(value: Any, kind: Kind) -> bool:
    is_of_type = type(value) is _PYTHON_TYPES.get(kind, str)
    if not is_of_type:
        return False
    if kind is Kind.DURATION and value:
        from balsad.balsadm.base.times import parse_duration

        try:
            parse_duration(value)
        except Problem:
            return False
    return kind is not Kind.STRINGS or all(isinstance(item, str) for item in value)


def _unknown_key(name: str, known: Mapping[str, Any], path: str, keys: tuple[str, ...]) -> Problem:
    """Return the problem for an unknown key: the tables where it belongs, or else the nearest valid name."""
    key = ".".join((*keys, name))
    tables = list(_tables_with(name, FILE, ""))
    if tables and f"{name}s" not in known:  # `endpoint` is valid elsewhere, but is more likely meant as `endpoints`.
        return Problem("file-misplaced", code=USAGE, path=path, key=key, tables=", ".join(tables))
    return unknown("file-name", name, known, path=path, key=key, place=f"[{'.'.join(keys)}]" if keys else "-")


def _tables_with(name: str, table: Any, header: str) -> Iterator[str]:
    """The headers of the tables in which a key is valid."""
    if isinstance(table, Named):
        yield from _tables_with(name, table.value, f"{header}.{table.placeholder}")
    elif isinstance(table, dict):
        if name in table and header:
            yield f"[{header[1:]}]"
        for key, entry in table.items():
            yield from _tables_with(name, entry, f"{header}.{key}")


def without_secrets(value: Any, expected: Any = CLUSTER) -> Any:
    """A cluster's settings with secret values masked.

    `expected` is the entry of keys.py for `value`. A secret list is a command, whose program stays visible.
    """
    if not isinstance(expected, Key):
        return {name: without_secrets(item, _entry(expected, name)) for name, item in value.items()}
    if expected.is_secret:
        return [*value[:1], *[MASK for _ in value[1:]]] if isinstance(value, list) else MASK
    if expected is CLUSTER["user"]:
        return value.partition(":")[0]
    return redact_all(value)


# ---- editing: comments, layout, encoding and permissions are preserved


def add(path: str, name: str, settings: Mapping[str, Any], *, make_default: bool) -> None:
    """Append a cluster. Raises Problem."""
    with _edit(path) as document:
        if make_default:
            document["default"] = name
        document.setdefault("clusters", {})[name] = dict(settings)


def remove(path: str, name: str) -> None:
    """Remove a cluster, and the default if it names that cluster. Raises Problem."""
    with _edit(path) as document:
        if document.get("default") == name:
            del document["default"]
        if document.get("clusters", {}).pop(name, None) is not None and not document["clusters"]:
            del document["clusters"]


def toml_of(name: str, settings: Mapping[str, Any]) -> str:
    """A cluster file with this cluster only."""
    import tomlkit

    return tomlkit.dumps({"clusters": {name: settings}})


def update_cluster(path: str, name: str, changes: Mapping[str, Any]) -> None:
    """Set keys of one cluster. A mapping updates the table of that name; None removes a key. Raises Problem."""
    with _edit(path) as document:
        if name not in document.get("clusters", {}):
            raise Problem("unknown-cluster", code=USAGE, name=name, known=", ".join(document.get("clusters", ())))
        _update(document["clusters"][name], changes)


def _update(table: Any, changes: Mapping[str, Any]) -> None:
    for key, value in changes.items():
        if value is None:
            table.pop(key, None)
        elif isinstance(value, Mapping):
            _update(table.setdefault(key, {}), value)
            if not table[key]:
                del table[key]
        else:
            table[key] = value


def changes_between(old: Mapping[str, Any], new: Mapping[str, Any]) -> dict[str, Any]:
    """The argument of `update_cluster` that turns a cluster's settings into others."""
    changes: dict[str, Any] = dict.fromkeys(old.keys() - new.keys())
    for key, value in new.items():
        if value != old.get(key):
            changes[key] = changes_between(old.get(key, {}), value) if isinstance(value, Mapping) else value
    return changes


def note_backup(path: str, name: str, settings: Mapping[str, Any]) -> None:
    """Set keys of `[clusters.NAME.backup]`. Raises Problem."""
    update_cluster(path, name, {"backup": settings})


def replace_values(path: str, changed: Mapping[str, str], cluster: str | None = None) -> None:
    """Replace the ID or endpoints of a cluster, or of all clusters if none is named. Raises Problem.

    `changed` maps each old value to its new one.
    """
    with _edit(path) as document:
        for name, table in document.get("clusters", {}).items():
            if cluster not in (None, name):
                continue
            if table.get("id") in changed:
                table["id"] = changed[table["id"]]
            for index, endpoint in enumerate(list(table.get("endpoints", ()))):
                if endpoint in changed:
                    table["endpoints"][index] = changed[endpoint]


def set_default(path: str, name: str) -> None:
    with _edit(path) as document:
        document["default"] = name


@contextmanager
def _edit(path: str) -> Iterator[dict[str, Any]]:
    """The data of the file. Changes to it are verified and written at the end of the block. Raises Problem."""
    from balsad.balsadm.config import toml_edit

    text = _decode(_read_bytes(path), path)
    old, new = _parse(text, path), _parse(text, path)
    _validate(old, FILE, path, ())
    yield new
    if new == old:
        return
    _validate(new, FILE, path, ())
    changes = toml_edit.describe(old, new)
    if is_read_only(path):
        raise Problem("cluster-file-read-only", code=REFUSED, path=path, changes=changes)
    try:
        content = toml_edit.rewrite(text, new).encode()
    except (toml_edit.EditError, UnicodeEncodeError) as error:
        raise Problem("cluster-file-edit", code=REFUSED, path=path, reason=str(error), changes=changes) from error
    _write_bytes(path, content)
    make_private_if_secret(path, new.get("clusters", {}).values())


def make_private_if_secret(path: str, clusters: Iterable[Mapping[str, Any]]) -> None:
    """Take a cluster file with secrets from other users. Its owner and group keep their rights. Raises Problem."""
    if any(without_secrets(settings) != settings for settings in clusters):
        with os_errors_as("cannot-write", path=path):
            if (mode := stat.S_IMODE(os.stat(path).st_mode)) & stat.S_IRWXO:
                os.chmod(path, mode & ~stat.S_IRWXO)
                mark_changed()


def write_file(path: str, text: str, mode: int = 0) -> None:
    """Replace a file atomically. Without a `mode` it keeps its permissions, or is private if new. Raises Problem."""
    _write_bytes(path, text.encode(), mode)


def _write_bytes(path: str, content: bytes, mode: int = 0) -> None:
    path = os.path.realpath(path)  # A symbolic link is preserved.
    if os.path.exists(path) and not os.path.isfile(path):  # such as /dev/null
        raise Problem("cannot-write", code=REFUSED, path=path, reason="not a regular file")
    with os_errors_as("cannot-write", code=REFUSED, path=path):
        make_directory(os.path.dirname(path))
        if mode or not os.path.exists(path):
            replace_file(path, content, mode or PRIVATE_FILE)
        else:
            replace_file(path, content, mode=None)
    mark_changed()
