"""A small in-memory S3 server. `Habits` selects which quirks of real implementations it has.

It implements the calls that the obstore package makes: put, get, head, list, and single and bulk delete. It does not
check signatures.
"""

from __future__ import annotations

import base64
import hashlib
import re
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from email.utils import formatdate
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from urllib.parse import parse_qs, unquote, urlsplit
from xml.sax.saxutils import escape


@dataclass
class Habits:
    """What the store does other than Amazon's."""

    conditions: str = "kept"
    """Puts with `If-None-Match`: "kept", "ignored" or "refused"."""
    conflicts: int = 0
    """How many puts of a manifest are answered with 409: try again."""
    resets: list[str] = field(default_factory=list)
    """For each of the next puts, whether its connection is closed "before" or "after" the object is stored."""
    exceeds_quota: bool = False
    """Puts fail with 403, as in Ceph."""
    bad_requests: list[str] = field(default_factory=list)
    """The next puts fail with 400 and these codes."""
    may_delete: bool = True
    is_full: bool = False
    wants_checksum: bool = False
    wants_virtual_host: bool = False
    has_bulk_delete: bool = True
    is_versioned: bool = False
    missing_is_error: bool = False
    """Deleting a missing object fails with 404, as at Google."""
    loses: str = ""
    """Objects whose name matches are taken and not kept."""
    objects: dict[str, bytes] = field(default_factory=dict)
    archived: set[str] = field(default_factory=set)
    """Objects in Glacier."""
    hosts: set[str] = field(default_factory=set)


@contextmanager
def object_store(habits: Habits, host: str = "127.0.0.1") -> Iterator[tuple[str, dict[str, Any]]]:
    """The store, as `open_target` takes it."""
    lock = threading.Lock()

    class Handler(_Handler):
        store = habits
        writing = lock

    server = ThreadingHTTPServer((host, 0), Handler)
    threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
    try:
        settings = {"endpoint": f"http://{host}:{server.server_port}", "region": "us-east-1"}
        yield "s3://backups/etcd/prod", {**settings, "access-key-id": "testing", "secret-access-key": "testing"}
    finally:
        server.shutdown()
        server.server_close()


class _Handler(BaseHTTPRequestHandler):
    store: Habits
    writing: threading.Lock
    protocol_version = "HTTP/1.1"

    def log_message(self, format: str, *args: object) -> None:
        pass

    def _name(self) -> str:
        """The object's name; the bucket is in the path, or in the host's name."""
        host = self.headers.get("Host", "").partition(":")[0]
        self.store.hosts.add(host)
        path = unquote(urlsplit(self.path).path).lstrip("/")
        return path if host.startswith("backups.") else path.partition("/")[2]

    def _respond(self, status: int, body: bytes = b"", **headers: str) -> None:
        self.send_response(status)
        for name, value in headers.items():
            self.send_header(name.replace("_", "-"), value)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body)

    def _refuse(self, status: int, code: str, message: str) -> None:
        self._respond(status, f"<Error><Code>{code}</Code><Message>{message}</Message></Error>".encode())

    def _is_at_wrong_address(self) -> bool:
        if self.store.wants_virtual_host and not self.headers.get("Host", "").startswith("backups."):
            self._refuse(403, "SecondLevelDomainForbidden", "Please use virtual hosted style to access.")
            return True
        return False

    def do_PUT(self) -> None:
        data = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        name, store = self._name(), self.store
        checked = self.headers.get("Content-MD5") or self.headers.get("x-amz-checksum-sha256")
        if self._is_at_wrong_address():
            return
        reset = store.resets.pop(0) if store.resets else ""
        if reset:
            if reset == "after":
                store.objects.setdefault(name, data)
            self.close_connection = True
            return
        if store.bad_requests:
            self._refuse(400, store.bad_requests.pop(0), "The request has failed")
            return
        if store.exceeds_quota:
            self._refuse(403, "QuotaExceeded", "")
            return
        if store.is_full:
            self._refuse(507, "XMinioStorageFull", "Storage backend has reached its minimum free drive threshold.")
            return
        if store.wants_checksum and checked not in (
            base64.b64encode(hashlib.sha256(data).digest()).decode(),
            base64.b64encode(hashlib.md5(data).digest()).decode(),
        ):
            text = "Content-MD5 OR x-amz-checksum- HTTP header is required for Put Object requests with Object Lock"
            self._refuse(400, "InvalidRequest", text)
            return
        with self.writing:
            if self.headers.get("If-None-Match"):
                if store.conditions == "refused":
                    text = "A header you provided implies functionality that is not implemented"
                    self._refuse(501, "NotImplemented", text)
                    return
                if name.endswith("manifest.json") and store.conflicts:
                    store.conflicts -= 1
                    self._refuse(409, "ConditionalRequestConflict", "The conditional request cannot succeed")
                    return
                if store.conditions == "kept" and name in store.objects:
                    self._refuse(412, "PreconditionFailed", "At least one of the pre-conditions did not hold")
                    return
            if not (store.loses and re.search(store.loses, name)):
                store.objects[name] = data
        version = {"x_amz_version_id": "1"} if store.is_versioned else {}
        self._respond(200, ETag=f'"{hashlib.md5(data).hexdigest()}"', **version)

    def do_GET(self) -> None:
        if self._is_at_wrong_address():
            return
        name, asked = self._name(), parse_qs(urlsplit(self.path).query)
        if "list-type" in asked:
            self._list(asked.get("prefix", [""])[0])
            return
        if name in self.store.archived:
            self._refuse(403, "InvalidObjectState", "The operation is not valid for the object's storage class")
            return
        data = self.store.objects.get(name)
        if data is None:
            self._refuse(404, "NoSuchKey", "The specified key does not exist.")
            return
        self._respond(200, data, ETag=f'"{hashlib.md5(data).hexdigest()}"', Last_Modified=formatdate(usegmt=True))

    do_HEAD = do_GET

    def _list(self, prefix: str) -> None:
        rows = [
            f"<Contents><Key>{escape(name)}</Key><LastModified>2026-12-18T15:00:00.000Z</LastModified>"
            f"<ETag>x</ETag><Size>{len(data)}</Size></Contents>"
            for name, data in sorted(self.store.objects.items())
            if name.startswith(prefix)
        ]
        self._respond(
            200, f"<ListBucketResult>{''.join(rows)}<IsTruncated>false</IsTruncated></ListBucketResult>".encode()
        )

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0))).decode()
        if not self.store.has_bulk_delete:
            self._refuse(501, "NotImplemented", "A header you provided implies functionality that is not implemented")
            return
        rows = []
        for name in re.findall(r"<Key>(.*?)</Key>", body):
            if self.store.may_delete:
                self.store.objects.pop(name, None)
                rows.append(f"<Deleted><Key>{name}</Key></Deleted>")
            else:
                rows.append(
                    f"<Error><Key>{name}</Key><Code>AccessDenied</Code><Message>Access Denied</Message></Error>"
                )
        self._respond(200, f"<DeleteResult>{''.join(rows)}</DeleteResult>".encode())

    def do_DELETE(self) -> None:
        if not self.store.may_delete:
            self._refuse(403, "AccessDenied", "Access Denied")
            return
        is_missing = self.store.objects.pop(self._name(), None) is None
        self._respond(404 if is_missing and self.store.missing_is_error else 204)
