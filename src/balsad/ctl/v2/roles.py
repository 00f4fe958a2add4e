"""The commands of roles. Source: etcd etcdctl/ctlv2/command/role_commands.go, client/v2/auth_role.go."""

from __future__ import annotations

from typing import Any

from balsad.base.go import json as go_json
from balsad.ctl.v2.endpoints import JSON, Request, V2ClientError, clean_path
from balsad.ctl.v2.members import check_status, read_json
from balsad.ctl.v2.session import Session
from balsad.ctl.v2.users import ask_auth, named


def _path(name: str) -> str:
    return f"/roles/{name}" if name else "/roles"


def _role_json(name: str, change: str = "") -> str:
    """The body of a PUT. `change` is a further JSON field, "grant" or "revoke", with its leading comma."""
    return f'{{"role":{go_json.quote(name)},"permissions":{{"kv":{{"read":null,"write":null}}}}{change}}}'


def list_all(session: Session) -> None:
    if session.args:
        session.give_up("No arguments accepted")
    endpoints = session.connect_for_auth()
    response = session.ask(endpoints, Request(method="GET", path="/v2/auth/roles", content_type=JSON))
    check_status(response.status, 200)
    for role in read_json(response.body).get("roles") or ():
        session.console.print(role.get("role", ""))


def add(session: Session) -> None:
    """`role add NAME`. `made=True` accepts the status 201 Created as a success too."""
    endpoints, name = named(session, "role name")
    deadline = session.deadline()
    try:
        ask_auth(session, endpoints, "GET", _path(name), deadline=deadline)
    except V2ClientError:
        pass  # expected: no role has that name
    else:
        session.give_up(f"Role {name} already exists")
    ask_auth(session, endpoints, "PUT", _path(name), _role_json(name), deadline=deadline, made=True)
    session.console.print(f"Role {name} created")


def remove(session: Session) -> None:
    endpoints, name = named(session, "role name")
    ask_auth(session, endpoints, "DELETE", _path(name), made=True)
    session.console.print(f"Role {name} removed")


def _patterns(role: dict[str, Any], kind: str) -> list[str]:
    """The key patterns of a role for one `kind` of access, "read" or "write". The server sends null for none."""
    patterns = role.get("permissions", {}).get("kv", {}).get(kind)
    return patterns if isinstance(patterns, list) else []


def get(session: Session) -> None:
    endpoints, name = named(session, "role name")
    role = ask_auth(session, endpoints, "GET", _path(name))
    session.console.print(f"Role: {role.get('role', '')}")
    for kind in ("read", "write"):
        session.console.print(f"KV {kind.capitalize()}:")
        for pattern in _patterns(role, kind):
            session.console.print(f"\t{pattern}")


def _grant_or_revoke(session: Session, action: str) -> None:
    """Change the access of a role to --path. `action` is "grant" or "revoke", and names the JSON field.

    The role is read first, only to tell the user if nothing has changed.
    """
    flags = session.flags
    path = flags.text("path")
    if not path:
        session.give_up("No path specified; please use `--path`")
    if clean_path(path) != path:
        session.give_up(f"Not canonical path; please use `--path={clean_path(path)}`")
    chosen = [name for name in ("read", "write", "readwrite") if flags.on(name)]
    if len(chosen) != 1:
        session.give_up("Please specify exactly one of --read, --write or --readwrite")
    endpoints, name = named(session, "role name")
    deadline = session.deadline()
    granted = go_json.string_array([path])
    read = granted if chosen[0] in ("read", "readwrite") else "null"
    write = granted if chosen[0] in ("write", "readwrite") else "null"
    change = f',"{action}":{{"kv":{{"read":{read},"write":{write}}}}}'
    before = ask_auth(session, endpoints, "GET", _path(name), deadline=deadline)
    after = ask_auth(session, endpoints, "PUT", _path(name), _role_json(name, change), deadline=deadline)
    unchanged = f"Role unchanged; already {action.removesuffix('e')}ed" if before == after else ""
    session.console.print(f"{unchanged}Role {name} updated")


def grant(session: Session) -> None:
    _grant_or_revoke(session, "grant")


def revoke(session: Session) -> None:
    _grant_or_revoke(session, "revoke")
