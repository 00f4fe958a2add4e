"""`balsadm ui` as a separate process, and HTTP requests to it."""

from __future__ import annotations

import http.client
import os
import re
import signal
import ssl
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

START = "import sys; from balsad.balsadm.cli import main; sys.argv[0] = 'balsadm'; main()"


@dataclass(frozen=True)
class Response:
    status: int
    headers: dict[str, str]
    text: str


class Pages:
    """A running web UI: `address` is the URL of its start page, `token` its one-time secret."""

    def __init__(self, address: str, token: str, pid: int = 0) -> None:
        self.pid = pid
        self.address = address
        self.token = token
        self.host = address.split("/")[2]

    @property
    def login_url(self) -> str:
        return f"{self.address}?token={self.token}"

    def request(self, path: str, method: str = "GET", body: str = "", **headers: str) -> Response:
        """Send a request with exactly these headers."""
        connection = http.client.HTTPConnection(self.host, timeout=120)
        if self.address.startswith("https:"):
            trusting = ssl.create_default_context()
            trusting.check_hostname, trusting.verify_mode = False, ssl.CERT_NONE
            connection = http.client.HTTPSConnection(self.host, timeout=120, context=trusting)
        try:
            named = {name.replace("_", "-"): text for name, text in headers.items()}
            connection.request(method, path, body or None, named)
            response = connection.getresponse()
            return Response(response.status, {k.lower(): v for k, v in response.getheaders()}, response.read().decode())
        finally:
            connection.close()

    def log_in(self) -> str:
        """Redeem the token and return the cookie."""
        return self.request(f"/?token={self.token}").headers["set-cookie"].partition(";")[0]


@contextmanager
def balsadm_ui(
    directory: Path, *flags: str, listen: str = "127.0.0.1:0", language: str = "en", end: int = signal.SIGINT
) -> Iterator[Pages]:
    """Run the UI on a free port until the block ends. Without `language` it follows the browser's."""
    parameters = {"BALSAD_CONFIG": str(directory / "clusters.toml"), "BALSAD_STATE_DIR": str(directory / "state")}
    environ = {name: text for name, text in os.environ.items() if not name.startswith("ETCDCTL_")} | parameters
    language_flags = ["--lang", language] if language else []
    command = [sys.executable, "-c", START, *language_flags, "ui", "--listen", listen, *flags]
    with subprocess.Popen(command, env=environ, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout is not None
        output = ""
        try:
            while "Ctrl+C" not in output:
                line = process.stdout.readline()
                assert line, f"it ended with {process.wait()}: {output}"
                output += line
            match = re.search(r"(https?://[^\s?]+/)(?:\?token=(\S+))?", output)
            assert match, output
            yield Pages(match[1], match[2], process.pid)
        finally:
            process.send_signal(end)
            assert process.wait(120) == 0
