"""Identifying the caller by token or certificate, and requests that wait until the member can authenticate them."""

from __future__ import annotations

from typing import Any

import pytest

from balsad.errors import (
    AuthOldRevisionError,
    InvalidAuthTokenError,
    PermissionDeniedError,
    RequestError,
    UnknownError,
    UserEmptyError,
)
from balsad.server.auth.identity import ANONYMOUS, Identity
from balsad.server.auth.jwt_tokens import JwtTokens
from balsad.server.auth.passwords import encode_hash, hash_password, new_salt
from balsad.server.auth.simple_tokens import SimpleTokens
from balsad.server.auth.store import AuthStore
from balsad.server.auth.tokens import Tokens
from balsad.server.core.access import Access
from balsad.server.proto import auth_pb2
from tests.kit.fakes.memory_backend import MemoryBackend
from tests.kit.fakes.wire import RawClient, Toy

HASHED = encode_hash(hash_password(b"pw", new_salt(bytes(16), 4)))


class Clock:
    """Stands still until it is told otherwise."""

    def __init__(self) -> None:
        self.now = 0.0

    def monotonic(self) -> float:
        return self.now

    def time(self) -> float:
        return 1000.25 + self.now


class AskingCall:
    """A call that waits for its answer, of a client that may show a certificate."""

    def __init__(self, *, peer_name: str | None = None, **metadata: str) -> None:
        toy = Toy()
        self._client = RawClient(toy, secure=peer_name is not None, peer_name=peer_name or "").open()
        extra = tuple((name.replace("_", "-"), value) for name, value in metadata.items())
        self._stream_id = self._client.call("/toy.Toy/Hold", b"", extra=extra)
        (self.given,) = toy.held

    @property
    def answer(self) -> bytes:
        self._client.connection.flush()
        response = self._client.answers.get(self._stream_id)
        return b"" if response is None else b"".join(response.messages)

    @property
    def refusal(self) -> str:
        self._client.connection.flush()
        response = self._client.answers.get(self._stream_id)
        return "" if response is None else dict(response.headers[-1]).get("grpc-message", "")


class Asked:
    """An Access over a store with root and `u`, who may use `a`; both are logged in."""

    def __init__(self, *, client_cert_auth: bool = False, tokens: Tokens | None = None) -> None:
        self.applied = 10
        self.clock = Clock()
        self.auth = AuthStore(MemoryBackend(), tokens or SimpleTokens())
        self.auth.recover()
        for name in ("root", "u"):
            self.auth.add_user(name, hashed_password=HASHED)
        self.auth.grant_role("root", "root")
        self.auth.add_role("r")
        self.auth.grant_permission("r", auth_pb2.Permission(permType=2, key=b"a"))  # type: ignore[arg-type]
        self.auth.grant_role("u", "r")
        self.auth.enable()
        self.access = Access(
            self.auth,
            clock=self.clock,
            client_cert_auth=client_cert_auth,
            timeout_s=7.0,
            applied_index=lambda: self.applied,
        )
        self.root, self.user = self.login("root", 9), self.login("u", 10)

    def login(self, name: str, index: int) -> str:
        return self.auth.authenticate(name, prefix="p" * 16, index=index, now=0.0, unix_now=self.clock.time())

    def who(self, call: AskingCall) -> Identity:
        identities: list[Identity] = []
        self.access.identify(call.given, identities.append)
        return identities[0]

    def apply_up_to(self, index: int) -> None:
        self.applied = index
        self.access.poll()


def test_a_token_identifies_its_user() -> None:
    asked = Asked()
    revision = asked.auth.revision

    assert asked.who(AskingCall(token=asked.user)) == Identity("u", revision)
    assert asked.who(AskingCall(authorization=asked.user)) == Identity("u", revision)
    assert asked.who(AskingCall(authorization="Bearer " + asked.user)) == Identity("u", revision)
    assert asked.who(AskingCall(token=asked.root, authorization=asked.user)) == Identity("root", revision)
    assert asked.who(AskingCall()) == ANONYMOUS


@pytest.mark.parametrize("token", ["", "nonsense", "pppppppppppppppp.3", "x.1.2"])
def test_an_unknown_token_is_refused(token: str) -> None:
    with pytest.raises(InvalidAuthTokenError):
        Asked().who(AskingCall(token=token))


def test_a_signed_token_expires_after_its_last_second() -> None:
    """It says so itself, to a client that is known already, too."""
    asked = Asked(tokens=JwtTokens("HS256", private_key=b"secret", ttl_s=10))
    call = AskingCall(token=asked.user)
    for asked.clock.now in (0.0, 9.5, 10.5, 10.7):
        assert asked.who(call) == Identity("u", asked.auth.revision)
    asked.clock.now = 10.75
    with pytest.raises(InvalidAuthTokenError):
        asked.who(call)


def test_a_token_is_ignored_while_authentication_is_disabled() -> None:
    """etcd AuthInfoFromCtx."""
    asked = Asked()
    asked.auth.disable()

    for call in (AskingCall(), AskingCall(token="nonsense"), AskingCall(token=asked.root), AskingCall(token="x.999")):
        assert asked.who(call) == ANONYMOUS
        assert not asked.access.must_wait(call.given)


def test_user_level_calls_accept_any_identified_caller() -> None:
    """etcd requireAuthInfo: a certificate's name need not be a user's."""
    asked = Asked(client_cert_auth=True)
    done: list[str] = []

    for call in (AskingCall(token=asked.user), AskingCall(peer_name="stranger")):
        asked.access.for_user(call.given, lambda: done.append("done"))
    with pytest.raises(UserEmptyError):
        asked.access.for_user(AskingCall().given, lambda: done.append("done"))
    with pytest.raises(InvalidAuthTokenError):
        asked.access.for_user(AskingCall(token="junk").given, lambda: done.append("done"))
    assert done == ["done"] * 2
    asked.auth.disable()
    asked.access.for_user(AskingCall().given, lambda: done.append("done"))
    assert done == ["done"] * 3


def test_a_certificate_identifies_a_user_if_client_cert_auth_is_enabled() -> None:
    """etcd AuthInfoFromTLS: the gateway's own certificate is none of a client's."""
    asked, deaf = Asked(client_cert_auth=True), Asked()
    revision = asked.auth.revision

    assert asked.who(AskingCall(peer_name="u")) == Identity("u", revision)
    assert asked.who(AskingCall(peer_name="")) == Identity("", revision)
    assert asked.who(AskingCall(peer_name="u", token=asked.root)) == Identity("root", revision)
    assert asked.who(AskingCall(peer_name="u", grpcgateway_accept="*/*")) == ANONYMOUS
    assert asked.who(AskingCall()) == ANONYMOUS
    assert deaf.who(AskingCall(peer_name="u")) == ANONYMOUS


def test_internal_calls_run_as_root() -> None:
    asked = Asked()

    assert asked.access.root == Identity("root", asked.auth.revision)
    asked.auth.disable()
    assert asked.access.root == ANONYMOUS


def test_a_request_waits_for_the_entry_that_made_its_token() -> None:
    """etcd isValidSimpleToken waits for the index: another member may have given the token out a moment ago."""
    asked = Asked()
    first, later = AskingCall(token="pppppppppppppppp.11"), AskingCall(token="pppppppppppppppp.12")
    identities: list[Identity] = []
    for call in (first, later):
        assert asked.access.must_wait(call.given)
        asked.access.identify(call.given, identities.append)
    asked.apply_up_to(11)
    assert identities == []

    asked.login("u", 12)
    asked.apply_up_to(12)

    assert identities == [Identity("u", asked.auth.revision)]
    asked.apply_up_to(20)
    assert (identities[1:], later.refusal) == ([], "etcdserver: invalid auth token")


def test_a_disconnected_caller_stops_waiting() -> None:
    asked = Asked()
    gone = AskingCall(token="pppppppppppppppp.99")
    identities: list[Identity] = []
    asked.access.identify(gone.given, identities.append)
    gone.given.closed = True

    asked.apply_up_to(200)

    assert (identities, gone.refusal) == ([], "")


def test_a_token_whose_entry_is_never_applied_is_refused() -> None:
    """It may be from before a restore, when the log was longer. etcd lets such a request wait for ever."""
    asked = Asked()
    call = AskingCall(token="pppppppppppppppp.9999")
    identities: list[Identity] = []
    asked.access.identify(call.given, identities.append)
    asked.clock.now = 6.9
    asked.access.poll()
    assert call.refusal == ""

    asked.clock.now = 7.0
    asked.access.poll()

    assert (identities, call.refusal) == ([], InvalidAuthTokenError.message)


def read(asked: Asked, call: AskingCall, key: bytes, answer: Any = lambda: b"answer") -> None:
    asked.access.read(call.given, lambda who: asked.auth.check_range(who, key, b""), answer)


def test_a_read_requires_permission() -> None:
    asked = Asked()
    call = AskingCall(token=asked.user)
    read(asked, call, b"a")

    assert call.answer == b"answer"
    with pytest.raises(PermissionDeniedError):
        read(asked, AskingCall(token=asked.user), b"b")
    with pytest.raises(UserEmptyError):
        read(asked, AskingCall(), b"a")


def test_a_read_is_refused_if_users_or_roles_changed_meanwhile() -> None:
    """etcd doSerialize."""
    asked = Asked()
    call = AskingCall(token=asked.user)

    def respond() -> bytes:
        asked.auth.add_role("another")
        return b"answer"

    with pytest.raises(AuthOldRevisionError):
        read(asked, call, b"a", respond)
    assert call.answer == b""


@pytest.mark.parametrize(
    ("show", "mapped", "bare"),
    [
        ("user", "etcdserver: permission denied", "auth: permission denied"),
        ("nothing", "etcdserver: user name is empty", "auth: user name is empty"),
        ("junk", "etcdserver: invalid auth token", "auth: invalid auth token"),
        ("stranger", "etcdserver: user name not found", "auth: user not found"),
        ("root", "", ""),
    ],
)
def test_admin_calls_require_root(show: str, mapped: str, bare: str) -> None:
    """Maintenance lets the auth store's words out as they are, with code Unknown."""
    asked = Asked(client_cert_auth=True)
    call = {
        "user": AskingCall(token=asked.user),
        "nothing": AskingCall(),
        "junk": AskingCall(token="junk"),
        "stranger": AskingCall(peer_name="stranger"),
        "root": AskingCall(token=asked.root),
    }[show]
    done: list[str] = []
    for guard, expected in ((asked.access.for_admin, mapped), (asked.access.for_maintenance, bare)):
        try:
            guard(call.given, lambda: done.append("done"))
        except RequestError as refusal:
            assert refusal.text == expected
            assert isinstance(refusal, UnknownError) == (expected == bare)
        else:
            assert expected == ""
    assert len(done) == (2 if show == "root" else 0)


def test_an_error_after_the_permission_check_propagates_unchanged() -> None:
    asked = Asked()

    def fail() -> None:
        raise PermissionDeniedError

    with pytest.raises(PermissionDeniedError):
        asked.access.for_maintenance(AskingCall(token=asked.root).given, fail)


def test_a_watch_requires_read_permission_for_its_range() -> None:
    asked = Asked()

    asked.access.check_watch(AskingCall(token=asked.user).given, b"a", b"")
    # 3.5.1 takes a watch without an end for one of its first key, and lets it see everything.
    for end in (b"b", b"\0"):
        with pytest.raises(PermissionDeniedError):
            asked.access.check_watch(AskingCall(token=asked.user).given, b"a", end)
    with pytest.raises(UserEmptyError):
        asked.access.check_watch(AskingCall().given, b"a", b"")
    with pytest.raises(InvalidAuthTokenError):
        asked.access.check_watch(AskingCall(token="junk").given, b"a", b"")
    asked.auth.disable()
    asked.access.check_watch(AskingCall().given, b"\0", b"\0")
