"""One run: batches of concurrent requests, with alarms, restarts and changes of the leader between them.

After each batch all members must have the same revision, hashes, keys, leases, users, roles, alarms and watch events,
and give the same responses to random reads and to refused writes. The events must have every acknowledged put and no
refused one. The seed determines the requests; their order in the log is left to the members.
"""

from __future__ import annotations

from collections import Counter, deque
from functools import partial
from typing import Any

from balsad.server.proto import rpc_pb2 as rpc
from tests.kit.differential.generator import ANCHOR, KEYS, LEASES, PASSWORD, ROLES, USERS, Generator, Request
from tests.kit.differential.members import UNKNOWN, Members

CONCURRENT = 64
STABLY_SORTED_MAX = 12
NOSPACE, CORRUPT = rpc.NOSPACE, rpc.CORRUPT
ALARMS = ((NOSPACE, 1), (NOSPACE, 2), (CORRUPT, 1), (CORRUPT, 2))
"""By kind and member ID. No member has these IDs, so the alarms of corruption checks are told apart."""
EVERYTHING = {"key": b"\0", "range_end": b"\0"}


class Run:
    def __init__(self, members: Members, line: str, seed: int, batch_size: int) -> None:
        self.members = members
        self.generator = Generator(seed, line)
        self.known = self.generator.known
        self.batch_size = batch_size
        self.counts: Counter[str] = Counter()
        self.alarms: set[tuple[int, int]] = set()
        self._is_mixed = any(name.startswith("etcd") for name in members.names)
        self._has_suspended_alarm = False
        self._watches: dict[str, Any] = {}
        self._acknowledged: dict[bytes, int] = {}
        self._refused: dict[bytes, Any] = {}

    def run(self, requests: int) -> None:
        """Repeat shuffled rounds of all steps, until this many random requests were sent in batches."""
        self._set_up()
        steps = [self._change_alarms] * 3 + [self._restart, self._move_leader, self._wipe, self._switch_auth]
        steps += [self._change_users] * 3 + [self._compact_at_boundaries] * 2 + [self._use_short_lease]
        while self.counts["requests"] < requests:
            for step in self.generator.random.sample(steps, len(steps)):
                step()
                self._batch([self.generator.change() for _ in range(self.batch_size)])

    def _any(self) -> str:
        return self.generator.pick(*self.members.names)

    def _member_for(self, request: Request) -> str:
        names = [name for name in self.members.names if not request.breaks_etcd or name.startswith("balsad")]
        return self.generator.pick(*names) if names else ""

    def _set_up(self) -> None:
        setup = [("Auth/RoleAdd", rpc.AuthRoleAddRequest(name=role)) for role in ROLES]
        for user, role in zip(("root", *USERS), ("root", *ROLES), strict=True):
            setup.append(("Auth/UserAdd", rpc.AuthUserAddRequest(name=user, password=PASSWORD)))
            setup.append(("Auth/UserGrantRole", rpc.AuthUserGrantRoleRequest(user=user, role=role)))
        for method, message in [*setup, ("KV/Put", rpc.PutRequest(key=ANCHOR))]:
            self.members.outcome(self._any(), Request(method, message))
        self._compare()
        self._change_users()
        self._switch_auth()

    # Steps between batches.

    def _change_users(self) -> None:
        """Change users and roles amid other requests. Then make sure that some users can log in and have few rights."""
        generator = self.generator
        requests = [
            generator.auth_change() if generator.chance(0.5) else generator.change() for _ in range(self.batch_size)
        ]
        self._batch(requests)
        for user, role in generator.random.sample(list(zip(USERS, ROLES[::-1], strict=True))[:3], 2):
            grants = [generator.grant(role) for _ in range(generator.pick(2, 5, 9, 16))]
            for method, message in (
                ("UserDelete", rpc.AuthUserDeleteRequest(name=user)),
                ("RoleDelete", rpc.AuthRoleDeleteRequest(role=role)),
                ("UserAdd", rpc.AuthUserAddRequest(name=user, password=PASSWORD)),
                ("RoleAdd", rpc.AuthRoleAddRequest(name=role)),
                ("UserGrantRole", rpc.AuthUserGrantRoleRequest(user=user, role=role)),
                *(("RoleGrantPermission", grant) for grant in grants),
            ):
                # Through one member, which has applied the previous change and so has the present auth revision.
                self.members.outcome(self.members.names[0], Request(f"Auth/{method}", message))
        self._compare(reads=self.batch_size // 10)

    def _switch_auth(self) -> None:
        """Enable authentication; if it is on, mostly leave it on."""
        if not self.known.has_auth:
            self.members.outcome(self._any(), Request("Auth/AuthEnable", rpc.AuthEnableRequest()))
        elif self.generator.chance(0.4):
            self.members.outcome(self._any(), Request("Auth/AuthDisable", rpc.AuthDisableRequest()))
        self._compare()

    def _change_alarms(self) -> None:
        """Raise and disarm alarms in a random order, with requests in between, until none is left."""
        generator = self.generator
        raised = generator.random.sample(ALARMS, generator.pick(1, 2, 2, 3, 4))
        for alarm in raised + generator.random.sample(raised, len(raised)):
            action = "DEACTIVATE" if alarm in self.alarms else "ACTIVATE"
            kinds_before = {kind for kind, _ in self.alarms}
            self.alarms ^= {alarm}
            kinds = {kind for kind, _ in self.alarms}
            if kinds != kinds_before:
                self._has_suspended_alarm = generator.line == "3.5" and bool(kinds & kinds_before)
            message = rpc.AlarmRequest(action=action, alarm=alarm[0], memberID=alarm[1])
            self.members.call(self._any(), "Maintenance/Alarm", message)
            self.counts["alarms"] += 1
            if self.alarms and generator.chance(0.04):
                self._restart()
            self._batch([generator.change() for _ in range(self.batch_size // 10)], reads=2)

    def _use_short_lease(self) -> None:
        """Grant a lease with the least TTL and an ID of the member's choice. It must not expire during a comparison."""
        members, generator = self.members, self.generator
        grant = Request("Lease/LeaseGrant", rpc.LeaseGrantRequest(TTL=generator.pick(-1, 0, 1)))
        name = self._any()
        members.outcome(name, grant)
        leases = _leases_of(members.call(name, "Lease/LeaseLeases", rpc.LeaseLeasesRequest()))
        for lease in set(leases) - set(LEASES):
            members.outcome(self._any(), Request("KV/Put", rpc.PutRequest(key=generator.pick(*KEYS), lease=lease)))
            members.outcome(self._any(), Request("Lease/LeaseRevoke", rpc.LeaseRevokeRequest(ID=lease)))
        self._compare()

    def _move_leader(self) -> None:
        self.members.move_leader(self._any())

    def _restart(self) -> None:
        """Stop or kill a member, and let it catch up with a batch."""
        if self._has_suspended_alarm and self._is_mixed:
            return  # a restarted etcd 3.5 enforces the alarm, and the others do not
        members, generator = self.members, self.generator
        name, leader = generator.random.sample(members.names, 2)
        members.move_leader(leader)
        program = members.stop(name, killed=generator.chance(0.5))
        self._send([generator.change() for _ in range(generator.pick(0, self.batch_size))])
        members.start(name, program)
        self.counts["restarts"] += 1
        self._compare()

    def _compact_at_boundaries(self) -> None:
        known = self.known
        revisions = [known.compacted, known.compacted + 1, known.revision - 1, known.revision, known.revision + 1]
        revisions += self.generator.random.sample(sorted(known.recreating), min(2, len(known.recreating)))
        for revision in sorted(revisions):
            self._batch([self.generator.compaction(revision)], reads=4)

    def _wipe(self) -> None:
        """Compare the hashes without any key, and after a txn that deletes all keys and puts one."""
        for name in self.members.names:
            # This fails, but only after the member has finished its compactions.
            self.members.outcome(name, Request("KV/Compact", rpc.CompactionRequest(revision=-1, physical=True)))
        delete, put = {"request_delete_range": EVERYTHING}, {"request_put": {"key": ANCHOR}}
        for operations in self.generator.pick([[delete, put], [put]], [[delete], [put]]):
            revision = self.members.call(self._any(), "KV/Txn", rpc.TxnRequest(success=operations)).header.revision
            if operations == [delete] and self._is_mixed:
                self.known.emptying.add(revision)
            self._compare(reads=2)

    # Batches.

    def _batch(self, requests: list[Request], reads: int = 10) -> None:
        if len(requests) > 1 and self.generator.chance(0.7):
            # Otherwise the watches begin after the batch, and read its events from the database.
            self._watches = {name: self.members.watch(name, self.known.revision + 1) for name in self.members.names}
        self._send(requests)
        self._compare(reads)

    def _send(self, requests: list[Request]) -> None:
        calls: deque[tuple[str, Request, Any]] = deque()
        for request in requests:
            if name := self._member_for(request):
                calls.append((name, request, self.members.begin(name, request)))
            if len(calls) >= CONCURRENT:
                self._record(*calls.popleft())
        while calls:
            self._record(*calls.popleft())

    def _record(self, name: str, request: Request, call: Any) -> None:
        outcome = self.members.finish(call)
        self.counts["requests"] += 1
        if outcome is UNKNOWN:
            self.counts["unknown"] += 1
        elif isinstance(outcome, tuple):
            self.counts[outcome[1]] += 1
            self._refused[request.value] = (name, request, outcome)
        else:
            self.counts[request.method] += 1
            if request.value and _has_put_value(request.message, outcome):
                self._acknowledged[request.value] = outcome.header.revision

    # Comparisons.

    def _same(self, request: Request, normalize: Any = None) -> Any:
        """The outcome of a request, which must be the same on all members."""
        members = self.members
        calls = {name: members.begin(name, request) for name in members.names}
        outcomes = {name: members.finish(call) for name, call in calls.items()}
        for name, outcome in outcomes.items():
            known = members.outcome(name, request) if outcome is UNKNOWN else outcome
            outcomes[name] = known if normalize is None or isinstance(known, tuple) else normalize(known)
        first, *others = outcomes.values()
        assert all(other == first for other in others), f"members differ in {request}: {outcomes}"
        return first

    def _compare(self, reads: int = 10) -> None:
        members, known = self.members, self.known
        for name in members.names:
            # Even if it is refused, the member has caught up, and knows whether authentication is on.
            members.outcome(name, Request("KV/Range", rpc.RangeRequest(key=ANCHOR), ""))
        members.log_in(self._any(), ("root", *USERS))
        known.has_auth = "root" in members.tokens
        # This goes through the log, so every member has applied all earlier entries when it responds.
        alarms = self._same(Request("Maintenance/Alarm", rpc.AlarmRequest()), _alarms_of)
        assert alarms == self.alarms, f"the test raised {self.alarms}, found {alarms}\n{members.cluster.logs()}"
        hashed = self._same(Request("Maintenance/HashKV", rpc.HashKVRequest()), _hash_of)
        self._compare_events(hashed[0])
        known.revision, known.compacted = hashed[:2]
        known.recreating = {revision for revision in known.recreating if revision > known.compacted}
        self._same(Request("KV/Range", rpc.RangeRequest(**EVERYTHING, serializable=True)))
        self._same(Request("Lease/LeaseLeases", rpc.LeaseLeasesRequest()), _leases_of)
        self._same(Request("Auth/AuthStatus", rpc.AuthStatusRequest()))
        if reads >= 10:
            self._compare_users()
            self._compare_refusals()
        for _ in range(reads):
            read = self.generator.read()
            self._same(read, partial(self._comparable, read.message))
        self.counts["comparisons"] += 1

    def _comparable(self, request: Any, response: Any) -> Any:
        """The response to a read without the two differences that docs/reference/differences.md lists for ranges."""
        if isinstance(request, rpc.TxnRequest):
            branch = request.success if response.succeeded else request.failure
            for operation, result in zip(branch, response.responses, strict=True):
                self._comparable(operation.request_range, result.response_range)
            return response
        for kv in response.kvs:
            if request.keys_only and self.generator.line == "3.7":
                kv.lease = 0
            if request.sort_target and response.count > STABLY_SORTED_MAX:
                sorted_by = ("key", "version", "create_revision", "mod_revision", "value")[request.sort_target]
                kv.CopyFrom(type(kv)(**{sorted_by: getattr(kv, sorted_by)}))
        return response

    def _compare_users(self) -> None:
        for user in self._same(Request("Auth/UserList", rpc.AuthUserListRequest())).users:
            self._same(Request("Auth/UserGet", rpc.AuthUserGetRequest(name=user)))
        for role in self._same(Request("Auth/RoleList", rpc.AuthRoleListRequest())).roles:
            permissions = self._same(Request("Auth/RoleGet", rpc.AuthRoleGetRequest(role=role))).perm
            self.counts["largest role"] = max(self.counts["largest role"], len(permissions))

    def _compare_refusals(self) -> None:
        """A refused write changes nothing, so all members must refuse it with the same error."""
        if self._has_suspended_alarm:
            return  # balsad refuses more than etcd
        for request in [self.generator.change() for _ in range(8)]:
            if not request.breaks_etcd and request.method != "KV/Compact":
                outcome = self.members.finish(self.members.begin(self._any(), request))
                if outcome is UNKNOWN:
                    break
                if isinstance(outcome, tuple):
                    assert self._same(request) == outcome, request
        self._compare(reads=0)

    def _compare_events(self, revision: int) -> None:
        first = self.known.revision + 1
        watches, self._watches = self._watches, {}
        events: dict[str, list[Any]] = {name: [] for name in self.members.names}
        try:
            if revision >= first and not watches:
                watches = {name: self.members.watch(name, first) for name in self.members.names}
            for name, watch in watches.items():
                while revision >= first and (not events[name] or events[name][-1].kv.mod_revision < revision):
                    response = next(watch)
                    assert not response.canceled, f"{name}: {response}"
                    events[name] += response.events
        finally:
            for watch in watches.values():
                watch.cancel()
        (name, expected), *others = events.items()
        for other, found in others:
            for one, another in zip(expected, found, strict=True):
                assert one == another, f"{name} has the event {one}, {other} has {another}"
        self._check_events(expected)

    def _check_events(self, events: list[Any]) -> None:
        written, deleted = {}, set()
        for event in events:
            kv = event.kv
            if event.type == event.DELETE:
                deleted.add((kv.key, kv.mod_revision))
                continue
            written.setdefault(kv.value, kv.mod_revision)
            if (kv.key, kv.mod_revision) in deleted:
                self.known.recreating.add(kv.mod_revision)
        for value, revision in self._acknowledged.items():
            assert written.get(value) == revision, f"the acknowledged put of {value} at {revision} is missing"
        for value, refusal in self._refused.items():
            assert not value or value not in written, f"a refused request was applied: {refusal}"
        self._acknowledged, self._refused = {}, {}
        self.counts["events"] += len(events)


def _has_put_value(request: Any, response: Any) -> bool:
    """Whether a put with a value has run. A txn must have one response for each operation of its branch."""
    if isinstance(request, rpc.PutRequest):
        return bool(request.value)
    pairs = list(zip(request.success if response.succeeded else request.failure, response.responses, strict=True))
    return any(
        _has_put_value(operation.request_txn, result.response_txn) or operation.request_put.value
        for operation, result in pairs
    )


def _alarms_of(response: Any) -> set[tuple[int, int]]:
    return {(alarm.alarm, alarm.memberID) for alarm in response.alarms}


def _hash_of(response: Any) -> tuple[int, int, int]:
    return response.header.revision, response.compact_revision, response.hash


def _leases_of(response: Any) -> list[int]:
    return sorted(lease.ID for lease in response.leases)
