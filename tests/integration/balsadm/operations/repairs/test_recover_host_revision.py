"""The revision of a stopped member's db file, which a restored cluster must exceed."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

import pytest

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.survey.member_files.remote_db import DbInUse, UnreadableDb, plausible_revision, read_db
from balsad.server.env.real import UnsyncedDisk
from balsad.server.storage import schema
from balsad.server.storage.backend import Backend

REVISION = 7_000_000_123


def read_revision(host: MemberHost) -> int:
    return read_db(host, plausible_revision) or 0


@pytest.fixture
def host(tmp_path: Path) -> MemberHost:
    return MemberHost(name="etcd01", data_dir=str(tmp_path / "data dir"))


def write_db(host: MemberHost, last: int, compacted: int = 0) -> Path:
    path = Path(host.data_dir, "member/snap/db")
    path.parent.mkdir(parents=True)
    with closing(Backend.open(UnsyncedDisk(), str(path), sync=False)) as backend:
        backend.create_bucket(schema.KEY)
        backend.create_bucket(schema.META)
        for revision in range(last - 20, last + 1):
            backend.put(schema.KEY, schema.encode_revision(revision, 0), bytes(5000))
        backend.put(schema.META, schema.SCHEDULED_COMPACT, schema.encode_revision(compacted, 0))
    return path


@pytest.mark.parametrize(("last", "compacted"), [(REVISION, 0), (100, REVISION)])
def test_the_last_row_or_the_compaction_gives_the_revision(host: MemberHost, last: int, compacted: int) -> None:
    write_db(host, last, compacted)

    assert read_revision(host) == REVISION


def test_a_value_that_is_larger_than_a_page_is_read_whole(host: MemberHost) -> None:
    write_db(host, REVISION)
    row = schema.encode_revision(REVISION, 0)

    assert read_db(host, lambda view: view.get(schema.KEY, row)) == bytes(5000)


def test_a_member_without_data_has_no_revision(host: MemberHost) -> None:
    assert read_revision(host) == 0


@pytest.mark.parametrize("size", [10, 9000])
def test_a_truncated_file_is_reported(host: MemberHost, size: int) -> None:
    path = write_db(host, REVISION)
    path.write_bytes(path.read_bytes()[:size])

    with pytest.raises(Problem):
        read_revision(host)


def test_an_impossible_revision_is_reported(host: MemberHost) -> None:
    write_db(host, 1 << 62)

    with pytest.raises(Problem):
        read_revision(host)


@pytest.mark.parametrize(("is_written", "expected"), [(True, DbInUse), (False, UnreadableDb)])
def test_an_invalid_page_is_damage_only_if_the_file_is_unchanged(host: MemberHost, is_written: bool, expected) -> None:
    path = write_db(host, REVISION)

    def read_reused_page(view) -> None:
        if is_written:
            with closing(Backend.open(UnsyncedDisk(), str(path), sync=False)) as backend:
                backend.put(schema.META, b"written after", str(view.meta.txid).encode())
        raise ValueError("page 4 is broken")

    with pytest.raises(UnreadableDb) as raised:
        read_db(host, read_reused_page)
    assert raised.type is expected
