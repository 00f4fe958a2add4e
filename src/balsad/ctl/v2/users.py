"""The commands of users, and auth enable and disable.

Source: etcd etcdctl/ctlv2/command/user_commands.go, auth_commands.go, client/v2/auth_user.go.
"""

from __future__ import annotations

from typing import Any, Final

from balsad.base.go import json as go_json
from balsad.ctl.v2.endpoints import JSON, EndpointError, Endpoints, Request
from balsad.ctl.v2.members import read_json
from balsad.ctl.v2.session import Session

_PREFIX: Final = "/v2/auth"


def ask_auth(
    session: Session,
    endpoints: Endpoints,
    method: str,
    path: str,
    body: str | None = None,
    *,
    deadline: float | None = None,
    made: bool = False,
) -> dict[str, Any]:
    """Ask the API of users and roles. `made`: status 201 is a success too. Raises V2ClientError."""
    request = Request(method=method, path=_PREFIX + path, body=body, content_type=JSON if body is not None else "")
    response = session.ask(endpoints, request, deadline)
    if response.status != 200 and not (made and response.status == 201):
        raise EndpointError(read_json(response.body).get("message", ""))
    return read_json(response.body) if response.body else {}


def named(session: Session, what: str = "username") -> tuple[Endpoints, str]:
    """The endpoints, and the one argument, which is a name."""
    if len(session.args) != 1:
        session.give_up(f"Please provide a {what}")
    return session.connect_for_auth(), session.args[0]


def _user_json(name: str, password: str = "", change: tuple[str, list[str]] | None = None) -> str:
    """Return the body of a request about a user. `change` is "grant" or "revoke", with the roles."""
    parts = [f'"user":{go_json.quote(name)}']
    if password:
        parts.append(f'"password":{go_json.quote(password)}')
    parts.append('"roles":null')
    if change is not None:
        action, roles = change
        parts.append(f'"{action}":{go_json.string_array(roles)}')
    return f"{{{','.join(parts)}}}"


def _path(name: str) -> str:
    return f"/users/{name}" if name else "/users"


def _change(session: Session, endpoints: Endpoints, name: str, body: str, *, made: bool = False) -> None:
    ask_auth(session, endpoints, "PUT", _path(name), body, made=made)


def add(session: Session) -> None:
    endpoints, text = named(session)
    name, password = session.user_and_password("New password: ", text)
    _change(session, endpoints, name, _user_json(name, password), made=True)
    session.console.print(f"User {name} created")


def change_password(session: Session) -> None:
    from balsad.ctl.password import ask

    endpoints, name = named(session)
    password = ask(session.console, "New password: ")
    _change(session, endpoints, name, _user_json(name, password))
    session.console.print("Password updated")


def remove(session: Session) -> None:
    endpoints, name = named(session)
    ask_auth(session, endpoints, "DELETE", _path(name), made=True)
    session.console.print(f"User {name} removed")


def get(session: Session) -> None:
    endpoints, name = named(session)
    body = ask_auth(session, endpoints, "GET", _path(name))
    roles = [role if isinstance(role, str) else role.get("role", "") for role in body.get("roles") or ()]
    session.console.print(f"User: {body.get('user', '')}")
    session.console.print(f"Roles: {' '.join(roles)}")


def list_all(session: Session) -> None:
    if session.args:
        session.give_up("No arguments accepted")
    endpoints = session.connect_for_auth()
    body = ask_auth(session, endpoints, "GET", "/users")
    for user in body.get("users") or ():
        session.console.print(user.get("user", ""))


def _grant_or_revoke(session: Session, action: str) -> None:
    roles = session.flags.texts("roles")
    if not roles:
        session.give_up("No roles specified; please use `--roles`")
    endpoints, name = named(session)
    _change(session, endpoints, name, _user_json(name, change=(action, roles)))
    session.console.print(f"User {name} updated")


def grant(session: Session) -> None:
    _grant_or_revoke(session, "grant")


def revoke(session: Session) -> None:
    _grant_or_revoke(session, "revoke")


def _switch(session: Session, method: str, message: str) -> None:
    """Enable authentication with the method PUT, or disable it with DELETE, and print `message`."""
    if session.args:
        session.give_up("No arguments accepted")
    endpoints = session.connect_for_auth()
    ask_auth(session, endpoints, method, "/enable", made=True)
    session.console.print(message)


def enable_auth(session: Session) -> None:
    _switch(session, "PUT", "Authentication Enabled")


def disable_auth(session: Session) -> None:
    _switch(session, "DELETE", "Authentication Disabled")
