"""Snapshot files of other tools are read directly, or rejected with their detected type."""

from __future__ import annotations

import bz2
import gzip
import io
import lzma
import tarfile
import zipfile
import zlib
from collections.abc import Callable
from pathlib import Path

import pytest

from balsad.balsadm.base.problem import USAGE, Problem
from balsad.balsadm.history.opening.snapshot_file import opened_snapshot
from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.balsadm.snapshot_files import make_snapshot


@pytest.fixture(autouse=True)
def state(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path / "state"))
    monkeypatch.setenv("BALSAD_CONFIG", str(tmp_path / "clusters.toml"))
    monkeypatch.setenv("BALSAD_LANG", "en")
    return tmp_path / "state"


@pytest.fixture
def snapshot(tmp_path: Path) -> Path:
    return make_snapshot(tmp_path / "snapshot.db")


def zipped(data: bytes) -> bytes:
    """As k3s and RKE2 do it; RKE puts its state file beside it."""
    out = io.BytesIO()
    with zipfile.ZipFile(out, "w", zipfile.ZIP_DEFLATED) as archive:
        archive.writestr("backup/cluster.rkestate", b"{}")
        archive.writestr("backup/etcd-snapshot-server-1766000000", data)
    return out.getvalue()


def tarred(data: bytes) -> bytes:
    out = io.BytesIO()
    with tarfile.open(fileobj=out, mode="w:gz") as archive:
        entry = tarfile.TarInfo("backup/snapshot.db")
        entry.size = len(data)
        archive.addfile(entry, io.BytesIO(data))
    return out.getvalue()


def zstd(data: bytes) -> bytes:
    return pytest.importorskip("zstandard").ZstdCompressor().compress(data)


FORMS = {
    "plain": bytes,
    "zip": zipped,
    "gz": gzip.compress,
    "zlib": zlib.compress,
    "xz": lzma.compress,
    "bz2": bz2.compress,
    "zst": zstd,
    "tar.gz": tarred,
    "gz of a zip": lambda data: gzip.compress(zipped(data)),
}


@pytest.mark.parametrize("form", FORMS)
def test_the_unpacked_db_file_equals_the_original(form: str, snapshot: Path, tmp_path: Path, state: Path) -> None:
    pack: Callable[[bytes], bytes] = FORMS[form]
    path = tmp_path / "given"
    path.write_bytes(pack(snapshot.read_bytes()))
    with opened_snapshot(str(path)) as plain:
        assert Path(plain).read_bytes() == snapshot.read_bytes()
    assert not list(state.glob("unpacked/*"))
    assert path.exists()


@pytest.mark.parametrize(
    ("data", "problem"),
    [
        (gzip.compress(b'[{"etcdEvent":{"type":0}}]', mtime=0), "snapshot-changes"),
        (gzip.compress(b"age-encryption.org/v1\n", mtime=0), "snapshot-age"),
        (b"SQLite format 3\x00" + bytes(100), "snapshot-sqlite"),
        (zipped(b"no snapshot"), "snapshot-none-inside"),
        (gzip.compress(bytes(10000), mtime=0)[:-20], "snapshot-unpack"),
        (lzma.compress(bytes(range(256)) * 99)[:-50], "snapshot-unpack"),
        (zlib.compress(bytes(range(256)) * 99)[:-50], "snapshot-unpack"),
        (b"PK\x03\x04 and no more", "snapshot-unpack"),
        (b"\x28\xb5\x2f\xfd and no more", "snapshot-unpack"),
    ],
)
def test_a_file_that_is_not_a_snapshot_is_reported_with_its_type(data: bytes, problem: str, tmp_path: Path) -> None:
    (tmp_path / "given").write_bytes(data)
    with pytest.raises(Problem) as caught, opened_snapshot(str(tmp_path / "given")):
        pass
    assert (caught.value.id, caught.value.facts["path"]) == (problem, str(tmp_path / "given"))
    if problem != "snapshot-unpack":
        assert caught.value.code == USAGE


def test_commands_accept_snapshot_files_of_other_tools(snapshot: Path, tmp_path: Path, state: Path) -> None:
    path = tmp_path / "etcd-snapshot-server-1766000000.zip"
    path.write_bytes(zipped(snapshot.read_bytes()))

    shown = balsadm("get", "key1", "--at", f"file:{path}")
    restored = balsadm("restore", path, "--to-dir", tmp_path / "data")
    assert (shown.code, shown.out) == (0, "value 21\n"), shown.error
    assert restored.code == 0, restored.error
    assert balsadm("ls", "--at", f"file:{tmp_path / 'data'}").code == 0
    assert not list(state.glob("*/*"))
