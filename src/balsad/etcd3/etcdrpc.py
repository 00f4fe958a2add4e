"""The messages of etcd's API, and stubs: `client.kvstub.Range(RangeRequest(key=b"a"), timeout)`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from balsad.client.codec import Message
from balsad.client.encoding import M
from balsad.client.messages import *  # noqa: F403
from balsad.client.messages import (
    ALARM_CORRUPT,
    ALARM_NONE,
    ALARM_NOSPACE,
    AlarmRequest,
    AlarmResponse,
    AuthenticateRequest,
    AuthenticateResponse,
    CompactionRequest,
    CompactionResponse,
    DeleteRangeRequest,
    PutRequest,
    RangeRequest,
    TxnRequest,
)

if TYPE_CHECKING:
    from balsad.client.sync import Client

NONE: Final = ALARM_NONE
NOSPACE: Final = ALARM_NOSPACE
CORRUPT: Final = ALARM_CORRUPT


class KVStub:
    """The KV service. `credentials` and `metadata` are accepted and ignored: the client logs in by itself."""

    def __init__(self, client: Client) -> None:
        self._client = client

    def _do(self, request: Any, timeout: float | None) -> Any:
        return self._client.kv.do(request, timeout=timeout)

    def Range(self, request: RangeRequest, timeout: float | None = None, **_options: object) -> Any:
        return self._do(request, timeout)

    def Put(self, request: PutRequest, timeout: float | None = None, **_options: object) -> Any:
        return self._do(request, timeout)

    def DeleteRange(self, request: DeleteRangeRequest, timeout: float | None = None, **_options: object) -> Any:
        return self._do(request, timeout)

    def Txn(self, request: TxnRequest, timeout: float | None = None, **_options: object) -> Any:
        return self._do(request, timeout)

    def Compact(
        self, request: CompactionRequest, timeout: float | None = None, **_options: object
    ) -> CompactionResponse:
        return self._client.kv.compact(request.revision, physical=request.physical, timeout=timeout)


class MaintenanceStub:
    """Alarms; the other calls of this service are methods of the client."""

    def __init__(self, client: Client) -> None:
        self._client = client

    def Alarm(self, request: AlarmRequest, timeout: float | None = None, **_options: object) -> AlarmResponse:
        return _call(self._client, "Maintenance/Alarm", request, AlarmResponse, timeout)


class AuthStub:
    """A token for a user."""

    def __init__(self, client: Client) -> None:
        self._client = client

    def Authenticate(
        self, request: AuthenticateRequest, timeout: float | None = None, **_options: object
    ) -> AuthenticateResponse:
        return _call(self._client, "Auth/Authenticate", request, AuthenticateResponse, timeout)


def _call(client: Client, name: str, request: Message, response: type[M], timeout: float | None) -> M:
    channel = client._inner.channel
    call = channel.unary(f"/etcdserverpb.{name}", request, response, deadline=channel.deadline(timeout))
    return client._runner.run(call)
