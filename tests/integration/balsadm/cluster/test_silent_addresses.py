"""A server that does not respond is waited for only once, and is noticed when it does."""

import socket
import threading
from contextlib import ExitStack, closing, suppress
from socketserver import BaseRequestHandler, ThreadingTCPServer

import pytest

from balsad.balsadm.cluster import routes, silent_addresses
from balsad.balsadm.cluster.peer_ports import is_quorum_impossible
from balsad.balsadm.cluster.probing import probe_member
from balsad.balsadm.cluster.silent_addresses import NoResponseError, SilentAddresses
from balsad.balsadm.cluster.verdict import Contact
from balsad.client import Client
from balsad.client.loops import SmallLoop
from balsad.client.messages import Member
from tests.kit.waiting import wait_until


@pytest.fixture
def sockets():
    with ExitStack() as stack:
        yield stack


@pytest.fixture
def addresses(monkeypatch):
    monkeypatch.setattr(silent_addresses, "RESPONSE_S", 0.5)
    with closing(SilentAddresses()) as silent:
        yield silent


def is_unanswered(addresses, address):
    try:
        addresses.require_not_silent(*address)
    except NoResponseError:
        return True
    return False


@pytest.mark.long
def test_an_address_is_unreachable_only_while_it_drops_connections(sockets, addresses):
    listener = sockets.enter_context(socket.create_server(("127.0.0.1", 0), backlog=0))
    address = listener.getsockname()
    sockets.enter_context(socket.create_connection(address))  # fills the queue, so that the next one is dropped

    addresses.watch_if_slow(*address, lambda: False)
    wait_until(lambda: addresses.is_unreachable(*address), "the address counts as unreachable")
    listener.listen(16)

    wait_until(lambda: not addresses.is_unreachable(*address), "the address is asked again")


@pytest.mark.parametrize("change", ["responds", "restarts"])
def test_a_server_that_reads_nothing_is_silent_only_until_that_changes(change, sockets, addresses):
    listener = sockets.enter_context(socket.create_server(("127.0.0.1", 0)))
    address = listener.getsockname()
    addresses.watch_if_slow(*address, lambda: False)
    wait_until(lambda: is_unanswered(addresses, address), "the server counts as silent")

    if change == "responds":
        sockets.enter_context(listener.accept()[0]).sendall(b"HTTP/1.0 200 OK\r\n")
    else:
        listener.close()

    wait_until(lambda: not addresses.is_watched(*address), "the server is asked again")


def test_later_probes_of_a_silent_server_open_no_connection(sockets, addresses):
    listener = sockets.enter_context(socket.create_server(("127.0.0.1", 0)))
    url = "http://{}:{}".format(*listener.getsockname())
    sockets.callback(routes.close)
    routes.wait_only_once(expects_lost_hosts=False)
    loop = SmallLoop()
    client = Client([url], loop=routes.routed_loop(loop, [url]))

    def probe():
        return loop.run(probe_member(client, Member(ID=1, clientURLs=[url]), 0, 1.0)).contact

    def count_connections():
        count = 0
        listener.setblocking(False)
        with suppress(BlockingIOError):
            while True:
                sockets.enter_context(listener.accept()[0])
                count += 1
        return count

    assert probe() is Contact.SILENT
    count_connections()

    assert [probe() for _ in range(5)] == [Contact.SILENT] * 5
    assert count_connections() == 0


@pytest.mark.parametrize(
    ("ports", "is_impossible"),
    [
        (["reacts", "closed", "closed"], True),
        (["reacts", "reacts", "closed"], False),
        (["frozen", "closed", "closed"], False),
        (["closed", "closed", "closed"], False),
    ],
)
def test_only_a_minority_that_reacts_shows_that_no_election_can_succeed(ports, is_impossible, sockets):
    def address_of(state):
        if state == "closed":
            bound = sockets.enter_context(socket.socket())
            bound.bind(("127.0.0.1", 0))
            return bound.getsockname()
        server = sockets.enter_context(ThreadingTCPServer(("127.0.0.1", 0), BaseRequestHandler))
        if state == "reacts":
            threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
            sockets.callback(server.shutdown)
        return server.server_address

    voters = [[address_of(state)] for state in ports]

    wait_until(lambda: is_quorum_impossible(voters, expects_lost_hosts=False) is is_impossible)
