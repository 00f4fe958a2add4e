"""Permission checks at apply time, by the entry's user and auth revision; and user and role requests."""

from __future__ import annotations

from collections.abc import Callable
from types import SimpleNamespace
from typing import Any, cast

import pytest

from balsad.errors import RequestError
from balsad.server.auth.identity import ANONYMOUS, Identity
from balsad.server.auth.passwords import encode_hash, hash_password, new_salt
from balsad.server.auth.simple_tokens import SimpleTokens
from balsad.server.auth.store import AuthStore
from balsad.server.config.server_config import ServerConfig
from balsad.server.core.apply.dispatch import Applier
from balsad.server.core.kv.read import read_put, read_txn
from balsad.server.core.kv.responses import HeaderBytes
from balsad.server.core.log.propose import PLAIN_PUT, PLAIN_TXN, Pending, Result
from balsad.server.core.maintenance.alarms import Alarms
from balsad.server.core.parts import Parts
from balsad.server.lease.lessor import Lessor
from balsad.server.membership.cluster import Cluster
from balsad.server.membership.versions import Version
from balsad.server.mvcc.store import Store
from balsad.server.observe.metrics import Metrics
from balsad.server.proto import auth_pb2, raft_internal_pb2
from balsad.server.proto import rpc_pb2 as rpc
from balsad.server.raft.log_storage import MemoryLog
from balsad.server.raft.messages import ConfState, Entry
from balsad.server.storage import schema
from balsad.server.storage.backend import Backend
from tests.kit.fakes.memory_disk import MemoryDisk

HASHED = encode_hash(hash_password(b"pw", new_salt(bytes(16), 4)))
DENIED = "etcdserver: permission denied"

REQUEST_ID = 0xABCD << 48 | 100
"""As a member makes them: plain puts of others are read without decoding a message."""


class StillClock:
    def monotonic(self) -> float:
        return 50.0

    def time(self) -> float:
        return 1_700_000_000.0


class Member:
    """An applier over memory, fed entry by entry as the log would."""

    def __init__(self, *, user_permissions: tuple[auth_pb2.Permission, ...] = ()) -> None:
        backend = Backend.open(MemoryDisk(), "/db")
        schema.create_all_buckets(backend)
        self.lessor = Lessor(1, backend)
        self.lessor.recover()
        self.lessor.promote(0.0, 0.0)
        self.store = Store(backend, leases=self.lessor)
        self.store.restore()
        self.auth = AuthStore(backend, SimpleTokens(), bcrypt_cost=4)
        self.auth.recover()
        self.alarms = Alarms(backend)
        booted = SimpleNamespace(
            backend=backend,
            cluster=Cluster(server_version=Version.parse("3.5.0")),
            tree=None,
            log_storage=MemoryLog(),
            snapshot_index=0,
            members_from_db=False,
        )
        parts = SimpleNamespace(
            config=ServerConfig(quota_backend_bytes=-1),
            env=SimpleNamespace(clock=StillClock()),
            metrics=Metrics(),
            booted=booted,
            header=HeaderBytes(cluster_id=1, member_id=2),
            store=self.store,
            lessor=self.lessor,
            alarms=self.alarms,
            auth=self.auth,
            compactions=SimpleNamespace(start=None),
        )
        self.applier = Applier(
            cast(Parts, parts),
            cast(Any, None),
            apply_conf_change=lambda _: ConfState(),
            on_applied=lambda *_: None,
            on_slow=lambda *_: None,
            slow_s=60.0,
        )
        self.auth.add_user("root", hashed_password=HASHED)
        self.auth.grant_role("root", "root")
        self.auth.add_user("u", hashed_password=HASHED)
        self.auth.add_role("r")
        for permission in user_permissions:
            self.auth.grant_permission("r", permission)
        self.auth.grant_role("u", "r")
        self.auth.enable()

    def apply(self, field: str, request: Any, who: Identity = ANONYMOUS) -> Result:
        """What the one who proposed this hears; the entry is decoded from its bytes, as on any other member."""
        message = raft_internal_pb2.InternalRaftRequest()
        message.header.ID = REQUEST_ID
        message.header.username = who.username
        message.header.auth_revision = who.revision
        getattr(message, field).CopyFrom(request)
        getattr(message, field).SetInParent()
        results: list[Result] = []
        waiting = {REQUEST_ID: Pending(REQUEST_ID, None, results.append)}
        self.applier.apply([Entry(0, 1, self.applier.applied_index + 1, message.SerializeToString())], waiting)
        return results[0]

    def words(self, field: str, request: Any, who: Identity = ANONYMOUS) -> str:
        """The refusal, or nothing."""
        result = self.apply(field, request, who)
        return result.text if isinstance(result, RequestError) else ""

    @property
    def root(self) -> Identity:
        return Identity("root", self.auth.revision)

    @property
    def user(self) -> Identity:
        return Identity("u", self.auth.revision)


def permission(kind: int, key: bytes, end: bytes = b"") -> auth_pb2.Permission:
    return auth_pb2.Permission(permType=kind, key=key, range_end=end)  # type: ignore[arg-type]


READ_R = permission(0, b"r")
WRITE_W = permission(1, b"w")
BOTH_X = permission(2, b"x")


def member() -> Member:
    new_member = Member(user_permissions=(READ_R, WRITE_W, BOTH_X))
    for key in (b"r", b"w", b"x", b"z"):
        new_member.apply("put", rpc.PutRequest(key=key, value=b"0"), new_member.root)
    return new_member


def put(key: bytes, **fields: Any) -> rpc.RequestOp:
    return rpc.RequestOp(request_put=rpc.PutRequest(key=key, **fields))


def get(key: bytes, end: bytes = b"") -> rpc.RequestOp:
    return rpc.RequestOp(request_range=rpc.RangeRequest(key=key, range_end=end))


def delete(key: bytes, **fields: Any) -> rpc.RequestOp:
    return rpc.RequestOp(request_delete_range=rpc.DeleteRangeRequest(key=key, **fields))


def nested(*operations: rpc.RequestOp) -> rpc.RequestOp:
    return rpc.RequestOp(request_txn=rpc.TxnRequest(success=operations))


@pytest.mark.parametrize(
    ("field", "request_", "allowed"),
    [
        ("put", rpc.PutRequest(key=b"w"), True),
        ("put", rpc.PutRequest(key=b"r"), False),
        ("put", rpc.PutRequest(key=b"w", prev_kv=True), False),
        ("put", rpc.PutRequest(key=b"x", prev_kv=True), True),
        ("delete_range", rpc.DeleteRangeRequest(key=b"w"), True),
        ("delete_range", rpc.DeleteRangeRequest(key=b"w", prev_kv=True), False),
        ("delete_range", rpc.DeleteRangeRequest(key=b"x", prev_kv=True), True),
        ("delete_range", rpc.DeleteRangeRequest(key=b"w", range_end=b"z"), False),
        ("delete_range", rpc.DeleteRangeRequest(key=b"r"), False),
        ("txn", rpc.TxnRequest(compare=[rpc.Compare(key=b"r")], success=[put(b"w")]), True),
        ("txn", rpc.TxnRequest(compare=[rpc.Compare(key=b"w")], success=[put(b"w")]), False),
        ("txn", rpc.TxnRequest(compare=[rpc.Compare(key=b"r", range_end=b"s")], success=[put(b"w")]), False),
        ("txn", rpc.TxnRequest(success=[put(b"w"), get(b"w")]), False),
        ("txn", rpc.TxnRequest(success=[put(b"w"), get(b"r")]), True),
        ("txn", rpc.TxnRequest(success=[put(b"w")], failure=[put(b"z")]), False),
        ("txn", rpc.TxnRequest(success=[delete(b"w", prev_kv=True)]), False),
        ("txn", rpc.TxnRequest(success=[delete(b"z")]), False),
        # What 3.5.1 passes over, and later releases do not.
        ("txn", rpc.TxnRequest(success=[put(b"w", prev_kv=True)]), False),
        ("txn", rpc.TxnRequest(success=[nested(put(b"w"))]), True),
        ("txn", rpc.TxnRequest(success=[nested(put(b"z"))]), False),
        ("txn", rpc.TxnRequest(success=[nested(nested(get(b"w")))]), False),
        (
            "txn",
            rpc.TxnRequest(success=[rpc.RequestOp(request_txn=rpc.TxnRequest(compare=[rpc.Compare(key=b"z")]))]),
            False,
        ),
    ],
)
def test_every_accessed_key_requires_permission(field: str, request_: Any, allowed: bool) -> None:
    """etcd apply_auth.go: checked before anything is done, so a refusal leaves no trace."""
    at = member()
    before = at.store.current_revision

    assert at.words(field, request_, at.root) == ""
    assert at.words(field, request_, ANONYMOUS) == "etcdserver: user name is empty"
    after = at.store.current_revision
    assert at.words(field, request_, at.user) == ("" if allowed else DENIED)
    if not allowed:
        assert at.store.current_revision == after
    assert after >= before


def test_revoking_a_lease_requires_write_permission_for_all_its_keys() -> None:
    at = member()
    at.apply("lease_grant", rpc.LeaseGrantRequest(ID=7, TTL=100))
    at.apply("put", rpc.PutRequest(key=b"w", lease=7), at.user)
    at.apply("put", rpc.PutRequest(key=b"z", lease=7), at.root)

    assert at.words("lease_revoke", rpc.LeaseRevokeRequest(ID=7), at.user) == DENIED
    assert at.words("lease_revoke", rpc.LeaseRevokeRequest(ID=7)) == "etcdserver: user name is empty"
    # Nor may they hang more on what they could not revoke.
    assert at.words("put", rpc.PutRequest(key=b"w", lease=7), at.user) == DENIED
    assert at.words("txn", rpc.TxnRequest(success=[put(b"w", lease=7)]), at.user) == DENIED
    at.apply("delete_range", rpc.DeleteRangeRequest(key=b"z"), at.root)
    assert at.words("lease_revoke", rpc.LeaseRevokeRequest(ID=7), at.user) == ""
    assert at.store.get(b"w") is None


def test_a_request_with_an_old_auth_revision_is_refused() -> None:
    at = member()
    early = at.user
    at.apply("auth_role_add", rpc.AuthRoleAddRequest(name="s"), at.root)

    assert at.words("put", rpc.PutRequest(key=b"w"), early) == "etcdserver: revision of auth store is old"
    assert at.words("put", rpc.PutRequest(key=b"w"), at.user) == ""


def test_a_nospace_alarm_does_not_bypass_permission_checks() -> None:
    """etcd 3.5.1 skips permission checks while this alarm is active."""
    at = member()
    at.alarms.activate(2, 1)

    assert at.words("put", rpc.PutRequest(key=b"w"), at.user) == "etcdserver: mvcc: database space exceeded"
    assert at.words("delete_range", rpc.DeleteRangeRequest(key=b"z"), at.user) == DENIED
    assert at.words("auth_user_add", rpc.AuthUserAddRequest(name="v", hashedPassword=HASHED), at.user) == DENIED


def plain_put(key: bytes, index: int, heard: list[Result]) -> tuple[Entry, Pending]:
    request = rpc.PutRequest(key=key, value=b"1").SerializeToString()
    pending = Pending(index, None, heard.append, PLAIN_PUT, read_put(request))
    message = raft_internal_pb2.InternalRaftRequest(put=rpc.PutRequest.FromString(request))
    message.header.ID = index
    return Entry(0, 1, index, message.SerializeToString(), pending), pending


def plain_txn(key: bytes, index: int, heard: list[Result]) -> tuple[Entry, Pending]:
    request = rpc.TxnRequest(success=[rpc.RequestOp(request_put=rpc.PutRequest(key=key, value=b"1"))])
    raw = request.SerializeToString()
    pending = Pending(index, None, heard.append, PLAIN_TXN, read_txn(raw))
    message = raft_internal_pb2.InternalRaftRequest(txn=request)
    message.header.ID = index
    return Entry(0, 1, index, message.SerializeToString(), pending), pending


@pytest.mark.parametrize("make", [plain_put, plain_txn])
def test_a_write_in_flight_when_auth_is_enabled_fails_with_an_empty_user_name(
    make: Callable[[bytes, int, list[Result]], tuple[Entry, Pending]],
) -> None:
    """It was proposed without a user name, because authentication was still disabled."""
    at = member()
    at.auth.disable()
    first = at.applier.applied_index + 1
    results: list[Result] = []
    enable = raft_internal_pb2.InternalRaftRequest(auth_enable=rpc.AuthEnableRequest())
    enable.header.username, enable.header.auth_revision = "root", at.auth.revision
    entries = [Entry(0, 1, first, enable.SerializeToString())]
    waiting = {}
    for place in (1, 2):
        entry, pending = make(b"new", first + place, results)
        entries.append(entry)
        waiting[pending.id] = pending

    at.applier.apply(entries, waiting)

    assert [result.text for result in results if isinstance(result, RequestError)] == [
        "etcdserver: user name is empty"
    ] * 2
    assert at.store.get(b"new") is None
    assert (at.applier.applied_index, at.applier.consistent_index, waiting) == (first + 2, first + 2, {})


# The requests of the Auth service.

ADMIN = [
    ("auth_enable", rpc.AuthEnableRequest()),
    ("auth_disable", rpc.AuthDisableRequest()),
    ("auth_status", rpc.AuthStatusRequest()),
    ("auth_user_add", rpc.AuthUserAddRequest(name="v")),
    ("auth_user_get", rpc.AuthUserGetRequest(name="root")),
    ("auth_user_list", rpc.AuthUserListRequest()),
    ("auth_user_delete", rpc.AuthUserDeleteRequest(name="u")),
    ("auth_user_change_password", rpc.AuthUserChangePasswordRequest(name="u", hashedPassword=HASHED)),
    ("auth_user_grant_role", rpc.AuthUserGrantRoleRequest(user="u", role="root")),
    ("auth_user_revoke_role", rpc.AuthUserRevokeRoleRequest(name="u", role="r")),
    ("auth_role_add", rpc.AuthRoleAddRequest(name="s")),
    ("auth_role_get", rpc.AuthRoleGetRequest(role="other")),
    ("auth_role_list", rpc.AuthRoleListRequest()),
    ("auth_role_delete", rpc.AuthRoleDeleteRequest(role="r")),
    ("auth_role_grant_permission", rpc.AuthRoleGrantPermissionRequest(name="r", perm=permission(2, b"z"))),
    ("auth_role_revoke_permission", rpc.AuthRoleRevokePermissionRequest(role="r", key=b"r")),
]


@pytest.mark.parametrize(("field", "request_"), ADMIN, ids=[field for field, _ in ADMIN])
def test_only_root_manages_users_and_roles(field: str, request_: Any) -> None:
    at = member()
    at.auth.add_role("other")

    assert at.words(field, request_, at.user) == DENIED
    assert at.words(field, request_) == "etcdserver: user name is empty"
    assert at.words(field, request_, Identity("nosuch", 1)) == "etcdserver: user name not found"
    assert at.words(field, request_, at.root) == ""


def test_users_may_read_their_own_user_and_roles() -> None:
    at = member()

    itself = at.apply("auth_user_get", rpc.AuthUserGetRequest(name="u"), at.user)
    role = at.apply("auth_role_get", rpc.AuthRoleGetRequest(role="r"), at.user)

    assert isinstance(itself, bytes) and isinstance(role, bytes)
    assert list(rpc.AuthUserGetResponse.FromString(itself).roles) == ["r"]
    assert list(rpc.AuthRoleGetResponse.FromString(role).perm) == [READ_R, WRITE_W, BOTH_X]


def test_auth_responses_carry_the_member_id_and_store_revision() -> None:
    at = member()

    response = at.apply("auth_status", rpc.AuthStatusRequest(), at.root)

    assert isinstance(response, bytes)
    status = rpc.AuthStatusResponse.FromString(response)
    header = status.header
    assert (header.cluster_id, header.member_id, header.revision) == (1, 2, at.store.current_revision)
    assert (status.enabled, status.authRevision) == (True, at.auth.revision)


def test_a_login_gets_a_token_with_the_index_before_its_entry() -> None:
    at = member()
    login = raft_internal_pb2.InternalAuthenticateRequest(name="u", simple_token="p" * 16)

    response = at.apply("authenticate", login)

    assert isinstance(response, bytes)
    token = rpc.AuthenticateResponse.FromString(response).token
    assert token == f"{'p' * 16}.{at.applier.applied_index - 1}"
    assert at.auth.identify(token, now=50.0, unix_now=0.0) == at.user


def test_entries_applied_before_a_restart_are_skipped() -> None:
    at = member()
    at.applier.consistent_index = 1 << 40
    revision = at.auth.revision

    message = raft_internal_pb2.InternalRaftRequest(auth_role_add=rpc.AuthRoleAddRequest(name="s"))
    at.applier.apply([Entry(0, 1, at.applier.applied_index + 1, message.SerializeToString())], {})

    assert at.auth.revision == revision
