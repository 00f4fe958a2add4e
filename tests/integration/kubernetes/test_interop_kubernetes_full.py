"""Custom objects fill the etcd of a real API server. With BALSAD_SOAK=1 there are 200,000 of them."""

import json
import ssl
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPSConnection
from itertools import islice
from pathlib import Path

import pytest

from balsad.client import put_request
from balsad.client.sync import Client
from balsad.errors import NoSpaceError
from tests.kit.balsadm import kubernetes
from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.processes.servers import newest, start
from tests.kit.tiers import sized
from tests.kit.waiting import wait_until

OBJECTS = sized(30_000, full=200_000)
PEAK_MEMORY = (
    "import resource, subprocess, sys; subprocess.run(sys.argv[1:], check=True);"
    "print(resource.getrusage(resource.RUSAGE_CHILDREN).ru_maxrss)"
)


class Informer:
    """Lists once, then watches. Like client-go's, it resumes from its last event; it never lists again."""

    def __init__(self, url):
        self._address = url.removeprefix("https://")
        self.names, self._version = set(), ""

    def _get(self, query):
        connection = HTTPSConnection(self._address, timeout=120, context=ssl._create_unverified_context())
        headers = {"Authorization": f"Bearer {kubernetes.TOKEN}", "Connection": "close"}
        connection.request("GET", f"/apis/example.com/v1/widgets?{query}", headers=headers)
        return connection.getresponse()

    def list(self):
        """From the API server's cache. False while that is being filled."""
        with self._get("resourceVersion=0") as response:
            if response.status != 200:
                return False
            listed = json.load(response)
        self.names = {item["metadata"]["name"] for item in listed["items"]}
        self._version = listed["metadata"]["resourceVersion"]
        return True

    def watch_until_empty(self):
        while self.names:
            with self._get(f"watch=1&resourceVersion={self._version}") as response:
                for event in map(json.loads, islice(response, min(997, len(self.names)))):
                    assert event["type"] == "DELETED", event
                    self.names.remove(event["object"]["metadata"]["name"])
                    self._version = event["object"]["metadata"]["resourceVersion"]


def widget(number):
    metadata = {"name": f"w{number}", "namespace": "default", "uid": f"uid-{number}"}
    value = {"apiVersion": "example.com/v1", "kind": "Widget", "metadata": metadata, "spec": {"text": "x" * 500}}
    return put_request(f"/registry/example.com/widgets/default/w{number}", json.dumps(value))


def fill(client):
    for first in range(0, OBJECTS, 100):
        client.kv.txn(success=[widget(number) for number in range(first, first + 100)], timeout=60)


@pytest.mark.soak
@pytest.mark.real
@pytest.mark.timeout(1800)
def test_the_objects_are_found_and_deleted_and_an_informer_sees_each_deletion(tmp_path, monkeypatch):
    monkeypatch.setenv("BALSAD_CONFIG", str(tmp_path / "clusters.toml"))
    monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path / "state"))
    quota = f"--quota-backend-bytes={1100 * OBJECTS + 2_000_000}"
    with (
        start(newest("3.6"), tmp_path / "data", quota) as member,
        Client([member.client_url]) as client,
        kubernetes.running(tmp_path, member.client_url) as api,
        ThreadPoolExecutor() as pool,
    ):
        cluster, informer = ("--endpoints", member.client_url, "-w", "json"), Informer(api.url)
        fill(client)
        api.kubectl("apply", "-f", str(Path(__file__).with_name("kubernetes_objects.yaml")))
        wait_until(informer.list, "the widgets are listed", timeout_s=600, interval_s=2)
        assert len(informer.names) >= OBJECTS
        with pytest.raises(NoSpaceError):
            for _ in range(10_000):
                client.put("rest-of-the-quota", "x" * 100_000)

        kind = balsadm("du", *cluster).json["result"]["responsible"]["kind"]
        watching = pool.submit(informer.watch_until_empty)
        delete = [Path(sys.executable).with_name("balsadm"), "k8s", "delete", kind, "--all", "-A", "--yes", *cluster]
        peak_kib = int(subprocess.check_output([sys.executable, "-c", PEAK_MEMORY, *delete]).split()[-1])
        freed = balsadm("recover", "space", "--yes", *cluster)

        assert freed.code == 0, freed.error
        watching.result()
        assert informer.list() and not informer.names
        assert peak_kib < 120 * 1024
        api.kubectl("create", "configmap", "accepted")
