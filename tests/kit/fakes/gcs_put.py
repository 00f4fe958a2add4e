"""A proxy that adds the XML API's PUT, which fake-gcs-server lacks.

`PUT /BUCKET/OBJECT` becomes an upload of the JSON API, with its precondition. Other requests pass unchanged.
"""

from __future__ import annotations

import http.client
import json
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


@contextmanager
def with_xml_put(port: int) -> Iterator[str]:
    """Yield the URL of a proxy for the server on `port`."""

    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def _pass_on(self) -> None:
            body = self.rfile.read(int(self.headers.get("Content-Length") or 0))
            method, path = self.command, self.path
            if method == "PUT":
                bucket, _, name = path[1:].partition("/")
                method, path = "POST", f"/upload/storage/v1/b/{bucket}/o?uploadType=media&name={name}"
                if condition := self.headers.get("x-goog-if-generation-match"):
                    path += f"&ifGenerationMatch={condition}"
            upstream = http.client.HTTPConnection("127.0.0.1", port, timeout=60)
            upstream.request(method, path, body, {"Host": f"127.0.0.1:{port}"})
            response = upstream.getresponse()
            content = response.read()
            fields = {name: value for name, value in response.getheaders() if name not in ("Date", "Transfer-Encoding")}
            fields |= {"Content-Length": fields.get("Content-Length", str(len(content)))}
            if self.command == "PUT" and response.status == 200:
                metadata = json.loads(content)
                fields |= {"ETag": f'"{metadata["etag"]}"', "x-goog-generation": metadata["generation"]}
            upstream.close()
            self.send_response(response.status)
            for name, value in fields.items():
                self.send_header(name, value)
            self.end_headers()
            self.wfile.write(content)

        do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = _pass_on

        def log_message(self, *_: object) -> None:
            pass

    server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    try:
        yield f"http://127.0.0.1:{server.server_port}"
    finally:
        server.shutdown()
        server.server_close()
