"""The messages of etcd's gRPC API, with the names that etcd gives them.

Written by tools/client_messages.py from rpc.proto, kv.proto and auth.proto: do not edit. Fields that belong to a oneof
are None while absent, and so is a message that may be missing.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import ClassVar

from balsad.client.codec import Message, add_field, field
from balsad.client.encoding import BOOL, BYTES, ENUM, INT64, STRING, UINT64

ALARM_NONE = 0
ALARM_NOSPACE = 1
ALARM_CORRUPT = 2


class KeyValue(Message):
    key: bytes = field(1, BYTES)
    create_revision: int = field(2, INT64)
    mod_revision: int = field(3, INT64)
    version: int = field(4, INT64)
    value: bytes = field(5, BYTES)
    lease: int = field(6, INT64)


class Event(Message):
    type: int = field(1, ENUM)
    kv: KeyValue = field(2, KeyValue)
    prev_kv: KeyValue | None = field(3, KeyValue, optional=True)

    PUT: ClassVar[int] = 0
    DELETE: ClassVar[int] = 1


class UserAddOptions(Message):
    no_password: bool = field(1, BOOL)


class Permission(Message):
    permType: int = field(1, ENUM)
    key: bytes = field(2, BYTES)
    range_end: bytes = field(3, BYTES)

    READ: ClassVar[int] = 0
    WRITE: ClassVar[int] = 1
    READWRITE: ClassVar[int] = 2


class ResponseHeader(Message):
    cluster_id: int = field(1, UINT64)
    member_id: int = field(2, UINT64)
    revision: int = field(3, INT64)
    raft_term: int = field(4, UINT64)


class RangeRequest(Message):
    key: bytes = field(1, BYTES)
    range_end: bytes = field(2, BYTES)
    limit: int = field(3, INT64)
    revision: int = field(4, INT64)
    sort_order: int = field(5, ENUM)
    sort_target: int = field(6, ENUM)
    serializable: bool = field(7, BOOL)
    keys_only: bool = field(8, BOOL)
    count_only: bool = field(9, BOOL)
    min_mod_revision: int = field(10, INT64)
    max_mod_revision: int = field(11, INT64)
    min_create_revision: int = field(12, INT64)
    max_create_revision: int = field(13, INT64)

    NONE: ClassVar[int] = 0
    ASCEND: ClassVar[int] = 1
    DESCEND: ClassVar[int] = 2
    KEY: ClassVar[int] = 0
    VERSION: ClassVar[int] = 1
    CREATE: ClassVar[int] = 2
    MOD: ClassVar[int] = 3
    VALUE: ClassVar[int] = 4


class RangeResponse(Message):
    header: ResponseHeader = field(1, ResponseHeader)
    kvs: Sequence[KeyValue] = field(2, KeyValue, repeated=True)
    more: bool = field(3, BOOL)
    count: int = field(4, INT64)


class PutRequest(Message):
    key: bytes = field(1, BYTES)
    value: bytes = field(2, BYTES)
    lease: int = field(3, INT64)
    prev_kv: bool = field(4, BOOL)
    ignore_value: bool = field(5, BOOL)
    ignore_lease: bool = field(6, BOOL)


class PutResponse(Message):
    header: ResponseHeader = field(1, ResponseHeader)
    prev_kv: KeyValue | None = field(2, KeyValue, optional=True)


class DeleteRangeRequest(Message):
    key: bytes = field(1, BYTES)
    range_end: bytes = field(2, BYTES)
    prev_kv: bool = field(3, BOOL)


class DeleteRangeResponse(Message):
    header: ResponseHeader = field(1, ResponseHeader)
    deleted: int = field(2, INT64)
    prev_kvs: Sequence[KeyValue] = field(3, KeyValue, repeated=True)


class Compare(Message):
    result: int = field(1, ENUM)
    target: int = field(2, ENUM)
    key: bytes = field(3, BYTES)
    version: int | None = field(4, INT64, optional=True)
    create_revision: int | None = field(5, INT64, optional=True)
    mod_revision: int | None = field(6, INT64, optional=True)
    value: bytes | None = field(7, BYTES, optional=True)
    lease: int | None = field(8, INT64, optional=True)
    range_end: bytes = field(64, BYTES)

    EQUAL: ClassVar[int] = 0
    GREATER: ClassVar[int] = 1
    LESS: ClassVar[int] = 2
    NOT_EQUAL: ClassVar[int] = 3
    VERSION: ClassVar[int] = 0
    CREATE: ClassVar[int] = 1
    MOD: ClassVar[int] = 2
    VALUE: ClassVar[int] = 3
    LEASE: ClassVar[int] = 4


class TxnRequest(Message):
    compare: Sequence[Compare] = field(1, Compare, repeated=True)
    success: Sequence[RequestOp] = ()
    failure: Sequence[RequestOp] = ()


class RequestOp(Message):
    request_range: RangeRequest | None = field(1, RangeRequest, optional=True)
    request_put: PutRequest | None = field(2, PutRequest, optional=True)
    request_delete_range: DeleteRangeRequest | None = field(3, DeleteRangeRequest, optional=True)
    request_txn: TxnRequest | None = field(4, TxnRequest, optional=True)


add_field(TxnRequest, "success", 2, RequestOp, repeated=True)


add_field(TxnRequest, "failure", 3, RequestOp, repeated=True)


class TxnResponse(Message):
    header: ResponseHeader = field(1, ResponseHeader)
    succeeded: bool = field(2, BOOL)
    responses: Sequence[ResponseOp] = ()


class ResponseOp(Message):
    response_range: RangeResponse | None = field(1, RangeResponse, optional=True)
    response_put: PutResponse | None = field(2, PutResponse, optional=True)
    response_delete_range: DeleteRangeResponse | None = field(3, DeleteRangeResponse, optional=True)
    response_txn: TxnResponse | None = field(4, TxnResponse, optional=True)


add_field(TxnResponse, "responses", 3, ResponseOp, repeated=True)


class CompactionRequest(Message):
    revision: int = field(1, INT64)
    physical: bool = field(2, BOOL)


class CompactionResponse(Message):
    header: ResponseHeader = field(1, ResponseHeader)


class HashKVRequest(Message):
    revision: int = field(1, INT64)


class HashKVResponse(Message):
    header: ResponseHeader = field(1, ResponseHeader)
    hash: int = field(2, UINT64)
    compact_revision: int = field(3, INT64)
    hash_revision: int = field(4, INT64)


class SnapshotRequest(Message):
    """No fields."""


class SnapshotResponse(Message):
    header: ResponseHeader = field(1, ResponseHeader)
    remaining_bytes: int = field(2, UINT64)
    blob: bytes = field(3, BYTES)
    version: str = field(4, STRING)


class WatchCreateRequest(Message):
    key: bytes = field(1, BYTES)
    range_end: bytes = field(2, BYTES)
    start_revision: int = field(3, INT64)
    progress_notify: bool = field(4, BOOL)
    filters: Sequence[int] = field(5, ENUM, repeated=True)
    prev_kv: bool = field(6, BOOL)
    watch_id: int = field(7, INT64)
    fragment: bool = field(8, BOOL)

    NOPUT: ClassVar[int] = 0
    NODELETE: ClassVar[int] = 1


class WatchCancelRequest(Message):
    watch_id: int = field(1, INT64)


class WatchProgressRequest(Message):
    """No fields."""


class WatchRequest(Message):
    create_request: WatchCreateRequest | None = field(1, WatchCreateRequest, optional=True)
    cancel_request: WatchCancelRequest | None = field(2, WatchCancelRequest, optional=True)
    progress_request: WatchProgressRequest | None = field(3, WatchProgressRequest, optional=True)


class WatchResponse(Message):
    header: ResponseHeader = field(1, ResponseHeader)
    watch_id: int = field(2, INT64)
    created: bool = field(3, BOOL)
    canceled: bool = field(4, BOOL)
    compact_revision: int = field(5, INT64)
    cancel_reason: str = field(6, STRING)
    fragment: bool = field(7, BOOL)
    events: Sequence[Event] = field(11, Event, repeated=True)


class LeaseGrantRequest(Message):
    TTL: int = field(1, INT64)
    ID: int = field(2, INT64)


class LeaseGrantResponse(Message):
    header: ResponseHeader = field(1, ResponseHeader)
    ID: int = field(2, INT64)
    TTL: int = field(3, INT64)
    error: str = field(4, STRING)


class LeaseRevokeRequest(Message):
    ID: int = field(1, INT64)


class LeaseRevokeResponse(Message):
    header: ResponseHeader = field(1, ResponseHeader)


class LeaseKeepAliveRequest(Message):
    ID: int = field(1, INT64)


class LeaseKeepAliveResponse(Message):
    header: ResponseHeader = field(1, ResponseHeader)
    ID: int = field(2, INT64)
    TTL: int = field(3, INT64)


class LeaseTimeToLiveRequest(Message):
    ID: int = field(1, INT64)
    keys: bool = field(2, BOOL)


class LeaseTimeToLiveResponse(Message):
    header: ResponseHeader = field(1, ResponseHeader)
    ID: int = field(2, INT64)
    TTL: int = field(3, INT64)
    grantedTTL: int = field(4, INT64)
    keys: Sequence[bytes] = field(5, BYTES, repeated=True)


class LeaseLeasesRequest(Message):
    """No fields."""


class LeaseStatus(Message):
    ID: int = field(1, INT64)


class LeaseLeasesResponse(Message):
    header: ResponseHeader = field(1, ResponseHeader)
    leases: Sequence[LeaseStatus] = field(2, LeaseStatus, repeated=True)


class Member(Message):
    ID: int = field(1, UINT64)
    name: str = field(2, STRING)
    peerURLs: Sequence[str] = field(3, STRING, repeated=True)
    clientURLs: Sequence[str] = field(4, STRING, repeated=True)
    isLearner: bool = field(5, BOOL)


class MemberAddRequest(Message):
    peerURLs: Sequence[str] = field(1, STRING, repeated=True)
    isLearner: bool = field(2, BOOL)


class MemberAddResponse(Message):
    header: ResponseHeader = field(1, ResponseHeader)
    member: Member = field(2, Member)
    members: Sequence[Member] = field(3, Member, repeated=True)


class MemberRemoveRequest(Message):
    ID: int = field(1, UINT64)


class MemberRemoveResponse(Message):
    header: ResponseHeader = field(1, ResponseHeader)
    members: Sequence[Member] = field(2, Member, repeated=True)


class MemberUpdateRequest(Message):
    ID: int = field(1, UINT64)
    peerURLs: Sequence[str] = field(2, STRING, repeated=True)


class MemberUpdateResponse(Message):
    header: ResponseHeader = field(1, ResponseHeader)
    members: Sequence[Member] = field(2, Member, repeated=True)


class MemberListRequest(Message):
    linearizable: bool = field(1, BOOL)


class MemberListResponse(Message):
    header: ResponseHeader = field(1, ResponseHeader)
    members: Sequence[Member] = field(2, Member, repeated=True)


class MemberPromoteRequest(Message):
    ID: int = field(1, UINT64)


class MemberPromoteResponse(Message):
    header: ResponseHeader = field(1, ResponseHeader)
    members: Sequence[Member] = field(2, Member, repeated=True)


class DefragmentRequest(Message):
    """No fields."""


class DefragmentResponse(Message):
    header: ResponseHeader = field(1, ResponseHeader)


class MoveLeaderRequest(Message):
    targetID: int = field(1, UINT64)


class MoveLeaderResponse(Message):
    header: ResponseHeader = field(1, ResponseHeader)


class AlarmRequest(Message):
    action: int = field(1, ENUM)
    memberID: int = field(2, UINT64)
    alarm: int = field(3, ENUM)

    GET: ClassVar[int] = 0
    ACTIVATE: ClassVar[int] = 1
    DEACTIVATE: ClassVar[int] = 2


class AlarmMember(Message):
    memberID: int = field(1, UINT64)
    alarm: int = field(2, ENUM)


class AlarmResponse(Message):
    header: ResponseHeader = field(1, ResponseHeader)
    alarms: Sequence[AlarmMember] = field(2, AlarmMember, repeated=True)


class DowngradeRequest(Message):
    action: int = field(1, ENUM)
    version: str = field(2, STRING)

    VALIDATE: ClassVar[int] = 0
    ENABLE: ClassVar[int] = 1
    CANCEL: ClassVar[int] = 2


class DowngradeResponse(Message):
    header: ResponseHeader = field(1, ResponseHeader)
    version: str = field(2, STRING)


class StatusRequest(Message):
    """No fields."""


class DowngradeInfo(Message):
    enabled: bool = field(1, BOOL)
    targetVersion: str = field(2, STRING)


class StatusResponse(Message):
    header: ResponseHeader = field(1, ResponseHeader)
    version: str = field(2, STRING)
    dbSize: int = field(3, INT64)
    leader: int = field(4, UINT64)
    raftIndex: int = field(5, UINT64)
    raftTerm: int = field(6, UINT64)
    raftAppliedIndex: int = field(7, UINT64)
    errors: Sequence[str] = field(8, STRING, repeated=True)
    dbSizeInUse: int = field(9, INT64)
    isLearner: bool = field(10, BOOL)
    storageVersion: str = field(11, STRING)
    dbSizeQuota: int = field(12, INT64)
    downgradeInfo: DowngradeInfo | None = field(13, DowngradeInfo, optional=True)


class AuthEnableRequest(Message):
    """No fields."""


class AuthDisableRequest(Message):
    """No fields."""


class AuthStatusRequest(Message):
    """No fields."""


class AuthenticateRequest(Message):
    name: str = field(1, STRING)
    password: str = field(2, STRING)


class AuthUserAddRequest(Message):
    name: str = field(1, STRING)
    password: str = field(2, STRING)
    options: UserAddOptions | None = field(3, UserAddOptions, optional=True)
    hashedPassword: str = field(4, STRING)


class AuthUserGetRequest(Message):
    name: str = field(1, STRING)


class AuthUserDeleteRequest(Message):
    name: str = field(1, STRING)


class AuthUserChangePasswordRequest(Message):
    name: str = field(1, STRING)
    password: str = field(2, STRING)
    hashedPassword: str = field(3, STRING)


class AuthUserGrantRoleRequest(Message):
    user: str = field(1, STRING)
    role: str = field(2, STRING)


class AuthUserRevokeRoleRequest(Message):
    name: str = field(1, STRING)
    role: str = field(2, STRING)


class AuthRoleAddRequest(Message):
    name: str = field(1, STRING)


class AuthRoleGetRequest(Message):
    role: str = field(1, STRING)


class AuthUserListRequest(Message):
    """No fields."""


class AuthRoleListRequest(Message):
    """No fields."""


class AuthRoleDeleteRequest(Message):
    role: str = field(1, STRING)


class AuthRoleGrantPermissionRequest(Message):
    name: str = field(1, STRING)
    perm: Permission = field(2, Permission)


class AuthRoleRevokePermissionRequest(Message):
    role: str = field(1, STRING)
    key: bytes = field(2, BYTES)
    range_end: bytes = field(3, BYTES)


class AuthEnableResponse(Message):
    header: ResponseHeader = field(1, ResponseHeader)


class AuthDisableResponse(Message):
    header: ResponseHeader = field(1, ResponseHeader)


class AuthStatusResponse(Message):
    header: ResponseHeader = field(1, ResponseHeader)
    enabled: bool = field(2, BOOL)
    authRevision: int = field(3, UINT64)


class AuthenticateResponse(Message):
    header: ResponseHeader = field(1, ResponseHeader)
    token: str = field(2, STRING)


class AuthUserAddResponse(Message):
    header: ResponseHeader = field(1, ResponseHeader)


class AuthUserGetResponse(Message):
    header: ResponseHeader = field(1, ResponseHeader)
    roles: Sequence[str] = field(2, STRING, repeated=True)


class AuthUserDeleteResponse(Message):
    header: ResponseHeader = field(1, ResponseHeader)


class AuthUserChangePasswordResponse(Message):
    header: ResponseHeader = field(1, ResponseHeader)


class AuthUserGrantRoleResponse(Message):
    header: ResponseHeader = field(1, ResponseHeader)


class AuthUserRevokeRoleResponse(Message):
    header: ResponseHeader = field(1, ResponseHeader)


class AuthRoleAddResponse(Message):
    header: ResponseHeader = field(1, ResponseHeader)


class AuthRoleGetResponse(Message):
    header: ResponseHeader = field(1, ResponseHeader)
    perm: Sequence[Permission] = field(2, Permission, repeated=True)


class AuthRoleListResponse(Message):
    header: ResponseHeader = field(1, ResponseHeader)
    roles: Sequence[str] = field(2, STRING, repeated=True)


class AuthUserListResponse(Message):
    header: ResponseHeader = field(1, ResponseHeader)
    users: Sequence[str] = field(2, STRING, repeated=True)


class AuthRoleDeleteResponse(Message):
    header: ResponseHeader = field(1, ResponseHeader)


class AuthRoleGrantPermissionResponse(Message):
    header: ResponseHeader = field(1, ResponseHeader)


class AuthRoleRevokePermissionResponse(Message):
    header: ResponseHeader = field(1, ResponseHeader)


class RangeStreamResponse(Message):
    range_response: RangeResponse = field(1, RangeResponse)
