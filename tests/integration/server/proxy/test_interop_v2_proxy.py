"""`etcd --proxy on` and `readonly` compared with etcd: v2 requests are forwarded, or fail if no member responds."""

from __future__ import annotations

import contextlib
import json
import socket
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.kit.processes.fork_server import launch
from tests.kit.processes.proxies import at_once
from tests.kit.processes.servers import (
    HeldPort,
    Member,
    Program,
    balsad,
    clean_environment,
    fetch,
    program,
    real,
    start,
)
from tests.kit.waiting import TIMEOUT_S, wait_until

START_S = 120.0
SHOWN = ("Content-Type", "X-Etcd-Index", "Allow", "Content-Length")
FORM = {"Content-Type": "application/x-www-form-urlencoded"}


class V2Proxy:
    def __init__(self, who: Program, data_dir: Path, member: Member, flags: tuple[str, ...]) -> None:
        self.port = HeldPort()
        self.url = f"http://127.0.0.1:{self.port.number}"
        self.log_path = data_dir.with_suffix(".log")
        with self.log_path.open("ab") as log:
            command = [
                *(*who.command, f"--data-dir={data_dir}", f"--listen-client-urls={self.url}"),
                *(f"--advertise-client-urls={self.url}", f"--initial-cluster=default={member.peer_url}", *flags),
            ]
            self.process = launch(command, log, clean_environment())

    def wait(self, endpoints: int = 1) -> None:
        """Return when it knows so many members."""
        wait_until(
            lambda: len(json.loads(fetch(f"{self.url}/v2/config/local/proxy")[1])["endpoints"]) == endpoints,
            self.log_path.read_text,
            ignoring=(OSError, ValueError),
            process=self.process,
        )


@contextlib.contextmanager
def start_v2_proxy(who: Program, data_dir: Path, member: Member, *flags: str) -> Iterator[V2Proxy]:
    proxy = V2Proxy(who, data_dir, member, flags)
    try:
        yield proxy
    finally:
        proxy.process.kill()
        proxy.process.wait()


def asked(url: str, method: str = "GET", body: bytes | None = None) -> tuple[int, bytes, dict[str, str]]:
    status, content, headers = fetch(url, method, body, FORM)
    return status, content, {name: headers[name] for name in SHOWN if name in headers}


@pytest.mark.real
def test_requests_and_responses_are_forwarded(tmp_path: Path) -> None:
    def used(who: str) -> list[object]:
        results: list[object] = []
        data = tmp_path / f"{who}-proxy"
        with start(real(), tmp_path / f"{who}-data", "--enable-v2") as member:
            with start_v2_proxy(program(who), data, member, "--proxy=on", "--proxy-failure-wait=60000") as proxy:
                proxy.wait()
                # Setting the cluster version takes an index of the v2 store.
                wait_until(lambda: member.get("/version")["etcdcluster"] != "not_decided")
                keys = f"{proxy.url}/v2/keys"
                results += [
                    asked(f"{keys}/a", "PUT", b"value=1"),
                    asked(f"{keys}/a"),
                    asked(f"{keys}/a", "HEAD"),
                    asked(f"{keys}/nope"),
                    asked(f"{keys}/a?prevExist=false", "PUT", b"value=2"),
                    asked(f"{keys}/big", "PUT", b"value=" + b"x" * 300_000),
                    asked(f"{keys}/?recursive=true&sorted=true"),
                    asked(f"{proxy.url}/v2/config/local/proxy", "POST"),
                    asked(f"{proxy.url}/health"),
                ]
                events: list[object] = []
                watching = threading.Thread(target=lambda: events.append(fetch(f"{keys}/w?wait=true")[1]))
                watching.start()
                wait_until(lambda: member.get("/v2/stats/store")["watchers"], "the watch is registered")
                fetch(f"{keys}/w", "PUT", b"value=3", FORM)
                watching.join()
                results += events
                member.stop()
                results += [asked(f"{keys}/a"), fetch(f"{keys}/a")[0]]
            # Both proxies must write the same cluster file, so that each can read the other's.
            results.append((data / "proxy/cluster").read_text().replace(str(member.peer_port.number), "PORT"))
        return results

    printed = at_once(used)
    for ours, theirs in zip(printed["balsad"], printed["real"], strict=True):
        assert ours == theirs


@pytest.mark.real
def test_readonly_proxy_and_reuse_of_an_etcd_proxy_data_dir(tmp_path: Path) -> None:
    """A proxy's data dir starts a proxy without any flag; --proxy readonly accepts only GET."""
    with start(real(), tmp_path / "data", "--enable-v2") as member:
        with start_v2_proxy(real(), tmp_path / "proxy", member, "--proxy=on") as proxy:
            proxy.wait()
            fetch(f"{proxy.url}/v2/keys/a", "PUT", b"value=1", FORM)
        with start_v2_proxy(
            balsad(), tmp_path / "proxy", member, "--initial-cluster=default=http://127.0.0.1:1"
        ) as proxy:
            proxy.wait()
            assert json.loads(fetch(f"{proxy.url}/v2/keys/a")[1])["node"]["value"] == "1"
        with start_v2_proxy(balsad(), tmp_path / "readonly", member, "--proxy=readonly") as proxy:
            proxy.wait()
            assert fetch(f"{proxy.url}/v2/keys/a", "PUT", b"value=2", FORM)[:2] == (501, b"")
            assert json.loads(fetch(f"{proxy.url}/v2/keys/a")[1])["node"]["value"] == "1"
            # It speaks HTTP/1 only; who leaves in the middle of a watch is forgotten.
            with socket.create_connection(("127.0.0.1", proxy.port.number), timeout=TIMEOUT_S) as client:
                client.sendall(b"GET /v2/keys/a?wait=true&stream=true HTTP/1.1\r\nHost: a\r\n\r\n")
                assert client.recv(12) == b"HTTP/1.1 200"
            wait_until(lambda: "client closed request prematurely" in proxy.log_path.read_text(), timeout_s=START_S)
