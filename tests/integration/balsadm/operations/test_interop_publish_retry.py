"""A member whose snapshot has its own client URLs, and that serves no client, is restarted if the quorum allows it."""

import os
import signal
from types import SimpleNamespace

import pytest

from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.hosts.detection import configured_host
from balsad.balsadm.hosts.rejoining import is_published_in_snapshot
from balsad.balsadm.operations.engine.publish_retry import skip_publish_retry
from tests.kit.hosts.recover_hosts import ANSWER_S, operated
from tests.kit.processes.variants import soak
from tests.kit.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.long]


@pytest.mark.parametrize("kind", ["3.5", *soak("3.6", "3.7")])
def test_a_published_voter_that_is_silent_is_restarted_unless_the_quorum_needs_it(kind, tmp_path, monkeypatch):
    """A frozen process stands in for one that waits, which only a race produces."""
    with operated(tmp_path, kind, monkeypatch, "--snapshot-count=5") as cluster:
        leader = cluster.leader()
        silent, other = (member for member in cluster.hosts if member is not leader)
        stop = f"kill -KILL $(cat {silent.pid_path})"
        settings = {"data-dir": str(silent.data_dir), "stop": stop, "start": f"sh {silent.script} start"}
        host = configured_host(silent.name, [silent.peer_url], settings)
        client = cluster.client(leader)
        api = ClusterClient(client, cluster.loop, SimpleNamespace(timeout_s=ANSWER_S, disconnect=lambda: None))
        listed = api.run(client.cluster.members(timeout=ANSWER_S)).members
        (member_id,) = (member.ID for member in listed if member.name == silent.name)

        def has_published_snapshot():
            cluster.put("key", "value", leader)
            return is_published_in_snapshot(host, member_id)

        def is_restarted():
            pid = silent.pid_path.read_text()
            os.kill(int(pid), signal.SIGSTOP)
            skip_publish_retry(api, host, member_id)
            return silent.pid_path.read_text() != pid

        wait_until(has_published_snapshot)
        assert is_published_in_snapshot(host, member_id + 1) is False
        being_adopted = silent.data_dir / "member/snap/00000000000fffff.snap.db"
        being_adopted.touch()
        assert is_published_in_snapshot(host, member_id) is None
        being_adopted.unlink()

        wait_until(is_restarted)
        cluster.wait()
        other.kill()
        assert not is_restarted()
        api.run(client.close())
