"""Users and roles of the v2 API: kept in the v2 tree, changed through the log.

    a flow is a generator: it yields what it needs, and is resumed with the result
        Request   goes through the log     Event back, V2Error or RequestError thrown in
        Hash      bcrypt, in a thread      the hash back
        Check     bcrypt, in a thread      whether the password matches

    authentication
      off               all requests
      on for v3         v3's root: everything; users of v2 as below, if it is on for v2, too; no others
      on for v2         no Authorization: the user of the client's certificate, if it may authenticate one; else guest,
                        unless it is on for v3, too
                        Authorization: Basic ...: the roles of that user, if the password is right

Source: etcd server/etcdserver/api/v2auth/auth.go, auth_requests.go, v2http/client_auth.go.
"""

from __future__ import annotations

import base64
import binascii
import contextlib
from collections.abc import Callable, Generator, Iterator
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final, TypeAlias, TypeVar

from balsad.base.error_values import without_frames
from balsad.errors import RequestError
from balsad.server.auth.identity import Identity
from balsad.server.auth.passwords import SALT_BYTES, hash_password, matches, new_salt
from balsad.server.observe.logs import get_logger
from balsad.server.v2store import errors
from balsad.server.v2store.access import (
    GUEST,
    GUEST_ROLE,
    ROOT,
    ROOT_ROLE,
    AuthRefusalError,
    Role,
    User,
    conflict,
    decode_role,
    decode_user,
)
from balsad.server.v2store.errors import V2Error
from balsad.server.v2store.events import Event
from balsad.server.v2store.requests import Request

if TYPE_CHECKING:
    from balsad.server.auth.store import AuthStore
    from balsad.server.core.passwords import PasswordRequests
    from balsad.server.core.v2.requests import V2Requests
    from balsad.server.env.protocols import Random
    from balsad.server.transport.http import HttpRequest

_PREFIX: Final = "/2"
_BCRYPT_COST: Final = 10
log = get_logger(__name__)

T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class Hash:
    password: str


@dataclass(frozen=True, slots=True)
class Check:
    password: bytes
    hashed: bytes


Flow: TypeAlias = Generator[Request | Hash | Check, Any, T]
Failure: TypeAlias = AuthRefusalError | V2Error | RequestError


class V2Auth:
    def __init__(
        self,
        requests: V2Requests,
        v3_auth: AuthStore,
        passwords: PasswordRequests,
        random: Random,
        *,
        client_cert_auth: bool,
    ) -> None:
        self._requests = requests
        self._v3_auth = v3_auth
        self._passwords = passwords
        self._random = random
        self._client_cert_auth = client_cert_auth
        self._has_directories = False

    # ---- running a flow

    def run(self, flow: Flow[T], done: Callable[[T], None], failed: Callable[[Failure], None]) -> None:
        """Run a flow; steps that need no waiting run at once."""
        self._resume(flow, None, done, failed)

    def _resume(
        self, flow: Flow[T], response: object, done: Callable[[T], None], failed: Callable[[Failure], None]
    ) -> None:
        """Send `response` into the flow, or throw it if it is an error, and start the step that the flow yields next.

        The loop repeats only if that step is refused at once: the refusal is then thrown into the flow.
        """

        def proceed(response: object) -> None:
            self._resume(flow, response, done, failed)

        while True:
            try:
                step = flow.throw(response) if isinstance(response, Exception) else flow.send(response)
            except StopIteration as end:
                done(end.value)
                return
            except (AuthRefusalError, V2Error, RequestError) as refusal:
                failed(without_frames(refusal))
                return
            finally:
                if isinstance(response, Exception):
                    without_frames(response)
            try:
                if isinstance(step, Request):
                    self._requests.submit(step, proceed)
                else:
                    self._compute(step, proceed)
            except RequestError as error:
                response = without_frames(error)
                continue
            return

    def _compute(self, step: Hash | Check, done: Callable[[object], None]) -> None:
        """Raises TooManyRequestsError."""
        if isinstance(step, Check):
            password, hashed = step.password, step.hashed
            self._passwords.in_thread(lambda: matches(password, hashed), done)
            return
        secret = step.password.encode("utf-8", "surrogateescape")
        salt = new_salt(self._random.token_bytes(SALT_BYTES), _BCRYPT_COST)
        self._passwords.in_thread(lambda: hash_password(secret, salt).decode(), done)

    # ---- the tree

    def _read(self, path: str) -> Event:
        """Read this member's tree. Raises V2Error."""
        return self._requests.read(Request(path=_PREFIX + path))

    def _ask(self, method: str, path: str, **fields: Any) -> Generator[Request, Event, Event]:
        """Send a request through the log and return its event. `path` is relative to the auth data in the tree."""
        return (yield Request(method=method, path=_PREFIX + path, **fields))

    def _ensure_directories(self) -> Flow[None]:
        if self._has_directories:
            return
        wanted: list[tuple[str, dict[str, Any]]] = [(path, {"dir": True}) for path in ("", "/users/", "/roles/")]
        for path, fields in [*wanted, ("/enabled", {"val": "false"})]:
            try:
                yield from self._ask("PUT", path, prev_exist=False, **fields)
            except V2Error as error:
                if error.code != errors.NODE_EXIST:
                    raise
        self._has_directories = True

    def _put(self, path: str, text: str, *, exists: bool) -> Flow[None]:
        """Write a record. With `exists` it must exist already, and without, it must not."""
        yield from self._ensure_directories()
        yield from self._ask("PUT", path, val=text, prev_exist=exists)

    def _delete(self, path: str) -> Flow[None]:
        yield from self._ensure_directories()
        yield from self._ask("DELETE", path, prev_exist=True)

    def _names(self, path: str) -> list[str]:
        """Raises V2Error."""
        try:
            nodes = self._read(path).node.nodes
        except V2Error as error:
            if error.code != errors.KEY_NOT_FOUND:
                raise
            return []
        return sorted(node.key.rpartition("/")[2] for node in nodes or ())

    # ---- reading

    def is_enabled(self) -> bool:
        try:
            return self._read("/enabled").node.value == "true"
        except V2Error:
            return False

    def users(self) -> list[str]:
        return self._names("/users")

    def roles(self) -> list[str]:
        return sorted([ROOT, *self._names("/roles")])

    def user(self, name: str) -> User:
        """Raises AuthRefusalError, V2Error."""
        _refuse_path(name, "User")
        with _missing(f"User {name} does not exist."):
            return _stored_user(self._read(f"/users/{name}"))

    def role(self, name: str) -> Role:
        """Raises AuthRefusalError, V2Error."""
        if name == ROOT:
            return ROOT_ROLE
        _refuse_path(name, "Role")
        with _missing(f"Role {name} does not exist."):
            return _stored_role(self._read(f"/roles/{name}"))

    def _agreed_user(self, name: str) -> Flow[User]:
        """Read a user through the log (QGET), so that it is current. `user` reads only this member's tree."""
        with _missing(f"User {name} does not exist."):
            return _stored_user((yield from self._ask("QGET", f"/users/{name}")))

    def _agreed_role(self, name: str) -> Flow[Role]:
        with _missing(f"Role {name} does not exist."):
            return _stored_role((yield from self._ask("QGET", f"/roles/{name}")))

    # ---- users

    def create_user(self, user: User) -> Flow[User]:
        if user.name == ROOT:
            user = user.with_root_role()
        if not user.password:
            raise AuthRefusalError(400, f"auth: Cannot create user {user.name} with an empty password")
        hashed = yield Hash(user.password)
        new_user = User(name=user.name, password=hashed, roles=user.roles, grant=user.grant, revoke=user.revoke)
        with _reported_as(errors.NODE_EXIST, conflict(f"User {user.name} already exists.")):
            yield from self._put(f"/users/{user.name}", new_user.encode(), exists=False)
        log.info("created a user", extra={"user-name": user.name})
        return new_user

    def create_or_update_user(self, user: User) -> Flow[tuple[User, bool]]:
        """Create or update a user; returns it, and whether it is new."""
        try:
            yield from self._agreed_user(user.name)
        except (AuthRefusalError, V2Error, RequestError):
            return (yield from self.create_user(user)), True
        return (yield from self.update_user(user)), False

    def update_user(self, change: User) -> Flow[User]:
        before = yield from self._agreed_user(change.name)
        hashed = (yield Hash(change.password)) if change.password else ""
        after = before.merged(change, hashed)
        if after == before:
            raise AuthRefusalError(400, "auth: User not updated. Use grant/revoke/password to update the user.")
        yield from self._put(f"/users/{change.name}", after.encode(), exists=True)
        log.info("updated a user", extra={"user-name": change.name})
        return after

    def delete_user(self, name: str) -> Flow[None]:
        if name == ROOT and self.is_enabled():
            raise AuthRefusalError(403, "auth: Cannot delete root user while auth is enabled.")
        with _missing(f"User {name} does not exist"):
            yield from self._delete(f"/users/{name}")
        log.info("deleted a user", extra={"user-name": name})

    # ---- roles

    def create_role(self, role: Role) -> Flow[Role]:
        _refuse_root(role.name)
        with _reported_as(errors.NODE_EXIST, conflict(f"Role {role.name} already exists.")):
            yield from self._put(f"/roles/{role.name}", role.encode(), exists=False)
        log.info("created a new role", extra={"role-name": role.name})
        return role

    def update_role(self, change: Role) -> Flow[Role]:
        _refuse_root(change.name)
        before = yield from self._agreed_role(change.name)
        after = before.merged(change)
        if after == before:
            raise AuthRefusalError(400, "auth: Role not updated. Use grant/revoke to update the role.")
        yield from self._put(f"/roles/{change.name}", after.encode(), exists=True)
        log.info("updated a new role", extra={"role-name": change.name})
        return after

    def delete_role(self, name: str) -> Flow[None]:
        _refuse_root(name)
        with _missing(f"Role {name} doesn't exist."):
            yield from self._delete(f"/roles/{name}")
        log.info("delete a new role", extra={"role-name": name})

    # ---- on and off

    def enable(self) -> Flow[None]:
        if self.is_enabled():
            raise conflict("already enabled")
        try:
            yield from self._agreed_user(ROOT)
        except (AuthRefusalError, V2Error, RequestError) as error:
            raise conflict("No root user available, please create one") from error
        try:
            yield from self._agreed_role(GUEST)
        except (AuthRefusalError, V2Error, RequestError):
            log.info("no guest role access found; creating default", extra={"role-name": GUEST})
            yield from self.create_role(GUEST_ROLE)
        yield from self._put("/enabled", "true", exists=True)
        log.info("enabled auth")

    def disable(self) -> Flow[None]:
        if not self.is_enabled():
            raise conflict("already disabled")
        yield from self._put("/enabled", "false", exists=True)
        log.info("disabled auth")

    # ---- authorization

    def allow_user(self, request: HttpRequest) -> Flow[bool]:
        """Whether the request may read members and statistics. Every request may while v3's authentication is off."""
        if not self._v3_auth.enabled or (yield from self._is_v3_root(request)):
            return True
        return self.is_enabled() and (yield from self._find_user(request)) is not None

    def allow_root(self, request: HttpRequest) -> Flow[bool]:
        """Whether the request's user has the role root."""
        asks_v3 = self._v3_auth.enabled
        if asks_v3 and (yield from self._is_v3_root(request)):
            return True
        if not self.is_enabled():
            return not asks_v3
        user = yield from self._find_user(request)
        if user is None:
            return False
        if ROOT in (user.roles or ()):
            return True
        log.warning(
            "a user does not have root role for resource",
            extra={"root-user": user.name, "root-role-name": ROOT, "resource-path": request.path},
        )
        return False

    def allow_key(self, request: HttpRequest, key: str, *, recursive: bool) -> Flow[bool]:
        """Whether the request may read or, by its method, write the key."""
        asks_v3 = self._v3_auth.enabled
        if asks_v3 and (yield from self._is_v3_root(request)):
            return True
        if not self.is_enabled():
            return not asks_v3
        write = request.method not in ("GET", "HEAD")
        user: User | None
        if request.headers.get("authorization"):
            user = yield from self._user_by_password(request)
            if user is None:
                return False
        else:
            user = self._user_by_certificate(request) if self._client_cert_auth else None
            if user is None:
                return not asks_v3 and self._allows_guest(key, write=write)
        for name in user.roles or ():
            try:
                if self.role(name).allows(key, write=write, recursive=recursive):
                    return True
            except (AuthRefusalError, V2Error):
                continue
        log.warning("invalid access for user on key", extra={"user-name": user.name, "key": key})
        return False

    def _allows_guest(self, key: str, *, write: bool) -> bool:
        try:
            if self.role(GUEST).allows(key, write=write):
                return True
        except (AuthRefusalError, V2Error):
            return False
        log.warning("invalid access for a guest role on key", extra={"role-name": GUEST, "key": key})
        return False

    def _is_v3_root(self, request: HttpRequest) -> Flow[bool]:
        """Whether the request comes from a v3 user with the role root, by password or certificate."""
        auth = self._v3_auth
        given = basic_auth(request.headers.get("authorization", ""))
        if given is not None:
            name = given[0]
        elif self._client_cert_auth and request.secure and not request.headers.get("authorization"):
            name = request.peer_name
        else:
            return False
        if not auth.is_admin(Identity(name, auth.revision)):
            return False
        if given is None:
            return True
        try:
            hashed, _ = auth.password_of(name)
        except RequestError:
            return False
        return bool((yield Check(given[1], hashed)))

    def _find_user(self, request: HttpRequest) -> Flow[User | None]:
        if not request.headers.get("authorization") and self._client_cert_auth:
            return self._user_by_certificate(request)
        return (yield from self._user_by_password(request))

    def _user_by_certificate(self, request: HttpRequest) -> User | None:
        if not request.secure or not request.peer_name:
            return None
        try:
            return self.user(request.peer_name)
        except (AuthRefusalError, V2Error):
            return None

    def _user_by_password(self, request: HttpRequest) -> Flow[User | None]:
        given = basic_auth(request.headers.get("authorization", ""))
        if given is None:
            log.warning("malformed basic auth encoding")
            return None
        name, password = given
        try:
            user = self.user(name)
        except (AuthRefusalError, V2Error):
            return None
        if (yield Check(password, user.password.encode())):
            return user
        log.warning("incorrect password", extra={"user-name": name})
        return None


def basic_auth(header: str) -> tuple[str, bytes] | None:
    """Name and password from a `Basic ...` header, None for another one. Source: Go net/http parseBasicAuth."""
    kind, _, rest = header.partition(" ")
    if kind.lower() != "basic":
        return None
    try:
        name, colon, password = base64.b64decode(rest, validate=True).partition(b":")
    except (binascii.Error, ValueError):
        return None
    return (name.decode("utf-8", "surrogateescape"), password) if colon else None


@contextlib.contextmanager
def _reported_as(code: int, refusal: AuthRefusalError) -> Iterator[None]:
    """Replace the tree's error of this code by `refusal`."""
    try:
        yield
    except V2Error as error:
        if error.code == code:
            # A new one: its traceback will refer to `refusal`.
            raise AuthRefusalError(refusal.status, refusal.text) from error
        raise


def _missing(text: str) -> contextlib.AbstractContextManager[None]:
    return _reported_as(errors.KEY_NOT_FOUND, AuthRefusalError(404, f"auth: {text}"))


def _refuse_path(name: str, kind: str) -> None:
    """Refuse a name with a slash, which would lead to another place in the tree.

    In etcd, a user who may write a key can write a user record into it, and log in as `../../1/KEY`.
    """
    if "/" in name:
        raise AuthRefusalError(404, f"auth: {kind} {name} does not exist.")


def _refuse_root(name: str) -> None:
    if name == ROOT:
        raise AuthRefusalError(403, f"auth: Cannot modify role {name}: is root role.")


def _stored_user(event: Event) -> User:
    try:
        user = decode_user(event.node.value or "")
    except ValueError as error:
        raise V2Error(errors.RAFT_INTERNAL, "a user that is not valid JSON") from error
    return user.with_root_role() if user.name == ROOT else user


def _stored_role(event: Event) -> Role:
    try:
        return decode_role(event.node.value or "")
    except ValueError as error:
        raise V2Error(errors.RAFT_INTERNAL, "a role that is not valid JSON") from error
