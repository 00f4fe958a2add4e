"""More clients than descriptors: the member keeps its files, peers can connect, and a disconnect frees a slot."""

from __future__ import annotations

import errno
import os
import socket
from pathlib import Path

import pytest

from tests.integration.server.config.test_interop_bad_input import last_words, try_to_start
from tests.kit.clients.v3 import connect
from tests.kit.processes.running_server import wait_for
from tests.kit.processes.servers import HeldPort, Program, balsad, fetch, program, real, start
from tests.kit.waiting import TIMEOUT_S

pytestmark = [pytest.mark.real]


def limited(who: Program, descriptors: int) -> Program:
    return Program(who.name, ("/bin/sh", "-c", f'ulimit -n {descriptors}; exec "$@"', "sh", *who.command))


def crowd(port: HeldPort, count: int) -> list[socket.socket]:
    """Open up to `count` idle connections, as many as the kernel accepts."""
    sockets = []
    for _ in range(count):
        sock = socket.socket()
        sock.settimeout(0.5)
        sockets.append(sock)
        try:
            sock.connect(("127.0.0.1", port.number))
        except TimeoutError:
            break
    return sockets


@pytest.mark.long
@pytest.mark.parametrize("name", ["balsad", "real"])
def test_excess_clients_do_not_exhaust_file_descriptors(tmp_path: Path, name: str) -> None:
    """Of 200 descriptors 150 are not for clients: segments and snapshots are written meanwhile."""
    who = limited(program(name), 200)
    with start(who, tmp_path / "data", "--snapshot-count=50") as member, connect(member.address) as client:
        client.put(b"first", b"1")
        held = crowd(member.client_port, 300)
        descriptors = Path(f"/proc/{member.process.pid}/fd")
        wait_for(lambda: len(os.listdir(descriptors)) > 60)
        # Who was there before is served, and what it does needs files.
        for number in range(200):
            client.put(b"k%d" % number, bytes(1000))
        client.defragment()
        client.snapshot()
        assert len(os.listdir(descriptors)) < 120
        # Other members use the peer port.
        assert fetch(member.peer_url + "/members")[0] == 200
        with connect(member.address) as late:
            future = late.channel.unary_unary("/etcdserverpb.KV/Range").future(b"\x0a\x05first", timeout=TIMEOUT_S)
            assert not future.done()
            for sock in held:
                sock.close()
            assert b"first" in future.result()
        assert os.strerror(errno.EMFILE).lower() not in member.logs().lower()


def test_excess_peer_connections_do_not_starve_files_or_clients(tmp_path: Path) -> None:
    """Where etcd has no bound."""
    with start(limited(balsad(), 200), tmp_path / "data", "--snapshot-count=50") as member:
        held = crowd(member.peer_port, 300)
        descriptors = Path(f"/proc/{member.process.pid}/fd")
        wait_for(lambda: len(os.listdir(descriptors)) > 60)
        with connect(member.address) as client:
            for number in range(200):
                client.put(b"k%d" % number, bytes(1000))
            client.defragment()
        assert len(os.listdir(descriptors)) < 120
        for sock in held:
            sock.close()
        wait_for(lambda: fetch(member.peer_url + "/members")[0] == 200)


def test_too_few_file_descriptors_at_startup(tmp_path: Path) -> None:
    """The message matches etcd's, which logs the limits as separate fields."""
    messages = []
    for who in (balsad(), real()):
        code, lines = try_to_start(limited(who, 140), tmp_path / who.name.replace(" ", "-"))
        assert code == 1
        assert not (tmp_path / who.name.replace(" ", "-")).exists()
        fatal = next(line for line in lines if line["level"] == "fatal")
        messages.append(
            f"{fatal['msg']}: limit {fatal.get('limit')}, recommended-limit {fatal.get('recommended-limit')}"
        )
        if who.name == "balsad":
            messages[-1] = last_words(lines)
    assert messages[0] == messages[1]
