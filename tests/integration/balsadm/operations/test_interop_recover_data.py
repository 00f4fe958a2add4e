"""`balsadm recover data` and the verifier of sources, with real etcd."""

from __future__ import annotations

import hashlib
import json
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.balsadm.damage import flip_byte, zero_pages
from tests.kit.certs.authority import Authority
from tests.kit.hosts.recover_hosts import Host, Hosts, operated
from tests.kit.waiting import wait_until

pytestmark = pytest.mark.long
FAST = "--command-timeout=2s"
KEYS = {b"/k/%03d" % number for number in range(40)}


def keys_of(cluster: Hosts) -> set[bytes]:
    client = cluster.client()
    try:
        return {kv.key for kv in cluster.loop.run(client.kv.get("/", prefix=True, keys_only=True, timeout=60)).kvs}
    finally:
        cluster.loop.run(client.close())


@contextmanager
def filled(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, kind: str, *flags: str, size: int = 1) -> Iterator[Hosts]:
    with operated(tmp_path, kind, monkeypatch, *flags, size=size) as cluster:
        for key in sorted(KEYS):
            cluster.put(key.decode(), "v" * 900)
        yield cluster


def test_a_damaged_wal_of_the_only_member_loses_nothing(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with filled(tmp_path, monkeypatch, "3.6") as cluster:
        cluster[0].stop()
        flip_byte(next(cluster[0].data_dir.glob("member/wal/*.wal")), b"/k/030")

        done = balsadm("recover", "data", "--yes", "-w", "json", FAST)

        assert done.code == 0, done.error
        assert done.json["result"]["salvage"]["is_complete"]
        assert keys_of(cluster) >= KEYS


@pytest.mark.parametrize("kind", ["3.5", "3.7"])
def test_a_lost_db_is_rebuilt_from_the_wal(kind: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with filled(tmp_path, monkeypatch, kind) as cluster:
        cluster[0].stop()
        (cluster[0].data_dir / "member/snap/db").write_bytes(bytes(32768))

        done = balsadm("recover", "data", "--yes", "-w", "json", FAST)

        assert done.code == 0, done.error + cluster.logs()
        assert done.json["result"]["salvage"]["base"] == "log"
        assert keys_of(cluster) >= KEYS


def test_data_loss_is_reported_and_needs_confirmation(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with filled(tmp_path, monkeypatch, "3.6") as cluster:
        member = cluster[0].data_dir / "member"
        cluster[0].stop()
        (member / "snap/db").unlink()
        flip_byte(next(member.glob("wal/*.wal")), b"/k/037")

        refused = balsadm("recover", "data", "--yes", "-w", "json", FAST)
        assert (refused.code, refused.json["findings"][-1]["id"]) == (3, "salvage-loss")
        assert [path.name for path in cluster[0].data_dir.iterdir()] == ["member"]

        done = balsadm("recover", "data", "--yes", "--accept-loss", "-w", "json", FAST)

        assert done.code == 0, done.error
        lost = done.json["result"]["salvage"]["lost"]
        saved = (Path(done.json["result"]["path"]) / "unapplied.jsonl").read_text().splitlines()
        assert [json.loads(line)["index"] for line in saved] == lost["unapplied"]
        assert lost["entries"] == [[lost["unapplied"][0] - 1] * 2]
        assert KEYS - keys_of(cluster) == {b"/k/037", b"/k/038", b"/k/039"}


def test_recover_quorum_skips_members_with_a_damaged_db(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with filled(tmp_path, monkeypatch, "3.6", size=3) as cluster:
        # After a restore the WAL no longer has the keys, so it cannot make up for the db.
        cluster[0].stop()
        shutil.copyfile(cluster[0].data_dir / "member/snap/db", tmp_path / "copy.db")
        assert balsadm("restore", tmp_path / "copy.db", "--yes").code == 0
        expected = keys_of(cluster)
        cluster.hashes()
        for host in cluster.hosts:
            host.kill()
        for host in cluster.hosts[:2]:
            zero_pages(host.data_dir / "member/snap/db", b"/k/020")

        done = balsadm("recover", "quorum", "--yes", "-w", "json", FAST)

        assert done.code == 0, done.error
        assert done.json["result"]["source"] == "m3"
        assert keys_of(cluster) == expected


def test_a_source_with_a_broken_page_changes_nothing(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with filled(tmp_path, monkeypatch, "3.6") as cluster:
        cluster[0].stop()
        bad = Path(shutil.copyfile(cluster[0].data_dir / "member/snap/db", tmp_path / "bad.db"))
        cluster[0].start()
        cluster.wait()
        cluster.delete("/k/000")
        zero_pages(bad, b"/k/020")
        bad.write_bytes(bad.read_bytes() + hashlib.sha256(bad.read_bytes()).digest())
        pid = cluster[0].pid_path.read_text()

        assert balsadm("restore", bad, "--yes").code == 3
        assert balsadm("restore", bad, "--print", tmp_path / "out").code == 3
        assert balsadm("rollback", "/k/000", "--to", f"file:{bad}", "--yes").code in (2, 3)

        assert cluster[0].pid_path.read_text() == pid
        assert b"/k/000" not in keys_of(cluster)
        assert not (tmp_path / "out").exists()


def test_a_restore_fits_the_quota_or_says_so(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with operated(tmp_path, "3.6", monkeypatch, size=1) as cluster:
        for number in range(30):
            cluster.put(f"/k/{number % 3}", "v" * 200_000)
        cluster[0].stop()
        source = shutil.copyfile(cluster[0].data_dir / "member/snap/db", tmp_path / "source.db")
        cluster.recreate("--quota-backend-bytes=300000")

        refused = balsadm("restore", source, "--yes", "-w", "json")
        assert (refused.code, refused.json["findings"][-1]["id"]) == (3, "source-over-quota")

        cluster.recreate("--quota-backend-bytes=4000000")
        assert balsadm("restore", source, "--yes").code == 0
        cluster.put("/after", "accepted")
        assert keys_of(cluster) == {b"/k/0", b"/k/1", b"/k/2", b"/after"}


def test_a_surviving_learner_becomes_the_cluster(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with filled(tmp_path, monkeypatch, "3.6") as cluster:
        voter = cluster[0]
        learner = Host(tmp_path, "m2", voter.program, ["--initial-cluster-state=existing"])
        learner.write_script(f"{cluster.initial},m2={learner.peer_url}")
        client = cluster.client()
        cluster.loop.run(client.cluster.add([learner.peer_url], is_learner=True, timeout=60))
        cluster.hosts.append(learner)
        cluster.write_config({"m1": "", "m2": ""})
        learner.start()

        def has_joined() -> bool:
            own = cluster.client(learner)
            try:
                listed = cluster.loop.run(client.cluster.members(timeout=60)).members
                response = cluster.loop.run(own.kv.get("/k/039", serializable=True, timeout=60))
                return bool(response.kvs) and all(member.name for member in listed)
            finally:
                cluster.loop.run(own.close())

        wait_until(has_joined, "the learner has all keys")
        cluster.loop.run(client.close())
        assert balsadm("status").code in (0, 1)  # records the members
        voter.kill()

        done = balsadm("recover", "quorum", "--gone", "m1", "--yes", "-w", "json", FAST)

        assert done.code == 0, done.error
        assert "learner-becomes-voter" in [finding["id"] for finding in done.json["findings"]]
        assert keys_of(cluster) >= KEYS


def test_a_restore_without_a_client_certificate_says_what_is_missing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    ca = Authority(tmp_path)
    cert, key = ca.issue("m1")
    with filled(tmp_path, monkeypatch, "3.6") as cluster:
        host = cluster[0]
        host.stop()
        source = shutil.copyfile(host.data_dir / "member/snap/db", tmp_path / "source.db")
        host.client_url = host.client_url.replace("http:", "https:")
        host.flags = [f"--cert-file={cert}", f"--key-file={key}", f"--trusted-ca-file={ca.file}", "--client-cert-auth"]
        host.write_script(cluster.initial)
        cluster.write_config({"m1": ""})

        done = balsadm("restore", source, "--yes", "-w", "json", FAST)

        assert (done.code, done.json["findings"][-1]["id"]) == (4, "restored-unverified")
        assert balsadm("recover", "resume", "--cacert", ca.file, "--cert", cert, "--key", key).code == 0


@pytest.mark.parametrize("kind", ["3.4", "3.6"])
def test_a_restore_of_another_password_says_what_is_missing(
    kind: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with filled(tmp_path, monkeypatch, kind) as cluster:
        client = cluster.client()
        cluster.loop.run(client.auth.user_add("root", "old"))
        cluster.loop.run(client.auth.user_grant_role("root", "root"))
        cluster.loop.run(client.auth.enable())
        cluster.loop.run(client.close())
        cluster[0].stop()
        source = shutil.copyfile(cluster[0].data_dir / "member/snap/db", tmp_path / "source.db")

        done = balsadm("restore", source, "--user=root:new", "--yes", "-w", "json", FAST)

        assert (done.code, done.json["findings"][-1]["id"]) == (4, "restored-unverified")
        assert "login-goes-back" in [finding["id"] for finding in done.json["findings"]]
        for command in ("status", "recover"):
            later = balsadm(command, "--user=root:new", "-w", "json").json
            assert later["findings"][-1]["id"] == "restored-unverified"
            assert later["next"][0].endswith("recover resume")
        assert balsadm("recover", "resume", "--user=root:old").code == 0


def test_a_thorough_rebuild_corrects_a_damaged_value_from_the_wal(tmp_path, monkeypatch):
    with filled(tmp_path, monkeypatch, "3.6", size=3) as cluster:
        cluster.put("/value", "the intact value", cluster[0])
        cluster.put("/later", "shows that the db and the WAL have one history", cluster[0])
        for host in cluster.hosts:
            host.stop()
        for host in cluster.hosts[1:]:
            shutil.rmtree(host.data_dir / "member")
        db = cluster[0].data_dir / "member/snap/db"
        content = db.read_bytes()
        assert b"the intact value" in content
        db.write_bytes(content.replace(b"the intact value", b"the broken value"))

        done = balsadm("recover", "data", "--from", "m1", "--yes", "-w", "json", FAST)

        assert done.code == 0, done.error
        assert "the intact value" in balsadm("get", "/value").out
