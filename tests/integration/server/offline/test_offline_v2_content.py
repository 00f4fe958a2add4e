"""`etcdutl check v2store` reports the v2 content that would keep etcd 3.6 from starting."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from balsad.server.env.real import real_env
from balsad.server.offline.errors import OpsError
from balsad.server.offline.v2_content import find_v2_content
from balsad.server.raft.messages import ConfState, Entry, EntryType, HardState, Snapshot
from balsad.server.storage.snap import Snapshotter
from balsad.server.storage.wal.options import INLINE, WalOptions
from balsad.server.storage.wal.record import WalSnapshot
from balsad.server.storage.wal.writer import Wal
from balsad.server.v2store.requests import Request, encode_request
from balsad.server.v2store.saved import save
from balsad.server.v2store.store import Store
from tests.kit.judges import judge
from tests.kit.processes.servers import finish, our_etcdutl

NOTHING = "No custom content found in both v2store and WAL records."
PUTS = {
    "attributes": Request(id=1, method="PUT", path="/0/members/a1/attributes", val="{}"),
    "version": Request(id=2, method="PUT", path="/0/version", val="3.5.0"),
    "key": Request(id=3, method="PUT", path="/1/a", val="1"),
    "sync": Request(id=4, method="SYNC", time=1),
}


def data_dir(directory: Path, tree: dict[str, str], requests: list[str]) -> Path:
    """A member's data dir with a .snap file of this tree, and these v2 requests in the log behind it."""
    disk = real_env().disk
    (directory / "member" / "snap").mkdir(parents=True)
    store = Store()
    for path, value in {"/0/version": "3.5.0", **tree}.items():
        store.set(path, value=value)
    wal = Wal.create(disk, str(directory / "member" / "wal"), b"\x08\x01\x10\x02", WalOptions(sync=INLINE))
    entries = [Entry(EntryType.NORMAL, 2, 1, encode_request(PUTS["key"]))]
    entries += [Entry(EntryType.NORMAL, 2, at, encode_request(PUTS[name])) for at, name in enumerate(requests, 2)]
    wal.save(HardState(2, 1, len(entries)), entries)
    Snapshotter(disk, str(directory / "member" / "snap")).save(Snapshot(1, 2, ConfState(voters=(1,)), save(store)))
    wal.save_snapshot(WalSnapshot(1, 2, ConfState(voters=(1,))))
    wal.close()
    return directory


@pytest.mark.parametrize(
    ("tree", "requests", "says"),
    [
        ({}, [], NOTHING),
        ({}, ["attributes", "version"], NOTHING),
        ({"/2/enabled": "false"}, [], NOTHING),
        ({"/1/a": "1"}, ["version"], "Error: detected custom content in v2store"),
        ({"/2/users/root": "{}"}, [], "Error: detected custom content in v2store"),
        ({}, ["version", "key"], "Error: detected custom v2 content in WAL records"),
        ({}, ["sync"], "Error: detected custom v2 content in WAL records"),
        ({"/1/a": "1"}, ["key"], "Error: detected custom v2 content in both v2store and WAL records"),
    ],
)
def test_the_check_reports_where_v2_content_is(
    tmp_path: Path, tree: dict[str, str], requests: list[str], says: str
) -> None:
    directory = data_dir(tmp_path / "d", tree, requests)

    ours = our_etcdutl("check", "v2store", f"--data-dir={directory}", check=False)

    assert ours == says + "\n"


@pytest.mark.parametrize(("tree", "requests"), [({}, []), ({"/1/a": "1"}, ["key"]), ({"/2/enabled": "false"}, [])])
def test_the_check_output_matches_etcdutl(tmp_path: Path, tree: dict[str, str], requests: list[str]) -> None:
    directory = data_dir(tmp_path / "d", tree, requests)
    shutil.move(directory / "member" / "wal", tmp_path / "log")
    arguments = ("check", "v2store", f"--data-dir={directory}", f"--wal-dir={tmp_path / 'log'}")

    status, theirs = finish(judge("3.5", "etcdutl"), *arguments)

    ours = our_etcdutl(*arguments, check=False)
    assert ours == theirs
    assert bool(status) == ours.startswith("Error")


def test_a_directory_that_is_not_a_data_dir(tmp_path: Path) -> None:
    with pytest.raises(OpsError, match="no such file or directory"):
        find_v2_content(str(tmp_path))


def test_the_keys_and_accounts_that_still_exist_are_named(tmp_path: Path) -> None:
    tree = {"/1/dir/a": "1", "/1/dir/b": "2", "/2/users/alice": "{}", "/2/enabled": "false"}

    content = find_v2_content(str(data_dir(tmp_path / "d", tree, ["version", "key"])))

    assert set(content.keys) == {"/dir", PUTS["key"].path.removeprefix("/1")}
    assert content.accounts == ("/users/alice",)


@pytest.mark.parametrize(("requests", "has_bare_requests"), [(["version"], True), ([], False)])
def test_requests_of_members_are_noticed_too(requests: list[str], has_bare_requests: bool, tmp_path: Path) -> None:
    content = find_v2_content(str(data_dir(tmp_path / "d", {}, requests)))

    assert (content.in_log, content.has_bare_requests) == (False, has_bare_requests)
