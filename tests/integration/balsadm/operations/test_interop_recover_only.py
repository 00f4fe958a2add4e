"""`balsadm recover quorum --only` recovers a subset of the members; the others are added later."""

from __future__ import annotations

from pathlib import Path

import pytest

from balsad.errors import RequestError
from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.clients.recover_load import keys_of
from tests.kit.hosts.recover_hosts import operated


@pytest.mark.soak
@pytest.mark.usefixtures("no_data_is_small")
def test_an_excluded_member_does_not_serve_stale_data(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with operated(tmp_path, "3.7", monkeypatch) as cluster:
        for number in range(20):
            cluster.put(f"load/{number}", "kept")
        for host in cluster.hosts:
            host.kill()

        alone = balsadm("recover", "quorum", "--only", "m1", "--yes", "-w", "json")
        for host in cluster.hosts[1:]:
            host.start()  # as after a reboot

        assert (alone.code, alone.json["result"]["members"]) == (0, ["m1"]), alone.error
        cluster.put("load/new", "1", cluster[0])
        with pytest.raises(RequestError):
            cluster.put("load/old", "1", *cluster.hosts[1:])

        for host in cluster.hosts[1:]:
            added = balsadm("recover", "member", host.name, "--peer-url", host.peer_url, "--yes")
            assert added.code == 0, added.error + cluster.logs()
        cluster.wait()
        assert len(keys_of(cluster)) == 21
        assert len(cluster.hashes()) == 1
