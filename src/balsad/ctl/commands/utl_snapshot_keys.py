"""`etcdutl snapshot get` and `ls`: read keys from a snapshot file without a server."""

from __future__ import annotations

from balsad.base.go.quote import quote_go
from balsad.client.encoding import decode
from balsad.client.kv import OPEN_END, prefix_end
from balsad.client.messages import KeyValue
from balsad.ctl.console import EXIT_BAD_ARGS, EXIT_ERROR, Failure, expect
from balsad.ctl.context import Context
from balsad.ctl.go_text import bytes_of


def get(context: Context, args: list[str]) -> None:
    expect(args, 2, "snapshot get requires two arguments: a file and a key")
    path, key = args
    kvs = _range(context, path, bytes_of(key), b"", keys_only=False)
    if not kvs:
        raise Failure(EXIT_ERROR, f"{path} has no key {quote_go(key)}: `etcdutl snapshot ls {path}` lists the keys")
    context.console.write(decode(KeyValue, kvs[0]).value)


def list_keys(context: Context, args: list[str]) -> None:
    if not 1 <= len(args) <= 2:
        raise Failure(EXIT_BAD_ARGS, "snapshot ls requires a file, and takes a prefix")
    prefix = bytes_of(args[1]) if len(args) > 1 else b""
    end = prefix_end(prefix) if prefix else OPEN_END
    for kv in _range(context, args[0], prefix or b"\0", end, keys_only=True):
        context.console.write(decode(KeyValue, kv).key + b"\n")


def _range(context: Context, path: str, key: bytes, end: bytes, *, keys_only: bool) -> list[bytes]:
    from balsad.server.offline.db_store import open_store

    revision = context.flags.number("rev")
    with open_store(path) as store:
        return list(store.range(key, end, revision=revision, keys_only=keys_only).kvs)
