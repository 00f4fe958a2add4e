"""Handlers for /v2/auth: users, roles, and authentication on or off.

Each handler builds a `Flow`: a generator that `V2Auth.run` resumes after each request to the log or password hash.
Here a flow returns the HTTP status and the JSON body.

Source: etcd server/etcdserver/api/v2http/client_auth.go.
"""

from __future__ import annotations

import posixpath
from typing import TYPE_CHECKING, Final
from urllib.parse import unquote

from balsad.base.go import json as go_json
from balsad.errors import RequestError
from balsad.server.api.v2.members import NO_CREDENTIALS, message
from balsad.server.api.web.responses import JSON, Handler, allows
from balsad.server.membership.ids import format_id
from balsad.server.observe.logs import get_logger
from balsad.server.transport.http import HttpRequest, HttpResponder
from balsad.server.v2store.access import AuthRefusalError, Role, User, decode_role, decode_user
from balsad.server.v2store.errors import V2Error

if TYPE_CHECKING:
    from balsad.server.core.service import Service
    from balsad.server.core.v2.auth import Failure, Flow, V2Auth

_log = get_logger(__name__)

PREFIX: Final = "/v2/auth"
_INVALID_JSON: Final = "Invalid JSON in request body."


class AuthHandlers:
    def __init__(self, service: Service, auth: V2Auth) -> None:
        self._service = service
        self._auth = auth
        self._headers = {"X-Etcd-Cluster-Id": format_id(service.cluster_id)}

    def mounts(self) -> dict[str, Handler]:
        return {
            f"{PREFIX}/enable": self._enable_or_disable,
            f"{PREFIX}/roles": self._roles,
            f"{PREFIX}/roles/": self._roles,
            f"{PREFIX}/users": self._users,
            f"{PREFIX}/users/": self._users,
        }

    # ---- shared by the handlers

    def _is_refused(self, request: HttpRequest, responder: HttpResponder, *methods: str) -> bool:
        """Whether the request was refused: for its method, or because the cluster version is not known yet."""
        if not self._service.cluster_version:
            message(responder, 500, "Not capable of accessing auth feature during rolling upgrades.")
            return True
        return not allows(request, responder, *methods)

    def _respond(self, request: HttpRequest, responder: HttpResponder, flow: Flow[tuple[int, str]]) -> None:
        """Respond with the flow's result if the user is root; any user may GET /enable."""
        auth = self._auth
        is_open = request.method == "GET" and request.path == f"{PREFIX}/enable"

        def checked_flow() -> Flow[tuple[int, str]]:
            check = auth.allow_user(request) if is_open else auth.allow_root(request)
            if not (yield from check):
                return 401, ""
            return (yield from flow)

        def done(response: tuple[int, str]) -> None:
            if responder.closed:
                return
            status, text = response
            if status == 401:
                message(responder, 401, NO_CREDENTIALS)
                return
            responder.respond(status, {**self._headers, **JSON}, f"{text}\n".encode() if text else b"")

        self._auth.run(checked_flow(), done, lambda failure: self._fail(responder, failure))

    def _fail(self, responder: HttpResponder, failure: Failure) -> None:
        if responder.closed:
            return
        if isinstance(failure, AuthRefusalError):
            message(responder, failure.status, failure.text, self._headers)
        elif isinstance(failure, V2Error):
            headers = {**JSON, **self._headers, "X-Etcd-Index": str(failure.index)}
            responder.respond(failure.status, headers, failure.encode() + b"\n")
        else:
            assert isinstance(failure, RequestError)
            _log.warning("v2 auth request failed", extra={"error": failure.text})
            message(responder, 500, "Internal Server Error", self._headers)

    def _name(self, request: HttpRequest, responder: HttpResponder) -> str | None:
        """The name after /users/ or /roles/, empty for the list; None if a response was already sent."""
        path = unquote(request.path, errors="surrogateescape")[len(PREFIX) :]
        pieces = posixpath.normpath(path).split("/")
        if len(pieces) > 3:
            message(responder, 400, "Invalid path")
            return None
        name = pieces[2] if len(pieces) == 3 else ""
        methods = ("GET", "PUT", "DELETE") if name else ("GET",)
        return None if self._is_refused(request, responder, *methods) else name

    # ---- handlers

    def _enable_or_disable(self, request: HttpRequest, responder: HttpResponder) -> None:
        if self._is_refused(request, responder, "GET", "PUT", "DELETE"):
            return

        def flow() -> Flow[tuple[int, str]]:
            if request.method == "GET":
                return 200, f'{{"enabled":{str(self._auth.is_enabled()).lower()}}}'
            if request.method == "PUT":
                yield from self._auth.enable()
            else:
                yield from self._auth.disable()
            return 200, ""

        self._respond(request, responder, flow())

    def _roles(self, request: HttpRequest, responder: HttpResponder) -> None:
        name = self._name(request, responder)
        if name is None:
            return
        auth = self._auth

        def flow() -> Flow[tuple[int, str]]:
            if not name:
                roles = ",".join(auth.role(role_name).encode() for role_name in auth.roles())
                return 200, f'{{"roles":[{roles}]}}'
            if request.method == "GET":
                return 200, auth.role(name).encode()
            if request.method == "DELETE":
                yield from auth.delete_role(name)
                return 200, ""
            return (yield from self._put_role(name, request))

        self._respond(request, responder, flow())

    def _put_role(self, name: str, request: HttpRequest) -> Flow[tuple[int, str]]:
        """Create a role, or update it if the body has a grant or a revoke."""
        try:
            requested = decode_role(request.body.decode("utf-8", "replace"))
        except ValueError as error:
            raise AuthRefusalError(400, _INVALID_JSON) from error
        if requested.name != name:
            raise AuthRefusalError(400, "Role JSON name does not match the name in the URL")
        if all(change is None or change.is_empty for change in (requested.grant, requested.revoke)):
            return 201, (yield from self._auth.create_role(requested)).encode()
        if not requested.permissions.is_empty:
            raise AuthRefusalError(400, "Role JSON contains both permissions and grant/revoke")
        return 200, (yield from self._auth.update_role(requested)).encode()

    def _users(self, request: HttpRequest, responder: HttpResponder) -> None:
        name = self._name(request, responder)
        if name is None:
            return
        auth = self._auth

        def flow() -> Flow[tuple[int, str]]:
            if not name:
                users = [self._with_roles(auth.user(user_name), skip_missing=True) for user_name in auth.users()]
                listed = f"[{','.join(users)}]" if users else "null"
                return 200, f'{{"users":{listed}}}'
            if request.method == "GET":
                return 200, self._with_roles(auth.user(name), skip_missing=False)
            if request.method == "DELETE":
                yield from auth.delete_user(name)
                return 200, ""
            return (yield from self._put_user(name, request))

        self._respond(request, responder, flow())

    def _with_roles(self, user: User, *, skip_missing: bool) -> str:
        """Return a user as JSON, with its roles in full.

        With `skip_missing`, a role that cannot be read is left out.
        """
        roles: list[Role] = []
        for name in user.roles or ():
            try:
                roles.append(self._auth.role(name))
            except (AuthRefusalError, V2Error):
                if not skip_missing:
                    raise
        listed = f',"roles":[{",".join(role.encode() for role in roles)}]' if roles else ""
        return f'{{"user":{go_json.quote(user.name)}{listed}}}'

    def _put_user(self, name: str, request: HttpRequest) -> Flow[tuple[int, str]]:
        """Update a user if the body has a grant or a revoke, create it if it has roles, and otherwise do either."""
        auth = self._auth
        try:
            requested = decode_user(request.body.decode("utf-8", "replace"))
        except ValueError as error:
            raise AuthRefusalError(400, _INVALID_JSON) from error
        if requested.name != name:
            raise AuthRefusalError(400, "User JSON name does not match the name in the URL")
        is_new = False
        if requested.grant or requested.revoke:
            if requested.roles:
                raise AuthRefusalError(400, "User JSON contains both roles and grant/revoke")
            user = yield from auth.update_user(requested)
        elif requested.roles:
            user = yield from auth.create_user(requested)
        else:
            user, is_new = yield from auth.create_or_update_user(requested)
        shown = User(name=user.name, roles=user.roles, grant=user.grant, revoke=user.revoke)
        return 201 if is_new else 200, shown.encode()
