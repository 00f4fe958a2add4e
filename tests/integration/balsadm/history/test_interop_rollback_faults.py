"""A rollback of many keys on real etcd, during which the leader dies or the operator presses Ctrl+C."""

import json
import shlex
import signal
import subprocess

import pytest

from balsad.client import put_request
from balsad.client.sync import Client
from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.balsadm.demo import BIN
from tests.kit.hosts.recover_hosts import operated
from tests.kit.waiting import TIMEOUT_S, wait_until

pytestmark = [pytest.mark.real, pytest.mark.slow, pytest.mark.soak]
KEY_COUNT = 10_000


@pytest.mark.parametrize("fault", ["leader dies", "interrupt"])
def test_the_count_is_exact_and_the_undo_works(tmp_path, monkeypatch, fault):
    with operated(tmp_path, "3.5", monkeypatch) as cluster:
        leader = cluster.leader()
        with Client([host.client_url for host in cluster.hosts if host is not leader]) as client:

            def revision():
                return client.kv.get("/app/").header.revision

            def old_count():
                return sum(kv.value == b"old" for kv in client.kv.get("/app/", prefix=True).kvs)

            for value in ("old", "new"):
                old_revision = revision()
                for start in range(0, KEY_COUNT, 100):
                    client.kv.txn([], [put_request(f"/app/{start + number}", value) for number in range(100)])
            before = revision()
            line = f"rollback /app/ --to {old_revision} --max-txn-ops 16 --yes -w json"
            with subprocess.Popen([BIN / "balsadm", *line.split()], stdout=subprocess.PIPE) as run:
                wait_until(lambda: revision() > before + 5, "the rollback writes", interval_s=0, process=run)
                if fault == "interrupt":
                    run.send_signal(signal.SIGINT)
                else:
                    leader.kill()
                output = json.loads(run.communicate(timeout=TIMEOUT_S)[0])

            result = output["result"]
            assert (output["code"], result["written"]) == (4 if fault == "interrupt" else 0, old_count())
            assert (result["written"] < KEY_COUNT) == (fault == "interrupt")
            assert (balsadm(*shlex.split(result["undo"])[1:], "--yes").code, old_count()) == (0, 0)
