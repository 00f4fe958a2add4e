"""Streams with slow or disconnecting clients, progress requests, delayed lease renewals, and chunked snapshots."""

from __future__ import annotations

import asyncio
import hashlib
from pathlib import Path
from typing import Any

import pytest

from balsad.errors import NoLeaderError
from balsad.server.api.v3 import lease as lease_api
from balsad.server.api.v3 import maintenance as maintenance_api
from balsad.server.api.v3 import watch as watch_api
from balsad.server.api.v3.interceptor import Interceptor
from balsad.server.api.v3.require_leader import FORGET_AT, LeaderRequiredStreams
from balsad.server.auth.passwords import encode_hash, hash_password, new_salt
from balsad.server.config.build_info import is_compiled
from balsad.server.proto import rpc_pb2 as rpc
from tests.kit.clusters.server_kit import Clock, Running, in_loop, new_call, running
from tests.kit.waiting import async_wait_until


class WatchClient:
    """One watch stream."""

    def __init__(self, harness: Running, **metadata: bytes) -> None:
        self.call = new_call(**metadata)
        service = harness.member.service
        self.api = watch_api.WatchApi(service, Interceptor(service))
        self.stream = self.api.watch(self.call.given)

    def create(self, key: bytes = b"k", **fields: Any) -> None:
        request = rpc.WatchCreateRequest(key=key, **fields)
        self.stream.on_message(rpc.WatchRequest(create_request=request).SerializeToString())

    def ask_progress(self) -> None:
        request = rpc.WatchRequest(progress_request=rpc.WatchProgressRequest())
        self.stream.on_message(request.SerializeToString())

    @property
    def answers(self) -> list[rpc.WatchResponse]:
        return [rpc.WatchResponse.FromString(message) for message in self.call.messages]

    @property
    def events(self) -> list[tuple[bytes, int]]:
        return [(event.kv.key, event.kv.mod_revision) for response in self.answers for event in response.events]


def token_of_entry(harness: Running, index: int) -> bytes:
    """Root's token, with authentication turned on; from that entry of the log on it is known whose it is."""
    auth = harness.member.auth
    auth.add_user("root", hashed_password=encode_hash(hash_password(b"pw", new_salt(bytes(16), 4))))
    auth.grant_role("root", "root")
    auth.enable()
    return auth.authenticate("root", prefix="p" * 16, index=index, now=harness.clock.now, unix_now=0.0).encode()


def put(harness: Running, key: bytes, value: bytes = b"v") -> None:
    write = harness.member.store.write()
    write.put(key, value, 0)
    write.end()
    harness.member.late_watchers.poll()


# Without a leader


def test_streams_that_require_a_leader_end_when_there_is_none_for_three_election_timeouts(tmp_path: Path) -> None:
    """etcd monitorLeader."""

    async def scenario() -> None:
        async with running(tmp_path) as harness:
            led = LeaderRequiredStreams(harness.member.driver, harness.member.config.election_timeout_s)
            client, renewals = WatchClient(harness), new_call()
            client.create()
            led.add(client.call.given, client.stream)
            led.add(
                renewals.given,
                lease_api.LeaseApi(harness.member.service, client.api._interceptor).keep_alive(renewals.given),
            )
            driver = harness.member.driver

            # No turn of the loop comes between: each look is as that of the timer, an election timeout later.
            driver.leader = 0
            led.poll()
            led.poll()
            driver.leader = harness.member.service.member_id
            led.poll()
            driver.leader = 0
            led.poll()
            led.poll()
            assert (client.call.status, renewals.status) == (None, None)
            led.poll()
            assert (client.call.status, renewals.status) == ((14, "etcdserver: no leader"),) * 2
            assert harness.member.store.watchers.watcher_count == 0
            assert len(led) == 0
            driver.leader = harness.member.service.member_id

    in_loop(scenario())


def test_streams_that_require_a_leader_may_begin_during_an_election(tmp_path: Path) -> None:
    """Those that a lost leader served come back at once, to any member."""

    async def scenario() -> None:
        async with running(tmp_path) as harness:
            driver = harness.member.driver
            driver.leader, driver.leader_lost_at = 0, harness.clock.now
            metadata = new_call(hasleader=b"true").given.headers
            interceptor = Interceptor(harness.member.service)

            harness.clock.now += 0.09  # the election timeout is 0.1
            interceptor.admit(metadata, kind="stream")
            with pytest.raises(NoLeaderError):
                interceptor.admit(metadata)
            harness.clock.now += 0.02
            with pytest.raises(NoLeaderError):
                interceptor.admit(metadata, kind="stream")
            driver.leader = harness.member.service.member_id

    in_loop(scenario())


def test_only_streams_that_require_a_leader_end_without_one(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with running(tmp_path) as harness:
            strict, easy = WatchClient(harness, hasleader=b"true"), WatchClient(harness)
            for client in (strict, easy):
                client.create()
            renewals = new_call(hasleader=b"true")
            lease_api.LeaseApi(harness.member.service, Interceptor(harness.member.service)).keep_alive(renewals.given)
            harness.member.driver.leader = 0
            await async_wait_until(lambda: not (strict.call.status is None or renewals.status is None), interval_s=0.01)
            assert (strict.call.status, renewals.status) == ((14, "etcdserver: no leader"),) * 2
            assert easy.call.status is None
            assert harness.member.store.watchers.watcher_count == 1
            harness.member.driver.leader = harness.member.service.member_id

    in_loop(scenario())


def test_finished_require_leader_streams_are_forgotten(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with running(tmp_path) as harness:
            led = LeaderRequiredStreams(harness.member.driver, harness.member.config.election_timeout_s)
            handler = WatchClient(harness).stream
            kept, over = new_call(), new_call()
            led.add(kept.given, handler)
            over.closed = True
            for _ in range(10 * FORGET_AT):
                led.add(over.given, handler)
                assert len(led) <= FORGET_AT
            led.poll()
            assert len(led) == 1
            kept.closed = True
            led.poll()
            assert len(led) == 0

    in_loop(scenario())


# Watching


def test_a_malformed_queued_request_leaks_no_watcher(tmp_path: Path) -> None:
    """Watchers created after the call had failed would never be closed."""

    async def scenario() -> None:
        async with running(tmp_path) as harness:
            applied = harness.member.applier.applied_index
            client = WatchClient(harness, token=token_of_entry(harness, applied + 1))
            client.stream.on_message(b"\xff")
            client.create()
            assert client.call.status is None
            request = rpc.LeaseGrantRequest(ID=7, TTL=60)
            harness.member.proposals.propose("lease_grant", request, lambda result: None)
            await harness.until(lambda: harness.member.applier.applied_index > applied)
            await harness.answer(client.call)
            assert client.call.status is not None and client.call.status[0] != 0
            watchers = harness.member.store.watchers
            assert (watchers.watcher_count, watchers.stream_count) == (0, 0)

    in_loop(scenario())


def test_a_slow_reader_misses_nothing(tmp_path: Path) -> None:
    """While it does not read, nothing more is queued for it; later it gets every event, in order, once."""

    async def scenario() -> None:
        async with running(tmp_path) as harness:
            slow, quick = WatchClient(harness), WatchClient(harness)
            slow.create(range_end=b"l")
            quick.create(range_end=b"l")
            put(harness, b"k0")
            slow.call.pending_bytes = watch_api.QUEUED_BYTES_MAX + 1
            for number in range(1, 50):
                put(harness, b"k%d" % number)
            assert len(quick.events) == 50
            assert len(slow.events) == 1
            for _ in range(30):
                await asyncio.sleep(0.001)
            assert len(slow.events) == 1

            slow.call.pending_bytes = 0
            assert slow.call.on_writable is not None
            slow.call.on_writable()
            await harness.until(lambda: len(slow.events) == 50)
            assert slow.events == quick.events
            put(harness, b"k50")
            await harness.until(lambda: len(slow.events) == 51)
            assert slow.events == quick.events

    in_loop(scenario())


@pytest.mark.skipif(is_compiled(), reason="compiled modules do not look a constant up")
def test_watched_keys_have_a_bound_on_their_bytes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Each may be as long as a request, and there may be any number of watchers."""
    monkeypatch.setattr(watch_api, "WATCHED_BYTES_MAX", 10_000)

    async def scenario() -> None:
        async with running(tmp_path) as harness:
            client = WatchClient(harness)
            for number in range(5):
                client.create(b"%d" % number + bytes(2_000), range_end=b"x" * 900)
            assert [response.canceled for response in client.answers] == [False] * 3 + [True] * 2
            assert client.answers[-1].cancel_reason == watch_api.TOO_LONG
            cancel = rpc.WatchCancelRequest(watch_id=client.answers[0].watch_id)
            client.stream.on_message(rpc.WatchRequest(cancel_request=cancel).SerializeToString())
            client.create(b"again" + bytes(2_000))
            assert not client.answers[-1].canceled
            client.stream.on_cancel()
            assert client.api.watched_bytes == 0

    in_loop(scenario())


def test_large_responses_are_fragmented_on_request(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with running(tmp_path, max_request_bytes=10_000) as harness:
            whole, pieces = WatchClient(harness), WatchClient(harness)
            whole.create(range_end=b"l")
            pieces.create(range_end=b"l", fragment=True)
            write = harness.member.store.write()
            for number in range(10):
                write.put(b"k%d" % number, bytes(3_000), 0)
            write.end()
            assert len(whole.answers) == 2
            parts = pieces.answers[1:]
            assert [part.fragment for part in parts] == [True] * (len(parts) - 1) + [False]
            assert len(parts) == 4
            assert all(len(part.SerializeToString()) <= 10_000 for part in parts)
            assert pieces.events == whole.events
            # One event larger than the limit goes whole.
            put(harness, b"k", bytes(20_000))
            assert not pieces.answers[-1].fragment

    in_loop(scenario())


def test_previous_values(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with running(tmp_path) as harness:
            put(harness, b"k", b"1")
            client = WatchClient(harness)
            client.create(prev_kv=True)
            put(harness, b"k", b"2")
            write = harness.member.store.write()
            write.delete_range(b"k")
            write.end()
            previous = [event.prev_kv.value for response in client.answers for event in response.events]
            assert previous == [b"1", b"2"]

    in_loop(scenario())


def test_progress_is_notified_periodically_unless_there_were_events(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with running(tmp_path, watch_progress_notify_interval_s=0.02) as harness:
            client, plain = WatchClient(harness), WatchClient(harness)
            client.create(progress_notify=True)
            plain.create()
            await harness.until(lambda: len(client.answers) > 1)
            notification = client.answers[-1]
            assert (list(notification.events), notification.watch_id, notification.header.revision) == ([], 0, 1)
            await asyncio.sleep(0.05)
            assert len(plain.answers) == 1
            client.stream.on_cancel()
            count = len(client.call.messages)
            await asyncio.sleep(0.05)
            assert len(client.call.messages) == count

    in_loop(scenario())


def test_requested_progress_waits_until_all_watchers_are_synced(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with running(tmp_path) as harness:
            for _ in range(10):
                put(harness, b"k")
            client = WatchClient(harness)
            client.ask_progress()
            assert client.answers == []  # who watches nothing has no progress
            client.create(start_revision=2)
            client.ask_progress()
            await harness.until(lambda: client.answers[-1].watch_id == -1 and len(client.answers) > 2)
            assert len(client.events) == 10

            # One that cannot take its events is behind, and no progress is told over its head.
            client.call.pending_bytes = watch_api.QUEUED_BYTES_MAX + 1
            put(harness, b"k")
            count = len(client.answers)
            client.ask_progress()
            await asyncio.sleep(0.02)
            assert len(client.answers) == count
            client.call.pending_bytes = 0
            assert client.call.on_writable is not None
            client.call.on_writable()
            await harness.until(lambda: len(client.answers) == count + 2)
            assert client.answers[-1].header.revision == 12
            assert len(client.events) == 11
            client.stream.on_cancel()

    in_loop(scenario())


def test_a_watch_of_a_compacted_revision_is_cancelled(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with running(tmp_path) as harness:
            for _ in range(10):
                put(harness, b"k")
            harness.member.store.compact(8)
            client = WatchClient(harness)
            client.create(start_revision=3)
            client.create(start_revision=9)
            await harness.until(lambda: client.events)
            gone = [response for response in client.answers if response.canceled]
            assert [(response.watch_id, response.compact_revision) for response in gone] == [(0, 8)]
            assert client.events == [(b"k", 9), (b"k", 10), (b"k", 11)]

    in_loop(scenario())


def test_a_disconnected_client_is_cleaned_up(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with running(tmp_path) as harness:
            watchers = harness.member.store.watchers
            clients = [WatchClient(harness) for _ in range(5)]
            for client in clients:
                client.create()
                client.create(start_revision=1)
            assert (watchers.stream_count, watchers.watcher_count) == (5, 10)
            for client in clients:
                client.stream.on_cancel()
            assert (watchers.stream_count, watchers.watcher_count) == (0, 0)
            put(harness, b"k")
            await asyncio.sleep(0.01)
            assert all(len(client.events) == 0 for client in clients)

    in_loop(scenario())


# Renewals


class Renewals:
    def __init__(self, harness: Running) -> None:
        self.call = new_call()
        service = harness.member.service
        self.stream = lease_api.LeaseApi(service, Interceptor(service)).keep_alive(self.call.given)

    def renew(self, lease_id: int) -> None:
        self.stream.on_message(rpc.LeaseKeepAliveRequest(ID=lease_id).SerializeToString())

    @property
    def answers(self) -> list[tuple[int, int]]:
        responses = [rpc.LeaseKeepAliveResponse.FromString(message) for message in self.call.messages]
        return [(response.ID, response.TTL) for response in responses]


def test_a_late_renewal_waits_until_its_lease_is_revoked(tmp_path: Path) -> None:
    """Over but not yet revoked: neither answer would be true. Those behind it wait with it."""

    async def scenario() -> None:
        clock = Clock()
        async with running(tmp_path, clock=clock) as harness:
            lessor = harness.member.lessor
            lessor.grant(1, 10, clock.now)
            lessor.grant(2, 100, clock.now)
            client = Renewals(harness)
            client.renew(1)
            assert client.answers == [(1, 10)]
            clock.now += 11
            client.renew(1)
            client.renew(2)
            client.stream.on_half_close()
            assert client.answers == [(1, 10)]
            assert client.call.status is None

            # The member itself revokes it, through the log.
            await harness.until(lambda: len(client.answers) == 3)
            assert client.answers[1:] == [(1, 0), (2, 100)]
            assert client.call.status == (0, "")

    in_loop(scenario())


def test_a_renewal_gets_the_same_response_in_any_encoding(tmp_path: Path) -> None:
    """Those that protobuf itself writes go a shorter way."""

    async def scenario() -> None:
        clock = Clock()
        async with running(tmp_path, clock=clock) as harness:
            ids = (1, 127, 128, 300, 2**40 + 7, 2**63 - 1, -1)
            for lease_id in ids:
                harness.member.lessor.grant(lease_id, 10, clock.now)
            client = Renewals(harness)
            header = rpc.LeaseKeepAliveResponse.FromString(harness.member.header.at(1)).header
            expected = []
            for lease_id in (*ids, 404, 0):
                client.renew(lease_id)
                response = rpc.LeaseKeepAliveResponse(header=header, ID=lease_id, TTL=10 if lease_id in ids else 0)
                expected.append(response.SerializeToString())
            assert client.call.messages == expected
            # A longer varint than need be, a field that nobody knows, the id twice.
            for raw in (b"\x08\x81\x00", b"\x10\x05\x08\x01", b"\x08\x7f\x08\x01"):
                client.stream.on_message(raw)
                assert client.answers[-1] == (1, 10)
            clock.now += 9
            client.renew(1)
            assert harness.member.lessor.remaining(1, clock.now) == 10
            assert harness.member.lessor.remaining(127, clock.now) == 1

    in_loop(scenario())


def test_a_renewal_waits_no_longer_than_a_request(tmp_path: Path) -> None:
    async def scenario() -> None:
        clock = Clock()
        async with running(tmp_path, clock=clock) as harness:
            harness.member.lessor.grant(1, 10, clock.now)
            harness.member.lease_expiry.check = lambda now: None  # type: ignore[method-assign]
            client = Renewals(harness)
            clock.now += 11
            client.renew(1)
            await asyncio.sleep(0.06)
            assert client.call.status is None
            clock.now += 100
            await harness.answer(client.call)
            assert client.call.status == (14, "etcdserver: request timed out")

    in_loop(scenario())


# Backups


class Backup:
    def __init__(self, harness: Running) -> None:
        self.call = new_call()
        service = harness.member.service
        self.stream = maintenance_api.MaintenanceApi(service, Interceptor(service)).snapshot(self.call.given)
        self.stream.on_message(b"")

    @property
    def parts(self) -> list[rpc.SnapshotResponse]:
        return [rpc.SnapshotResponse.FromString(message) for message in self.call.messages]


def fill(harness: Running) -> None:
    for number in range(60):
        put(harness, b"k%d" % number, bytes(40_000))


def test_a_snapshot_is_consistent_and_its_hash_matches(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with running(tmp_path) as harness:
            fill(harness)
            client = Backup(harness)
            await harness.until(lambda: client.parts)
            put(harness, b"later")  # not in it
            await harness.answer(client.call)
            parts = client.parts
            blob = b"".join(part.blob for part in parts)
            content, digest = blob[:-32], blob[-32:]
            assert hashlib.sha256(content).digest() == digest
            assert b"later" not in content
            assert len(content) % 4096 == 0
            left = [part.remaining_bytes for part in parts[:-1]]
            assert left == [len(content) - sum(len(part.blob) for part in parts[: at + 1]) for at in range(len(left))]
            assert left[-1] == parts[-1].remaining_bytes == 0
            assert all(len(part.blob) <= maintenance_api.CHUNK_BYTES for part in parts)
            assert harness.member.booted.backend.open_readers == 0

    in_loop(scenario())


def test_a_snapshot_is_sent_at_the_pace_of_the_client(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with running(tmp_path) as harness:
            fill(harness)
            client = Backup(harness)
            client.call.pending_bytes = maintenance_api.QUEUED_BYTES_MAX + 1
            await harness.until(lambda: harness.member.booted.backend.open_readers == 1)
            await asyncio.sleep(0.01)
            assert client.parts == []
            client.call.pending_bytes = 0
            assert client.call.on_writable is not None
            client.call.on_writable()
            await harness.answer(client.call)
            assert client.call.status == (0, "")

    in_loop(scenario())


def test_an_abandoned_snapshot_releases_the_db(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with running(tmp_path) as harness:
            fill(harness)
            client = Backup(harness)
            client.call.pending_bytes = maintenance_api.QUEUED_BYTES_MAX + 1
            await harness.until(lambda: harness.member.booted.backend.open_readers == 1)
            client.call.closed = True
            client.stream.on_cancel()
            assert harness.member.booted.backend.open_readers == 0
            early = Backup(harness)
            early.call.closed = True
            early.stream.on_cancel()
            await asyncio.sleep(0.02)
            assert harness.member.booted.backend.open_readers == 0

    in_loop(scenario())


def test_a_snapshot_during_a_defragmentation_is_complete(tmp_path: Path) -> None:
    """Readers that started on the old file keep using it."""

    async def scenario() -> None:
        async with running(tmp_path) as harness:
            fill(harness)
            client = Backup(harness)
            client.call.pending_bytes = maintenance_api.QUEUED_BYTES_MAX + 1
            await harness.until(lambda: harness.member.booted.backend.open_readers == 1)
            done: list[bool] = []
            harness.member.service.defrags.start(lambda: done.append(True), lambda text: None)
            await harness.until(lambda: done)
            client.call.pending_bytes = 0
            assert client.call.on_writable is not None
            client.call.on_writable()
            await harness.answer(client.call)
            blob = b"".join(part.blob for part in client.parts)
            assert hashlib.sha256(blob[:-32]).digest() == blob[-32:]

    in_loop(scenario())


# What is said of the member


def test_status_reports_alarms_and_a_missing_leader(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with running(tmp_path) as harness:
            service = harness.member.service
            api = maintenance_api.MaintenanceApi(service, Interceptor(service))

            async def status() -> rpc.StatusResponse:
                call = new_call()
                api.status(call.given, rpc.StatusRequest())
                await harness.answer(call)
                return rpc.StatusResponse.FromString(call.messages[0])

            response = await status()
            assert (response.version, response.leader, list(response.errors)) == ("3.5.37", service.member_id, [])
            assert response.raftIndex == response.raftAppliedIndex == harness.member.applier.applied_index
            assert response.dbSize == harness.member.booted.backend.size
            harness.member.alarms.activate(9, 1)
            harness.member.driver.leader = 0
            response = await status()
            assert list(response.errors) == ["etcdserver: no leader", "memberID:9 alarm:NOSPACE "]
            harness.member.driver.leader = service.member_id

    in_loop(scenario())
