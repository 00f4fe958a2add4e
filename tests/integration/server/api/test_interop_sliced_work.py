"""No call's work in one event-loop iteration grows with the stored data, on the leader or on a follower.

Each call runs with FEW keys and with ten times as many. The calls come from the protobuf services and the route
tables. A new method whose request can select data fails `test_each_method_that_selects_data_has_requests` until it has
requests here. Exceptions are in ONE_PIECE, and in docs/reference/limits.md.
"""

import contextlib
import http.client
import tempfile
from collections import Counter
from functools import partial
from types import SimpleNamespace
from unittest.mock import MagicMock

import grpc
import pytest
from google.protobuf import json_format, message_factory

from balsad.server.api.gateway.routes import ROUTES
from balsad.server.api.v2 import v2_mounts
from balsad.server.proto import health_pb2, rpc_pb2, v3election_pb2, v3lock_pb2
from tests.kit.clusters.clusters import cluster
from tests.kit.processes.variants import soak
from tests.kit.programs.metered_server import metered, metering

pytestmark = [pytest.mark.slow, pytest.mark.long]

FEW = 200
NOISE_LINES = 15_000
"""Timers, Raft messages and slices of other work may fall into the same iteration."""
WATCHED_NOISE_LINES = 60_000
"""So may a pass for unsynced watchers. Encoding all events at once takes several times as many lines."""
TIMEOUT_S = 300
EXPIRY_TTL_S = 15
"""Long enough to attach the keys on a loaded machine."""
LEASE, OTHER_LEASE = 1, 2
METHODS = {
    f"/{service.full_name}/{method.name}": method
    for module in (health_pb2, rpc_pb2, v3lock_pb2, v3election_pb2)
    for service in module.DESCRIPTOR.services_by_name.values()
    for method in service.methods
}
PATHS = {method.name: path for path, method in METHODS.items()}
ALL = {"key": b"k/", "range_end": b"k0"}
PUT = {"request_put": {"key": b"other"}}
DELETE = {"request_delete_range": {**ALL, "prev_kv": True}}
SORTED = {**ALL, "sort_target": "VALUE", "sort_order": "DESCEND"}
COMPARES = [{**ALL, "target": "VALUE", "result": "NOT_EQUAL", "value": b"x"}, {**ALL, "result": "GREATER"}]
DELETING = {
    "DeleteRange": [{**ALL, "prev_kv": True}],
    "Txn": [{"success": [DELETE]}, {"success": [PUT, {"request_txn": {"success": [DELETE]}}]}],
    "LeaseRevoke": [{"ID": LEASE}],
}
SELECTING_FIELDS = {"key", "range_end", "revision", "lease", "keys"}
ONE_PIECE = {"GET /v2/keys/?recursive=true", "GET /v2/keys?recursive=true", "DELETE /v2/keys/k?recursive=true"}


def other_requests(deleted_at):
    """Requests that leave the keys in place. All keys were deleted once, at this revision."""
    old = {**ALL, "revision": deleted_at - 1}
    return {
        "Range": [ALL, SORTED, {**old, "limit": 1}, {**old, "count_only": True}],
        "RangeStream": [ALL, old],
        "Put": [{"key": b"k/00000", "lease": LEASE, "prev_kv": True}],
        "Txn": [
            {"compare": COMPARES, "success": [{"request_range": ALL}]},
            {"compare": COMPARES, "success": [PUT, {"request_range": SORTED}, {"request_range": {**old, "limit": 1}}]},
        ],
        "Watch": [{"create_request": {**ALL, "prev_kv": True, "fragment": True, "start_revision": deleted_at}}],
        "Compact": [{"revision": deleted_at + 1, "physical": True}],
        "HashKV": [{}],
        "LeaseKeepAlive": [{"ID": LEASE}],
        "LeaseTimeToLive": [{"ID": LEASE, "keys": True}],
        "Lock": [{"name": b"lock", "lease": OTHER_LEASE}],
        "Unlock": [{"key": b"lock/2"}],
        "Campaign": [{"name": b"election", "lease": OTHER_LEASE}],
        "Leader": [{"name": b"k"}],
        "Observe": [{"name": b"k"}],
    }


def key_of(number):
    return b"k/%05d" % number


WATCHERS = {
    "no watcher": [],
    "one watcher": [{**ALL, "prev_kv": True}],
    "2,000 watchers": [
        *[{**ALL, "prev_kv": True}] * 10,
        *({"key": key_of(number), "range_end": b"k0"} for number in range(10)),
        *({"key": key_of(number % 100), "prev_kv": True} for number in range(1980)),
    ],
}


def request_of(path, fields):
    return message_factory.GetMessageClass(METHODS[path].input_type)(**fields)


def open_call(channel, path, requests):
    parse = message_factory.GetMessageClass(METHODS[path].output_type).FromString
    messages = [request_of(path, fields).SerializeToString() for fields in requests]
    return channel.stream_stream(path, response_deserializer=parse)(iter(messages), timeout=TIMEOUT_S)


def responses_wanted(path):
    """For a stream that never ends; None for any other call."""
    return 2 if path == PATHS["Watch"] else 1 if METHODS[path].name in ("Watch", "Observe", "LeaseKeepAlive") else None


class World(SimpleNamespace):
    """A leader and a follower, with a channel to each."""

    def grpc(self, path, fields, member=0):
        stream = open_call(self.channels[member], path, [fields])
        try:
            wanted = responses_wanted(path)
            return ([next(stream) for _ in range(wanted)] if wanted else list(stream))[-1]
        except grpc.RpcError:
            if fields:  # Only an empty request may be invalid.
                raise
            return None
        finally:
            stream.cancel()

    def call(self, name, **fields):
        return self.grpc(PATHS[name], fields)

    def http(self, verb, target, body=None, lines=None):
        with contextlib.closing(http.client.HTTPConnection(self.address, timeout=TIMEOUT_S)) as connection:
            connection.request(verb, target, body)
            with connection.getresponse() as response:
                _ = [response.readline() for _ in range(lines)] if lines else response.read()
                return response.status

    def gateway(self, path, fields):
        target = next(target for target, route in ROUTES.items() if route.method == path)
        body = json_format.MessageToJson(request_of(path, fields), indent=None)
        assert self.http("POST", target, body, responses_wanted(path)) == 200 or not fields

    def counts(self):
        """The number of keys on each member, once it has applied everything."""
        return {self.grpc(PATHS["Range"], {**ALL, "count_only": True}, member).count for member in (0, 1)}

    def fill(self, count, lease=LEASE):
        if self.call("LeaseTimeToLive", ID=lease).TTL < 0:
            self.call("LeaseGrant", ID=lease, TTL=9000)
        for start in range(0, count, 100):
            puts = [{"key": key_of(at), "value": b"%d" % (at % 7), "lease": lease} for at in range(start, start + 100)]
            self.call("Txn", success=[{"request_put": put} for put in puts])
        assert self.counts() == {count}

    def reset(self):
        self.call("DeleteRange", **ALL)
        self.call("Compact", revision=self.call("Put", key=b"other").header.revision, physical=True)

    @contextlib.contextmanager
    def metered(self, results, name):
        """Record the longest iteration of either member during the block."""
        reports = []
        with metering(self.sockets[0], reports), metering(self.sockets[1], reports):
            yield
            self.counts()
        results[name] = max(reports)


@pytest.fixture(scope="module")
def world(tmp_path_factory):
    flags = (
        "--unsafe-no-fsync",
        "--enable-v2",
        "--etcd-level=3.5",
        "--experimental-compaction-batch-limit=50",
        "--experimental-compaction-sleep-interval=1ms",
    )
    flags += (f"--max-txn-ops={10 * FEW}",)
    with contextlib.ExitStack() as stack:
        short = stack.enter_context(tempfile.TemporaryDirectory())  # a socket's path has at most 107 bytes
        programs = {name: metered(f"{short}/{name}") for name in "ab"}
        members = stack.enter_context(cluster(tmp_path_factory.mktemp("sliced"), programs, *flags))
        addresses = [members.members[name].address for name in sorted("ab", key=members.leader().__ne__)]
        options = [("grpc.enable_http_proxy", 0)]
        channels = [stack.enter_context(grpc.insecure_channel(address, options)) for address in addresses]
        world = World(sockets=[f"{short}/{name}" for name in "ab"], address=addresses[0], channels=channels)
        world.call("LeaseGrant", ID=OTHER_LEASE, TTL=9000)
        yield world


def growing(measure, few_count=FEW, noise_lines=NOISE_LINES):
    """The calls whose longest iteration grows with the data, with both measurements."""
    few, many = measure(few_count), measure(10 * few_count)
    assert all(lines for lines, _ in many.values())
    return {name: (few[name], many[name]) for name in few if many[name][0] > 2 * few[name][0] + noise_lines}


def test_each_method_that_selects_data_has_requests():
    selecting = {method.name for method in METHODS.values() if SELECTING_FIELDS & set(method.input_type.fields_by_name)}

    assert selecting - {"RoleRevokePermission"} <= DELETING.keys() | other_requests(2).keys()


@pytest.mark.parametrize("transport", ["grpc", *soak("gateway")])
def test_no_call_does_more_at_once_with_more_keys(world, transport):
    paths = METHODS if transport == "grpc" else dict.fromkeys(route.method for route in ROUTES.values())

    def measure(count):
        results = {}
        world.reset()
        world.fill(count)
        requests = other_requests(world.call("DeleteRange", **ALL).header.revision)
        world.fill(count)
        for path in sorted(paths, key=PATHS["Compact"].__eq__):
            name = METHODS[path].name
            for number, fields in enumerate(requests.get(name, [{}]) if PATHS[name] == path else [{}]):
                with world.metered(results, f"{path} {number}"):
                    getattr(world, transport)(path, fields)
        for page in ("/metrics", "/health", "/readyz", "/debug/vars"):
            with world.metered(results, page):
                world.http("GET", page)
        return results

    assert growing(measure) == {}


@pytest.mark.parametrize("watchers", WATCHERS)
def test_no_deletion_does_more_at_once_with_more_keys(world, watchers):
    creates = [{"create_request": {**fields, "filters": ["NOPUT"]}} for fields in WATCHERS[watchers]]
    deletions = {
        f"{name} {number}": partial(world.call, name, **fields)
        for name, requests in DELETING.items()
        for number, fields in enumerate(requests[:1] if creates else requests)
    }

    def measure(count):
        results = {}
        world.reset()
        for name, delete in deletions.items():
            world.fill(count)
            with world.metered(results, name):
                revision = delete().header.revision
                for stream in streams:
                    responses = {response.watch_id: response.events for response in (next(stream) for _ in creates)}
                    assert len(responses) == len(creates)
                    got = [(event.prev_kv.key, event.kv.mod_revision) for event in responses[0]]
                    assert got == [(key_of(number), revision) for number in range(count)]
            assert world.counts() == {0}
        return results

    with contextlib.ExitStack() as stack:
        world.reset()
        world.counts()
        # Thousands only on the follower, to save time.
        channels = world.channels[len(creates) > 1 :] if creates else []
        streams = [open_call(channel, PATHS["Watch"], creates) for channel in channels]
        for stream in streams:
            stack.callback(stream.cancel)
            assert all(next(stream).created for _ in creates)
        assert growing(measure, noise_lines=WATCHED_NOISE_LINES if creates else NOISE_LINES) == {}


def test_leases_that_expire_together_are_revoked_in_slices(world):
    def measure(count):
        results = {}
        world.reset()
        stream = open_call(
            world.channels[0], PATHS["Watch"], [{"create_request": {**ALL, "prev_kv": True, "filters": ["NOPUT"]}}]
        )
        assert next(stream).created
        # One lease is large. The others are large only together.
        sizes = [count // 5, *[count // 25] * 20]
        leases = [world.call("LeaseGrant", TTL=EXPIRY_TTL_S).ID for _ in sizes]
        owners = [lease for lease, size in zip(leases, sizes, strict=True) for _ in range(size)]
        puts = [{"request_put": {"key": key_of(at), "lease": lease}} for at, lease in enumerate(owners)]
        world.call("Txn", success=puts)
        world.counts()
        with world.metered(results, "expiry"):
            revisions = Counter()
            while revisions.total() < count:
                revisions.update(event.kv.mod_revision for event in next(stream).events)
        assert sorted(revisions.values()) == sorted(sizes)
        stream.cancel()
        return results

    assert growing(measure, noise_lines=WATCHED_NOISE_LINES) == {}


def test_only_the_documented_v2_requests_run_in_one_piece(world):
    mounts = v2_mounts(MagicMock(cluster_id=1), MagicMock(), MagicMock(), tuple)

    def measure(count):
        results = {}
        for number in range(count):
            world.http("PUT", f"/v2/keys/k/{number}/a/b/c/d/e/f/g/h/i?value=1&ttl=9000")
        for line in [*(f"GET {path}?recursive=true" for path in mounts), "DELETE /v2/keys/k?recursive=true"]:
            with world.metered(results, line):
                status = world.http(*line.split())
            assert status == 200 or "/keys" not in line
        return results

    assert growing(measure, FEW // 4).keys() == ONE_PIECE
