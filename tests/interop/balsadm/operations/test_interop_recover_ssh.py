"""`balsadm recover` over the system's `ssh`: a failed member, lost quorum, and a permanently lost host."""

from __future__ import annotations

import os
import shutil
import signal
from pathlib import Path

import pytest

from balsad.balsadm.hosts.inspection import find_host
from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.clients.recover_load import keys_of
from tests.kit.hosts.recover_hosts import operated
from tests.kit.hosts.ssh_hosts import HOST, SILENT_HOST, ssh_hosts

COMMANDS = {"stop": "true", "start": "true"}
"""Nothing but the test runs these members."""


@pytest.mark.skipif(not os.environ.get("BALSAD_SOAK"), reason="takes a minute: BALSAD_SOAK=1")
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
