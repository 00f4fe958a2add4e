"""What the repair of a member loses, if the cluster has removed it and has since overwritten and compacted its keys.

With two voters, only the member's own log tells an orderly removal from --force-new-cluster.
"""

from __future__ import annotations

import pytest

from balsad.balsadm.operations.engine import displaced_keys
from balsad.balsadm.survey.member_files.local_positions import read_copy
from balsad.client.sync import Client
from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.hosts.recover_hosts import Host, operated

pytestmark = [pytest.mark.slow, pytest.mark.long]


@pytest.fixture
def pair(tmp_path, monkeypatch):
    with operated(tmp_path, "3.6", monkeypatch, "--strict-reconfig-check=false", size=2) as hosts:
        hosts.put("shared", "unchanged")
        hosts.put("heartbeat", "old", hosts[1])
        yield hosts


def overwrite_and_compact(host: Host) -> None:
    with Client([host.client_url], timeout=60) as client:
        revisions = [client.kv.put("heartbeat", str(number)).header.revision for number in range(20)]
        client.kv.compact(revisions[-1], physical=True)


def lost_with(host: Host) -> dict:
    response = balsadm("recover", "member", host.name, "--peer-url", host.peer_url, "--dry-run", "-w", "json")
    assert response.code == 0, response.error
    return response.json["result"]["lost_writes"]


def test_a_member_that_has_voted_for_its_removal_loses_nothing(pair):
    survivor = pair.leader()
    (former,) = (host for host in pair.hosts if host is not survivor)
    with Client([survivor.client_url], timeout=60) as client, former.ended():
        client.cluster.remove(next(each.ID for each in client.cluster.members().members if each.name == former.name))
    former.stop()
    overwrite_and_compact(survivor)

    assert read_copy(former.name, str(former.data_dir)).has_own_removal
    assert lost_with(former)["state"] == "none"


def test_a_member_that_was_removed_by_force_may_lose_writes(pair, monkeypatch):
    def fail(*_):
        raise OSError("No space left on device")

    survivor, former = pair.hosts
    former.stop()
    for flags in (["--force-new-cluster"], []):
        survivor.stop()
        survivor.flags = flags
        survivor.write_script(pair.initial)
        survivor.start()
        pair.wait(survivor)
    overwrite_and_compact(survivor)

    compared = lost_with(former)
    monkeypatch.setattr(displaced_keys, "read_member_keys", fail)
    monkeypatch.setattr(displaced_keys, "read_applied_keys", fail)
    unread = lost_with(former)

    assert compared["state"] == "unknown"
    assert "heartbeat" in compared["keys"][0]["conflicts"]["names"]
    assert (unread["state"], unread["unexamined"], unread["keys"]) == ("unknown", [former.name], [])
