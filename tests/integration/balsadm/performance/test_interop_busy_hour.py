"""A busy, healthy cluster is never short of a resource, in the guard's samples or in `doctor`."""

import subprocess
import sys
import time
from contextlib import ExitStack

import pytest

from balsad.balsadm.performance.shortages import SHORTAGES, find_shortages
from balsad.balsadm.performance.store import open_store, store_path
from balsad.client.sync import Client
from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.clients.gateway_load import encoded, posting, reopening_watches, repeating
from tests.kit.clusters.clusters import cluster
from tests.kit.processes.servers import balsad, newest

pytestmark = [
    pytest.mark.soak(release=False),
    pytest.mark.timeout(4500),
]
DURATION_S = 3600
CHECK_INTERVAL_S = 120
GUARD = (sys.executable, "-c", "from balsad.balsadm.cli import main; main()", "guard")


def test_an_hour_of_a_busy_cluster_raises_no_shortage(tmp_path, monkeypatch):
    monkeypatch.setenv("BALSAD_CONFIG", str(tmp_path / "clusters.toml"))
    monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path / "state"))
    programs = {"m1": newest("3.5"), "m2": newest("3.5"), "m3": balsad()}
    with cluster(tmp_path, programs) as running, ExitStack() as stack:
        members = list(running.members.values())
        urls = [member.client_url for member in members]
        (tmp_path / "clusters.toml").write_text(f'default = "prod"\n[clusters.prod]\nendpoints = {urls}\n')
        for number, member in enumerate(members, 2):
            address, key = f"127.0.0.{number}", encoded(f"/registry/pods/default/{number}")
            stack.enter_context(posting(address, member, "kv/put", 0.15, key=key, value=encoded(3000 * "x")))
            stack.enter_context(posting(address, member, "kv/range", 0.1, key=key))
            stack.enter_context(posting(address, member, "lease/grant", 1, TTL=60))
        stack.enter_context(reopening_watches("127.0.0.9", members[0], 300, 10))
        client = stack.enter_context(Client(urls))
        stack.enter_context(repeating(lambda: client.kv.compact(client.kv.get("a").header.revision), 300))
        guard = stack.enter_context(subprocess.Popen(GUARD, stdout=subprocess.DEVNULL))
        stack.callback(guard.terminate)
        started = time.time()
        while time.time() < started + DURATION_S:
            time.sleep(CHECK_INTERVAL_S)
            findings = balsadm("doctor", *SHORTAGES, "-w", "json").json["findings"]
            with open_store(store_path("prod")) as store:
                samples = store.between(started, time.time())
            findings += [finding for sample in samples for finding in find_shortages(sample)]
            read = sum(all(member.usage for member in sample.members) for sample in samples)
            print(f"{(time.time() - started) / 60:.0f} min: {read} samples with all hosts; {findings}", flush=True)
            assert not findings
            assert read > len(samples) / 2
