"""A restore indexes its source once, and hashes the new db without an index. Neither changes a result."""

from contextlib import closing

import pytest

from balsad.balsadm.history.opening.verifier import compact_source, index_source
from balsad.server.env.real import RealDisk
from balsad.server.offline.db_file import open_view, store_revision
from balsad.server.offline.hashkv import hash_of_compacted, hashkv
from balsad.server.offline.new_member import raise_revision
from balsad.server.storage import schema
from balsad.server.storage.backend import Backend
from tests.kit.balsadm.snapshot_files import make_db


def raise_by(path, count):
    with closing(Backend.open(RealDisk(), path)) as backend:
        raise_revision(backend, store_revision(backend.database.view) + count)


def contents(path):
    with open_view(path) as view:
        return [view.scan(bucket, b"", None, 0) for bucket in (schema.KEY, schema.META)]


@pytest.mark.parametrize(("compacted", "is_raised"), [(0, False), (15, False), (32, False), (15, True)])
def test_the_index_of_the_verification_gives_the_same_db(compacted, is_raised, tmp_path, monkeypatch):
    monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path / "state"))
    source, plain, reused = (str(tmp_path / name) for name in ("source", "plain", "reused"))
    make_db(tmp_path / "source", compacted=compacted)
    if is_raised:  # which leaves a compaction unfinished
        raise_by(source, 1000)

    compact_source(source, "source", plain, 0, moves_it=False)
    compact_source(source, "source", reused, 0, moves_it=False, index=index_source(source, "source"))

    assert contents(reused) == contents(plain)
    raise_by(reused, 1000)
    assert hash_of_compacted(reused) == hashkv(reused).hash
