"""The commands of keys and directories.

Source: etcd etcdctl/ctlv2/command/*_command.go, format.go, client/v2/keys.go.
"""

from __future__ import annotations

import json
from dataclasses import dataclass
from typing import Any, Final
from urllib.parse import urlencode

from balsad.base.go import json as go_json
from balsad.base.go.quote import quote_go
from balsad.ctl.console import EXIT_BAD_ARGS, read_all_stdin
from balsad.ctl.v2.endpoints import FORM, EndpointError, Endpoints, HttpResponse, Request, V2ClientError
from balsad.ctl.v2.session import Session

_PREFIX: Final = "/v2/keys"
_INVALID: Final = "client: response is invalid json. The endpoint is probably not valid etcd cluster endpoint"

Node = dict[str, Any]


@dataclass(frozen=True, slots=True)
class Response:
    """The server's response to a request."""

    action: str
    node: Node
    prev_node: Node | None
    index: int


def key_path(key: str) -> str:
    return _PREFIX + (key if key.startswith("/") or not key else f"/{key}")


def read_response(response: HttpResponse) -> Response:
    """Read a response. Raises EndpointError for a refusal, or if it is not etcd's."""
    try:
        parsed = json.loads(response.body.decode("utf-8", "surrogateescape"))
        if response.status in (200, 201):
            return Response(parsed["action"], parsed["node"], parsed.get("prevNode"), response.etcd_index)
        code, message, index = parsed["errorCode"], parsed["message"], parsed["index"]
    except (ValueError, KeyError, TypeError) as error:
        raise EndpointError(_INVALID) from error
    raise EndpointError(f"{code}: {message} ({parsed.get('cause', '')}) [{index}]")


def _send_to(session: Session, endpoints: Endpoints, request: Request) -> Response:
    """Send a request and return its response. Any error ends the command."""
    try:
        return read_response(session.ask(endpoints, request))
    except V2ClientError as error:
        session.fail(error)


def _form(**fields: str) -> str:
    return urlencode(sorted(fields.items()), errors="surrogateescape")


def _put(
    session: Session,
    key: str,
    value: str | None,
    *,
    prev_exist: str = "",
    prev_value: str = "",
    prev_index: int = 0,
) -> Request:
    """Put a file, or without a value a directory.

    The `prev_` arguments are conditions of the write. `prev_exist` is "true" if the key must exist, "false" if it must
    not, and empty for no condition.
    """
    query: dict[str, str] = {}
    form: dict[str, str] = {}
    if value is None:
        query["dir"] = "true"
    else:
        form["value"] = value
        if prev_value:
            query["prevValue"] = prev_value
    if prev_index:
        query["prevIndex"] = str(prev_index)
    if prev_exist:
        query["prevExist"] = prev_exist
    ttl_s = session.flags.number("ttl")
    if ttl_s > 0:
        form["ttl"] = str(ttl_s)
    return Request(
        method="PUT",
        path=key_path(key),
        query=query,
        body=_form(**form),
        content_type=FORM,
        once=prev_exist == "false",
    )


def _value(session: Session) -> str:
    """The second argument, or all of standard input."""
    if len(session.args) > 2:
        # etcdctl silently drops the rest of such a value.
        session.fail(f"{quote_go(session.args[2])} is unexpected: quote a value that contains spaces", EXIT_BAD_ARGS)
    if len(session.args) > 1:
        return session.args[1]
    session.console.flush()
    text = read_all_stdin().decode("utf-8", "surrogateescape")
    if not text:
        session.fail("value required", EXIT_BAD_ARGS)
    return text


def _value_command(session: Session, *, prev_exist: str = "", prev_value: str = "", prev_index: int = 0) -> None:
    """Write the key and value of the arguments under the conditions of `_put`, and print the response."""
    endpoints = session.connect()
    key = session.key()
    request = _put(session, key, _value(session), prev_exist=prev_exist, prev_value=prev_value, prev_index=prev_index)
    print_response(session, _send_to(session, endpoints, request))


def set_key(session: Session) -> None:
    flags = session.flags
    _value_command(session, prev_value=flags.text("swap-with-value"), prev_index=flags.index("swap-with-index"))


def update(session: Session) -> None:
    _value_command(session, prev_exist="true")


def make(session: Session) -> None:
    """Run `mk`: create a key that must not exist, or with --in-order a numbered key in a directory."""
    if not session.flags.on("in-order"):
        _value_command(session, prev_exist="false")
        return
    endpoints = session.connect()
    key = session.key()
    form = {"value": _value(session)}
    if session.flags.number("ttl") > 0:
        form["ttl"] = str(session.flags.number("ttl"))
    request = Request(method="POST", path=key_path(key), body=_form(**form), content_type=FORM)
    print_response(session, _send_to(session, endpoints, request))


def _dir_command(session: Session, prev_exist: str) -> None:
    endpoints = session.connect()
    response = _send_to(session, endpoints, _put(session, session.key(), None, prev_exist=prev_exist))
    if session.output != "simple":
        print_response(session, response)


def make_dir(session: Session) -> None:
    _dir_command(session, "false")


def set_dir(session: Session) -> None:
    _dir_command(session, "")


def update_dir(session: Session) -> None:
    _dir_command(session, "true")


def _delete(session: Session, query: dict[str, str]) -> None:
    endpoints = session.connect()
    request = Request(method="DELETE", path=key_path(session.key()), query=query, content_type=FORM, once=True)
    response = _send_to(session, endpoints, request)
    if not response.node.get("dir") or session.output != "simple":
        print_response(session, response)


def remove(session: Session) -> None:
    flags = session.flags
    query: dict[str, str] = {}
    if flags.text("with-value"):
        query["prevValue"] = flags.text("with-value")
    if flags.index("with-index"):
        query["prevIndex"] = str(flags.index("with-index"))
    for name in ("dir", "recursive"):
        if flags.on(name):
            query[name] = "true"
    _delete(session, query)


def remove_dir(session: Session) -> None:
    _delete(session, {"dir": "true"})


def _read(session: Session, endpoints: Endpoints, key: str, *, recursive: bool) -> Response:
    flags = session.flags
    query = {
        "recursive": str(recursive).lower(),
        "sorted": str(flags.on("sort")).lower(),
        "quorum": str(flags.on("quorum")).lower(),
    }
    return _send_to(session, endpoints, Request(method="GET", path=key_path(key), query=query))


def get(session: Session) -> None:
    endpoints = session.connect()
    response = _read(session, endpoints, session.key(), recursive=False)
    if response.node.get("dir"):
        session.give_up(f"{response.node.get('key', '')}: is a directory")
    print_response(session, response)


def list_dir(session: Session) -> None:
    endpoints = session.connect()
    key = session.args[0] if session.args else "/"
    response = _read(session, endpoints, key, recursive=session.flags.on("recursive"))
    if session.output != "simple":
        print_response(session, response)
        return
    if not response.node.get("dir"):
        session.console.print(response.node.get("key", ""))
    _print_keys(session, response.node)


def _print_keys(session: Session, above: Node) -> None:
    """Print the keys of all nodes below a directory, depth first."""
    with_slash = session.flags.on("p")
    waiting = list(reversed(above.get("nodes") or ()))
    while waiting:
        node = waiting.pop()
        session.console.print(node.get("key", "") + ("/" if with_slash and node.get("dir") else ""))
        waiting += reversed(node.get("nodes") or ())


def print_response(session: Session, response: Response) -> None:
    """Print a response in the format of --output."""
    node, prev_node, print_line = response.node, response.prev_node, session.console.print
    if session.output == "simple":
        if response.action == "delete":
            print_line(f"PrevNode.Value: {(prev_node or {}).get('value', '')}")
        else:
            print_line(node.get("value", ""))
    elif session.output == "extended":
        print_line(f"Key: {node.get('key', '')}")
        print_line(f"Created-Index: {node.get('createdIndex', 0)}")
        print_line(f"Modified-Index: {node.get('modifiedIndex', 0)}")
        if prev_node is not None:
            print_line(f"PrevNode.Value: {prev_node.get('value', '')}")
        print_line(f"TTL: {node.get('ttl', 0)}")
        print_line(f"Index: {response.index}")
        if response.action != "delete":
            print_line("")
            print_line(node.get("value", ""))
    elif session.output == "json":
        action = go_json.quote(response.action)
        print_line(f'{{"action":{action},"node":{_node_json(node)},"prevNode":{_node_json(prev_node)}}}')
    else:
        session.console.error(f"Unsupported output format: {session.output}")


def _node_json(node: Node | None) -> str:
    if node is None:
        return "null"
    nodes = "null"
    if node.get("nodes") is not None:
        nodes = f"[{','.join(_node_json(child) for child in node['nodes'])}]"
    parts = [
        f'"key":{go_json.quote(node.get("key", ""))}',
        *(['"dir":true'] if node.get("dir") else []),
        f'"value":{go_json.quote(node.get("value", ""))}',
        f'"nodes":{nodes}',
        f'"createdIndex":{node.get("createdIndex", 0)}',
        f'"modifiedIndex":{node.get("modifiedIndex", 0)}',
    ]
    if node.get("expiration") is not None:
        parts.append(f'"expiration":{go_json.quote(node["expiration"])}')
    if node.get("ttl"):
        parts.append(f'"ttl":{node["ttl"]}')
    return f"{{{','.join(parts)}}}"
