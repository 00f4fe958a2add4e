"""Production's load: a few hundred keys, of which few change, and heartbeats that make most of the revisions."""

import base64
import itertools
import re
import time
from contextlib import suppress

from tests.kit.random_operator.histories import EMPTY, State, Value
from tests.kit.random_operator.ledger import DELETED, Write
from tests.kit.random_operator.oracle import LEASE_TTL_S, WRITES, RequestFailed, encode

PREFIX = f"{WRITES}load/"
SHORT_LOG = {"snapshot-count": 30, "max-wals": 1}
"""The settings with which a member soon drops the beginning of its log."""
_NUMBER = re.compile(rb"request (\d+);")
_TXN_KEYS = 50
_COMMIT_S = 0.5
"""After this time, a member's db file has all that it has applied."""


def numbers_in(data):
    """The requests whose values occur in the bytes of a file."""
    return set(map(int, _NUMBER.findall(data)))


class Clients:
    """All methods that take an address raise RequestFailed, except `work`."""

    def __init__(self, oracle, random, heartbeat_bytes=0):
        self.oracle, self.random, self._heartbeat_bytes = oracle, random, heartbeat_bytes
        self.states = {0: EMPTY}
        """The state after each request, by its number."""
        self.acknowledged = set()
        self.revisions = {}
        """Of each acknowledged request, by its number."""
        self._failed = {}
        """The changes of each request that was not acknowledged, by its number."""
        self._names = itertools.count(1)
        self._address, self._state, self._revision = "", EMPTY, 0

    def read(self, address):
        """The state of a member that serves."""
        rows = {}
        for encoded_key, (value, lease) in self.oracle.rows(address, timeout_s=3).items():
            if (key := base64.b64decode(encoded_key).decode()).startswith(PREFIX):
                [number] = numbers_in(base64.b64decode(value))
                rows[key] = Value(number, lease)
        return State(rows, self.expected_state(rows).past)

    def expected_state(self, rows):
        """What a member with the last of these writes must have.

        A failed request may have been applied, even by another history: a stale member forwards it to the leader.
        """
        last = max({value.number for value in rows.values()} & self.acknowledged, default=0)
        state = self.states[last]
        for number, changes in self._failed.items():
            if number > last and any(state.rows.get(key) != rows.get(key) == changes[key] for key in changes):
                state = state.after(number, changes)
        return state

    def state_with(self, numbers):
        """The state of a copy in whose files these requests occur."""
        return self.states[max(numbers & self.acknowledged, default=0)]

    def populate(self, address, kinds=("config", "config", "jobs", "orders", "orders"), heartbeats=0):
        self._address, self._state = address, self.read(address)
        with self.oracle.keeping_connection(address):
            for kind in kinds:
                self._send([self._new_key(kind) for _ in range(_TXN_KEYS)])
            for _ in range(heartbeats):
                self._send([f"{PREFIX}heartbeats/0"])

    def work(self, address, count):
        """Make about `count` changes among heartbeats, and usually compact. The first failure ends that."""
        random = self.random
        heartbeats, compacts, late = random.choice([3, 12, 45]), random.random() < 0.8, random.choice([0, 0, 2])
        print(f"   clients of {address}: {count} changes, {heartbeats} heartbeats, compaction: {compacts}")
        with suppress(RequestFailed), self.oracle.keeping_connection(address):
            self._address, self._state = address, self.read(address)
            self._change_keys(count)
            for _ in range(heartbeats):
                self._beat()
            if compacts:
                self.oracle.call(address, "kv/compaction", revision=self._revision, physical=True)
            time.sleep(_COMMIT_S)  # a file must not end with a deletion, which leaves no number in it
            for _ in range(min(late, count)):
                self._send([self._new_key("orders")])
            self._beat()

    def continue_from(self, address, state):
        """After a merge, the highest number may be the other history's. A heartbeat makes it the cluster's again."""
        self._address, self._state = address, state
        self._beat()

    def _change_keys(self, count):
        """No key is both created and deleted here: the ledger could not see that both changes are lost."""
        rows = self._state.rows
        unleased = [key for key in sorted(rows) if not rows[key].lease and "/heartbeats/" not in key]
        sessions = [key for key in sorted(rows) if rows[key].lease]
        self.random.shuffle(unleased)
        for kind in self.random.choices(["create", "update", "delete", "txn", "session"], [4, 2, 1, 2, 1], k=count):
            if kind == "create" or len(unleased) < 2:
                self._send([self._new_key("orders")])
            elif kind == "update":
                self._send([unleased.pop()])
            elif kind == "delete":
                self._send([], [unleased.pop()])
            elif kind == "txn":
                self._send([self._new_key("jobs"), unleased.pop()], [unleased.pop()])
            elif sessions:
                key = sessions.pop()
                self._request({key: None}, "lease/revoke", {"ID": rows[key].lease})
            else:
                lease = self.oracle.call(self._address, "lease/grant", TTL=LEASE_TTL_S)["ID"]
                self._send([self._new_key("sessions")], lease=int(lease))

    def _new_key(self, kind):
        return f"{PREFIX}{kind}/{next(self._names)}"

    def _beat(self):
        self._send([f"{PREFIX}heartbeats/{len(self.states) % 3}"], size=self._heartbeat_bytes)

    def _send(self, written, deleted=(), lease=0, size=0):
        """One revision: a put, a deletion, or a transaction of several."""
        value = encode(f"request {len(self.states)};".ljust(size))
        puts = [{"key": encode(key), "value": value, "lease": lease} for key in written]
        deletions = [{"key": encode(key)} for key in deleted]
        changes = dict.fromkeys(written, (value, lease)) | dict.fromkeys(deleted)
        if len(changes) > 1:
            operations = [{"request_put": put} for put in puts] + [{"request_delete_range": d} for d in deletions]
            self._request(changes, "kv/txn", {"success": operations})
        elif puts:
            self._request(changes, "kv/put", puts[0])
        else:
            self._request(changes, "kv/deleterange", deletions[0])

    def _request(self, changes, method, body):
        """`changes` has the encoded value and the lease of each key, or None if the request deletes it."""
        number = len(self.states)
        values = self._failed[number] = {key: row and Value(number, row[1]) for key, row in changes.items()}
        self._state = self.states[number] = self._state.after(number, values)
        writes = [Write(encode(key), *(row or DELETED)) for key, row in changes.items()]
        self._revision = self.oracle.record(writes, self._address, method, **body)["revision"]
        self.revisions[number] = int(self._revision)
        self.acknowledged.add(number)
        del self._failed[number]
