"""`balsadm` tracks the old and new locations of members that moved to other hosts."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.clients.recover_load import keys_of
from tests.kit.hosts.recover_hosts import Host, Hosts, operated


def new_host(cluster: Hosts, old: Host) -> Host:
    """A machine that takes a member's place, with settings of its own in the cluster file."""
    directory = cluster.directory / "new"
    directory.mkdir()
    host = Host(directory, old.name, old.program, old.flags)
    host.write_script(cluster.initial.replace(old.peer_url, host.peer_url))
    text = cluster.config.read_text()
    text = text.replace(str(old.data_dir), str(host.data_dir)).replace(str(old.script), str(host.script))
    cluster.config.write_text(text)
    return host


@pytest.mark.long
def test_an_old_host_that_is_back_is_not_taken_for_the_member(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with operated(tmp_path, "balsad", monkeypatch) as cluster:
        old = cluster[2]
        cluster.put("load/before", "1")
        old.kill()
        new = new_host(cluster, old)
        try:
            moved = balsadm("recover", "member", "m3", "--peer-url", new.peer_url, "--yes")
            assert moved.code == 0, moved.error + cluster.logs() + new.log()
            assert new.client_url in cluster.config.read_text()
            assert old.client_url not in cluster.config.read_text()
            cluster.put("load/after", "1", new)  # m1 and m2 could commit it without the new member
            old.start()
            for host in cluster.hosts[:2]:
                host.kill()
                shutil.rmtree(host.data_dir)

            # As an operator has it who never touched the file.
            cluster.config.write_text(cluster.config.read_text().replace(new.client_url, old.client_url))
            done = balsadm("recover", "quorum", "--gone", "m1,m2", "--yes", "-w", "json")

            assert done.code == 0, done.error + new.log()
            cluster.hosts = [new]
            assert keys_of(cluster) == {b"load/before", b"load/after"}
        finally:
            new.kill()
            old.kill()


@pytest.mark.long
def test_a_backup_is_restored_to_new_addresses(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with operated(tmp_path, "balsad", monkeypatch, size=1) as cluster:
        old = cluster[0]
        cluster.put("load/key", "1")
        assert balsadm("backup", "run", "--no-restore-test").code == 0
        old.kill()
        new = new_host(cluster, old)
        try:
            members = f"--members=m1={new.peer_url}"
            done = balsadm("restore", "latest", members, "--yes")

            assert done.code == 0, done.error + new.log()
            assert new.client_url in cluster.config.read_text()
            assert balsadm("status").code == 0
        finally:
            new.kill()


def test_a_start_script_with_the_old_address_is_refused(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with operated(tmp_path, "balsad", monkeypatch, size=1) as cluster:
        old, elsewhere = cluster[0], Host(tmp_path, "unused", cluster[0].program, ())
        pid = old.pid_path.read_text()

        refused = balsadm("recover", "reset", f"--members=m1={elsewhere.peer_url}", "--yes", "-w", "json")

        assert (refused.code, refused.json["findings"][-1]["id"]) == (3, "address-outdated")
        assert old.pid_path.read_text() == pid


@pytest.mark.long
def test_a_member_that_starts_at_its_old_address_is_an_error(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with operated(tmp_path, "balsad", monkeypatch, size=1) as cluster:
        old, elsewhere = cluster[0], Host(tmp_path, "unused", cluster[0].program, ())
        # balsadm does not follow a script that only calls another one.
        old.script.write_text(f'exec sh {shutil.copy(old.script, tmp_path / "inner")} "$@"\n')

        done = balsadm("recover", "reset", f"--members=m1={elsewhere.peer_url}", "--yes", "-w", "json")

        assert (done.code, done.json["findings"][-1]["id"]) == (1, "address-not-applied")
