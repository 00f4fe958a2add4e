"""Opens a copy by any name that `recover` prints. `history` itself knows only local paths and backups.

    HOST:/PATH        a file or a directory on another host, which is fetched
    timeline:LABEL    the end of that timeline in the backup target
    NAME              a member or a former member, unless it is a time, a file or a backup

The web UI does not use these names, so that a visitor cannot make it contact a host. All functions raise Problem.
"""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager
from dataclasses import replace
from typing import Final, TypeVar

from balsad.balsadm.base.next_command import balsadm
from balsad.balsadm.base.problem import BackupMissing, DirectoryMissing, DoesNotRestore, InvalidTime, Problem
from balsad.balsadm.history.opening.data_dir import db_file_in, member_dir, readable_part
from balsad.balsadm.history.opening.points import BACKUP, FILE, open_state
from balsad.balsadm.history.opening.sources import OpenedSource, Sources, opened_source
from balsad.balsadm.history.state import State

T = TypeVar("T")
_TIMELINE: Final = "timeline:"
_DB_FILE: Final = "/snap/db"
# HOST:/PATH, with the groups host and path. It excludes the prefixes of local names, and URLs such as s3://BUCKET.
_REMOTE: Final = re.compile(r"(?!file:|backup:)(\w[\w.@:%-]*):(/(?!/).*)")
# A possible name of a member: not `latest`, `now`, a revision, or the name of a backup (20270105T...).
_SERVER_NAME: Final = re.compile(r"(?!latest$|now$|\d+$|\d{8}T)\w[\w.-]*")


@contextmanager
def open_point(sources: Sources, when: str, about: bytes) -> Iterator[State]:
    """Open the keys at the point or copy `when`, for reading. `about` is a key that the user may read."""
    with _opened(sources, when, lambda sources, local: open_state(sources, local, about)) as state:
        yield state


@contextmanager
def opened_copy(
    sources: Sources, name: str, when: str = "", *, needs_users: bool = True, needs_log: bool = True
) -> Iterator[OpenedSource]:
    """Open the copy `name` as a db file, for a restore or a merge. `when` and `needs_users` go to `opened_source`.

    A directory whose log cannot be applied is refused. Without `needs_log`, it is instead used as far as it is intact.
    """

    @contextmanager
    def open_local(sources: Sources, local: str) -> Iterator[OpenedSource]:
        """Open a name that `history` knows: `name` itself, or `file:PATH` for the temporary copy of remote data."""
        path = local.removeprefix(FILE)
        with ExitStack() as files:
            try:
                source = files.enter_context(opened_source(sources, local, when, needs_users=needs_users))
            except DoesNotRestore as problem:
                if (member := member_dir(path)) is None:  # it is no data directory, so there is no fallback
                    raise
                if needs_log:
                    # The user has named a `member` directory by its path. Suggest its db file alone, without the log.
                    if member == path and "/" in name and db_file_in(path):
                        problem.suggest(balsadm("restore", f"{name}/snap/db", "--dry-run"))
                    raise
                source = OpenedSource(files.enter_context(readable_part(path)), path, path)
                sources.output.find("log-not-applied", about=name)
            # The copy was fetched. Report it under the user's name for it, not by its temporary path.
            if local != name and local.startswith(FILE):
                source = replace(source, name=name, description=name)
                sources.output.result["backup"] = name
            yield source

    with _opened(sources, name, open_local) as opened:
        yield opened


@contextmanager
def _opened(
    sources: Sources, name: str, open_local: Callable[[Sources, str], AbstractContextManager[T]]
) -> Iterator[T]:
    """Resolve the names of the table above, and open the result with `open_local`.

    HOST:/PATH is fetched at once. Any other name is first tried locally, and taken for a server's only if that fails.
    """
    # `timeline:LABEL` means `backup:latest` with `--timeline LABEL`.
    if name.startswith(_TIMELINE) and name != _TIMELINE:
        overrides = {**sources.backups.overrides, "timeline": name.removeprefix(_TIMELINE)}
        sources, name = replace(sources, backups=replace(sources.backups, overrides=overrides)), f"{BACKUP}latest"
    with ExitStack() as files:
        if (remote := _REMOTE.fullmatch(name)) and not os.path.exists(name):
            path = _fetch_path(files, sources, remote[1], remote[2])
        else:
            try:
                opened = files.enter_context(open_local(sources, name))
            except Problem as problem:
                path = _fetch_server(files, sources, name, problem)
            else:
                yield opened
                return
        # Only a copy that was fetched to the temporary `path` gets here.
        with _naming(path, name):
            yield files.enter_context(open_local(sources, FILE + path))


@contextmanager
def _naming(path: str, name: str) -> Iterator[None]:
    """Errors name the copy, and not its temporary file."""
    try:
        yield
    except Problem as problem:
        for field, value in problem.facts.items():
            if isinstance(value, str):
                problem.facts[field] = value.replace(path, name)
        raise


def _fetch_path(files: ExitStack, sources: Sources, host: str, path: str) -> str:
    """Copy a path from a host, and return the local path, which is removed when `files` is closed.

    For a member's db file, the whole `member` directory is copied.
    """
    from balsad.balsadm.hosts.stored_copies import fetched

    sources.output.status("recover.fetches", path=path, host=host)
    if (member := path.removesuffix(_DB_FILE)) not in (path, ""):  # the WAL beside it may have later writes
        return files.enter_context(fetched(host, member)) + _DB_FILE
    return files.enter_context(fetched(host, path))


def _fetch_server(files: ExitStack, sources: Sources, name: str, problem: Problem) -> str:
    """Fetch the data of the server with this name, and return the path of the copy.

    `problem` is why the name could not be opened locally. It is raised again if no server has that name either.
    """
    if not isinstance(problem, InvalidTime | BackupMissing | DirectoryMissing) or not _SERVER_NAME.fullmatch(name):
        raise problem
    from balsad.balsadm.invocation.server_data import fetch_server_data

    if (path := fetch_server_data(files, sources, name)) is None:
        raise problem
    return path
