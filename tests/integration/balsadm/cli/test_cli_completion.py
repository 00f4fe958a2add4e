"""Shell completion offers members, backups and key prefixes."""

import pytest

from balsad.base.ports import HeldPort
from balsad.testing import Member
from tests.kit.balsadm.balsadm_kit import balsadm


@pytest.fixture(scope="module")
def etcd():
    with Member() as member:
        for key in ("/app/a/1", "/app/a/2", "/app/b", "/app/c;touch x", "/other"):
            member.put(key, "")
        yield member


@pytest.fixture(autouse=True)
def known_cluster(etcd, tmp_path, monkeypatch):
    monkeypatch.setenv("BALSAD_CONFIG", str(tmp_path / "clusters.toml"))
    monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path / "state"))
    assert balsadm("cluster", "add", "prod", "--endpoints", etcd.url).code == 0


def offered(*words):
    result = balsadm("__completeNoDesc", *words)
    assert (result.code, result.error) == (0, "")
    return result.out.splitlines()[:-1]


def test_keys_are_offered_up_to_the_next_slash_and_only_if_safe_to_insert():
    assert offered("get", "/app/") == ["/app/a/", "/app/b"]
    assert offered("-C", "prod", "ls", "/") == ["/app/", "/other"]


def test_members_are_offered():
    assert offered("recover", "member", "") == offered("recover", "quorum", "--from", "") == ["default"]


def test_backups_are_offered():
    name = balsadm("backup", "run", "--no-restore-test", "-w", "json").json["result"]["name"]
    assert offered("restore", "") == ["latest", name]
    assert offered("get", "--at", "backup:2") == [f"backup:{name}"]


def test_an_unreachable_cluster_offers_nothing():
    port = HeldPort()
    try:
        assert offered("get", f"--endpoints=127.0.0.1:{port.number}", "/") == []
    finally:
        port.release()
