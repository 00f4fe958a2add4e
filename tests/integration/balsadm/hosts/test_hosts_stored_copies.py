"""What the search for copies finds on a host is untrusted input."""

import gzip
import os
import shutil
import tarfile
import zipfile
from contextlib import closing
from pathlib import Path

import pytest

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.history.opening.data_dir import db_of_data_dir
from balsad.balsadm.hosts import stored_copies
from balsad.balsadm.hosts.data_origin import read_origin
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.stored_copies import SkipReason, StoredFile, fetched, list_copies, select_files
from balsad.server.env.real import UnsyncedDisk
from balsad.server.offline.restore import RestoreOptions, snapshot_restore
from balsad.server.storage import schema
from balsad.server.storage.backend import Backend
from tests.kit.hosts.toolboxes import TOOLBOXES, use_toolbox
from tests.kit.processes import sandbox
from tests.kit.waiting import wait_until

pytestmark = pytest.mark.long
PEERS = {"m1": "http://127.0.0.1:1", "m2": "http://127.0.0.1:2"}


@pytest.fixture
def site(tmp_path, monkeypatch):
    """A directory with a member's data dir `live`, and the operator's `home`."""
    site = tmp_path / "site"
    (site / "home").mkdir(parents=True)
    monkeypatch.setenv("HOME", str(site / "home"))
    monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path / "state"))
    with closing(Backend.open(UnsyncedDisk(), str(tmp_path / "db"), sync=False)) as backend:
        schema.create_all_buckets(backend)
    options = RestoreOptions(
        snapshot_path=str(tmp_path / "db"),
        name="m1",
        data_dir=str(site / "live"),
        initial_advertise_peer_urls=PEERS["m1"],
        initial_cluster=",".join(map("=".join, PEERS.items())),
        skip_hash_check=True,
    )
    snapshot_restore(options)
    os.truncate(next(site.glob("live/member/wal/*.wal")), 8192)
    return site


def search(site):
    return list_copies(MemberHost(name="m1", peer_urls=(PEERS["m1"],), data_dir=str(site / "live")))


def by_name(site, items, field):
    return {item.path.removeprefix(f"{site}/"): getattr(item, field) for item in items if str(site) in item.path}


@pytest.mark.parametrize("tools", ["system", *TOOLBOXES])
def test_copies_are_recognized_by_their_content(site, tools, tmp_path, monkeypatch):
    db = tmp_path / "db"
    shutil.copy(db, site / "monday")
    (site / "tuesday.bin").write_bytes(gzip.compress(db.read_bytes()))
    for name, mode, content in (("a b.tgz", "w:gz", db), ("all", "w", site / "live"), ("etcd.tgz", "w:gz", __file__)):
        with tarfile.open(site / name, mode) as archive:
            archive.add(content, "content")
    with zipfile.ZipFile(site / "n1-17.zip", "w", zipfile.ZIP_DEFLATED) as archive:
        archive.write(db, "n1-17")
    (site / "snapshot.db").write_text("Error: context deadline exceeded")
    (site / "home/x\njob 1 1 ").mkdir()
    shutil.copytree(site / "live/member", site / "home/x\njob 1 1 /member")
    shutil.copytree(site / "live", site / "live.bak")
    if tools != "system":
        use_toolbox(tools, tmp_path / "bin", monkeypatch)

    listing = search(site)

    packed = dict.fromkeys(("tuesday.bin", "a b.tgz", "all", "n1-17.zip"), True)
    assert by_name(site, listing.snapshots, "is_packed") == {"monday": False, **packed}
    assert by_name(site, listing.directories, "is_trusted") == {"live.bak/member": True}
    assert by_name(site, listing.skipped, "reason") == {
        "snapshot.db": SkipReason.DAMAGED,
        "home/*": SkipReason.NAME,
        "home/x?job 1 1 /member/snap/db": SkipReason.NAME,
    }
    assert dict(listing.former_peers) == PEERS
    with fetched("", str(site / "live.bak")) as copy:
        assert Path(copy, "snap/db").read_bytes() == (site / "live/member/snap/db").read_bytes()


def test_an_archive_is_recognized_if_it_begins_with_the_logs_reserved_space(site):
    reserved = site / "live/member/wal/0.tmp"
    reserved.write_bytes(bytes(65 << 20))
    with tarfile.open(site / "old.tgz", "w:gz", compresslevel=1) as archive:
        archive.add(reserved, "member/wal/0.tmp")
        archive.add(site / "live/member/snap", "member/snap")

    assert by_name(site, search(site).snapshots, "is_packed") == {"old.tgz": True}


def test_a_copy_that_others_could_write_is_not_trusted_and_comes_last(site):
    for name in ("a", "b", "c"):
        shutil.copytree(site / "live", site / name)
    next(site.glob("b/member/wal/*.wal")).chmod(0o666)
    if os.geteuid() == 0:
        os.chown(site / "c", 54321, 54321)
    else:
        (site / "c").chmod(0o777)

    trust = by_name(site, search(site).directories, "is_trusted")

    assert list(trust.items()) == [("a/member", True), ("c/member", False), ("b/member", False)]


def test_pipes_and_links_are_named_and_never_opened(site):
    for name in ("piped", "linked"):
        shutil.copytree(site / "live", site / name)
    os.mkfifo(site / "piped/member/wal/1-9.wal")
    (site / "linked/member/snap/db").unlink()
    (site / "linked/member/snap/db").symlink_to(site / "live/member/snap/db")

    listing = search(site)

    assert by_name(site, listing.directories, "path") == {}
    assert list(by_name(site, listing.snapshots, "path")) == ["piped/member/snap/db"]
    assert by_name(site, listing.skipped, "reason").keys() == {"piped/member/wal/1-9.wal", "linked/member/snap/db"}
    for opened in (
        fetched("", str(site / "piped")),
        fetched("", str(site / "linked")),
        db_of_data_dir(str(site / "piped")),
    ):
        with pytest.raises(Problem, match="not a regular file"), opened:
            pass


def test_a_file_that_does_not_fit_is_not_transferred(site):
    with open(site / "huge.db", "wb") as file:
        file.truncate(2 * shutil.disk_usage(site).total)

    with pytest.raises(Problem, match="disk-space"), fetched("", str(site / "huge.db")):
        pass


def test_a_place_that_hangs_is_named_hides_no_other_and_leaves_no_process(site, tmp_path, monkeypatch):
    shutil.copy(tmp_path / "db", site / "nightly")
    os.mkfifo(tmp_path / "mount")
    (tmp_path / "find").write_text(
        f'#!/bin/sh\nif [ "$2" = "$HOME" ]; then echo $$ > {tmp_path}/pid; exec cat {tmp_path}/mount; fi\n'
        f'exec {shutil.which("find")} "$@"\n'
    )
    (tmp_path / "find").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")

    listing = search(site)

    assert by_name(site, listing.skipped, "reason") == {"home": SkipReason.HUNG}
    assert list(by_name(site, listing.snapshots, "path")) == ["nightly"]
    wait_until(lambda: not Path("/proc", (tmp_path / "pid").read_text().strip(), "exe").exists(), "the reader ends")


def test_a_long_series_costs_a_few_reads_and_displaces_no_other_file():
    files = [StoredFile(f"/backup/{time}.gz", time, 9 if time == 7 else 1) for time in range(9000, 1, -1)]

    selected = select_files([*files, StoredFile("/backup/manual", 1, 1)], 40)

    assert [file.written_at for file in selected] == [9000, 8999, 8998, 40, 39, 38, 7, 1]


SYSTEM_PLACES = """
for directory in /etc /var/spool /var/backups /mnt; do mount -t tmpfs -o mode=755 none $directory; done
mkdir -p /var/spool/cron/crontabs /var/backups/nas /etc/kubernetes/tmp/kubeadm-backup-etcd-1
mount -t tmpfs -o mode=755 none /var/backups/nas
for user in 0 54321; do
    mkdir /mnt/$user && cp ../db /mnt/$user/s
    echo "0 3 * * * etcdctl snapshot save /mnt/$user/s" > /var/spool/cron/crontabs/$user
    chown $user /var/spool/cron/crontabs/$user
done
cp ../db /var/backups/local && cp -r ../db live/member /var/backups/nas/
cp -r live /etc/kubernetes/tmp/kubeadm-backup-etcd-1/etcd
echo root:x:0:0::/mnt/root:/bin/sh > /etc/passwd
mkdir /mnt/root && gzip -c ../db > /mnt/root/saved.gz && cp -r live /mnt/root/old
exec /bin/sh
"""


def test_the_search_covers_kubeadm_mounts_roots_home_and_only_trusted_jobs(site, tmp_path, monkeypatch):
    if reason := sandbox.why_not():
        pytest.skip(reason)
    (tmp_path / "bin").mkdir()
    (tmp_path / "bin/awk").symlink_to(Path(shutil.which("awk")).resolve())  # its own link leads through /etc
    (tmp_path / "bin/sh").write_text(f"#!/bin/sh\ncd {site} && exec unshare -m /bin/sh -ec '{SYSTEM_PLACES}'\n")
    (tmp_path / "bin/sh").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path / "bin"), prepend=":")

    listing = search(site)

    paths = {file.path for file in (*listing.snapshots, *listing.directories)}
    assert {path for path in paths if path.startswith(("/etc/", "/mnt/", "/var/backups/"))} == {
        "/etc/kubernetes/tmp/kubeadm-backup-etcd-1/etcd/member",
        "/mnt/0/s",
        "/mnt/root/old/member",
        "/mnt/root/saved.gz",
        "/var/backups/local",
        "/var/backups/nas/db",
        "/var/backups/nas/member",
    }


def test_temporary_directories_are_searched_only_on_request(site, tmp_path, monkeypatch):
    (temporary := tmp_path / "elsewhere/tmp").mkdir(parents=True)
    monkeypatch.setattr(stored_copies, "TEMPORARY_DIRECTORIES", (str(temporary),))
    for name, mode in (("before", 0o600), ("planted", 0o666)):
        Path(shutil.copy(tmp_path / "db", temporary / name)).chmod(mode)
    (temporary / "odd\nname").write_bytes(bytes(20_000))
    host = MemberHost(name="m1", data_dir=str(site / "live"))

    listing = list_copies(host, with_temporary_files=True)

    assert by_name(temporary, listing.snapshots, "is_trusted") == {"before": True, "planted": False}
    assert by_name(temporary, listing.skipped, "reason") == {}
    assert by_name(temporary, list_copies(host).snapshots, "is_trusted") == {}


def test_data_that_is_moved_back_keeps_its_age_and_shows_a_new_start(site):
    host = MemberHost(name="m1", peer_urls=(PEERS["m1"],), data_dir=str(site / "live"))
    shutil.rmtree(site / "live/member/wal")  # its birth time cannot be set
    for path in (site, *site.rglob("*")):
        os.utime(path, (1000, 1000))

    (site / "live").rename(site / "aside").rename(site / "live")

    origin = read_origin(host)
    assert (origin.created_at, origin.started_at) == (1000, int((site / "live").stat().st_ctime))
