"""`balsadm recover` over the system's `ssh`: a failed member, lost quorum, and a permanently lost host."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.hosts.inspection import find_host
from balsad.balsadm.hosts.transport.machine import Machine
from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.clients.recover_load import keys_of
from tests.kit.hosts.recover_hosts import operated
from tests.kit.hosts.ssh_hosts import HOST, SILENT_HOST, ssh_hosts

COMMANDS = {"stop": "true", "start": "true"}
"""Nothing but the test runs these members."""


@pytest.mark.soak
def test_hosts_are_repaired_over_ssh(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    keys = tmp_path / "ssh"
    keys.mkdir()
    with ssh_hosts(keys, monkeypatch), operated(tmp_path, "3.7", monkeypatch, ssh=HOST) as cluster:
        for number in range(20):
            cluster.put(f"load/{number}", "kept")
        cluster[1].kill()
        shutil.rmtree(cluster[1].data_dir / "member")

        replaced = balsadm("recover", "member", "m2", "--yes")

        assert replaced.code == 0, replaced.error + cluster.logs()
        assert HOST in replaced.out

        for host in cluster.hosts:
            host.kill()
        known = cluster.config.read_text()
        before, third, after = known.rpartition("m3 = ")
        cluster.config.write_text(before + third + after.replace(HOST, SILENT_HOST))

        refused = balsadm("recover", "quorum", "--yes")
        rebuilt = balsadm("recover", "quorum", "--yes", "--gone", "m3", "-w", "json")

        assert (refused.code, rebuilt.code) == (3, 0), refused.error + rebuilt.error + cluster.logs()
        assert "--gone m3" in refused.error
        assert rebuilt.json["result"]["members"] == ["m1", "m2"]

        cluster.config.write_text(known)
        added = balsadm("recover", "member", "m3", "--peer-url", cluster[2].peer_url, "--yes")

        assert added.code == 0, added.error + cluster.logs()
        assert len(keys_of(cluster)) == 20
        assert len(cluster.hashes()) == 1


def test_the_data_dir_of_a_running_member_is_found_from_its_flags(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """On this machine and over ssh, where several members run."""
    with ssh_hosts(tmp_path, monkeypatch), operated(tmp_path, "mixed", monkeypatch) as cluster:
        for member in cluster.hosts:
            for settings in ({"ssh": "", **COMMANDS}, {"ssh": HOST, **COMMANDS}):
                detected = find_host(member.name, [member.peer_url], settings)
                assert detected.data_dir == str(member.data_dir)
                assert detected.source == f"pid {member.pid_path.read_text().strip()}"
                assert not detected.is_lost

        lost = cluster[0]
        os.kill(int(lost.pid_path.read_text()), signal.SIGSTOP)  # or it would exit when it next purges old files
        lost.data_dir.rename(tmp_path / "elsewhere")
        for settings in ({"ssh": "", **COMMANDS}, {"ssh": HOST, **COMMANDS}):
            detected = find_host(lost.name, [lost.peer_url], settings)
            assert (detected.data_dir, detected.is_lost) == (str(lost.data_dir), True)


@pytest.mark.slow
@pytest.mark.long
@pytest.mark.parametrize("shell", ["bash", "zsh", "fish", "tcsh"])
def test_a_restart_and_a_repair_with_any_login_shell(shell, tmp_path, monkeypatch) -> None:
    with (
        ssh_hosts(tmp_path, monkeypatch, shell),
        operated(tmp_path, "3.5", monkeypatch, size=1, ssh=HOST) as cluster,
    ):
        assert Machine(HOST, "m1").run('echo "${SHELL##*/}"') == shell
        member = cluster[0]
        # As with `nohup etcd &`, the server inherits the streams of the start command.
        member.script.write_text(member.script.read_text().replace(f">> {tmp_path}/m1.log 2>&1 < /dev/null", ""))
        cluster.put("load/1", "kept")
        pid = member.pid_path.read_text()

        with member.ended():
            restarted = balsadm("restart", "--yes", "--observe=0")

        assert restarted.code == 0, restarted.error
        assert member.pid_path.read_text() != pid

        member.kill()
        repaired = balsadm("recover", "quorum", "--yes")

        assert repaired.code == 0, repaired.error
        assert len(keys_of(cluster)) == 1


@pytest.mark.slow
def test_a_login_that_runs_no_command_is_refused(tmp_path, monkeypatch) -> None:
    with ssh_hosts(tmp_path, monkeypatch, "nologin"), pytest.raises(Problem) as caught:
        find_host("m1", ["http://127.0.0.1:1"], {"ssh": HOST})

    assert (caught.value.id, caught.value.code) == ("host-ran-nothing", 3)
    assert "not available" in caught.value.facts["reason"]


@pytest.mark.slow
def test_a_long_temporary_directory_does_not_keep_ssh_from_connecting(tmp_path, monkeypatch) -> None:
    (directory := tmp_path / ("a directory with a long name" * 2)).mkdir()
    code = f"from balsad.balsadm.hosts.transport.machine import Machine; Machine({HOST!r}, 'm1').run('true')"
    with ssh_hosts(tmp_path, monkeypatch):
        subprocess.run([sys.executable, "-c", code], env=os.environ | {"TMPDIR": str(directory)}, check=True)
