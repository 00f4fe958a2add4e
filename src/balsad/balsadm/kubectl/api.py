"""Requests to the Kubernetes API. One `kubectl proxy` logs in, because a kubectl process for each request is slow."""

from __future__ import annotations

import json
import os
import re
import shlex
import shutil
import socket
import subprocess
import threading
import time
from contextlib import closing, suppress
from dataclasses import dataclass
from email.utils import parsedate_to_datetime
from functools import cache
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException
from typing import Any, Final

from balsad.balsadm.base.problem import FAILED, REFUSED, USAGE, Problem
from balsad.balsadm.kubectl.companions import Companion

Resource = dict[str, Any]
"""A Kubernetes object, or a part of one."""

_TIMEOUT_S: Final = 45.0
_LOG_DELAY_S: Final = 0.1


class ApiError(Problem):
    """`status` is the HTTP status; 0 if the API server was not reached."""

    def __init__(self, kubectl: Kubectl, status: int, reason: str) -> None:
        is_denied = status == HTTPStatus.FORBIDDEN
        super().__init__(
            "kubernetes-denied" if is_denied else "kubernetes-failed",
            code=REFUSED if is_denied else FAILED,
            reason=reason.rstrip("."),
            command=kubectl.typed("get", "pods"),
        )
        self.status = status


@dataclass(frozen=True, slots=True, kw_only=True)
class Kubectl:
    """The command line for one namespace. Without a `context`, kubectl uses the service account of its pod."""

    namespace: str
    context: str = ""
    kubeconfig: str = ""

    def command(self, *arguments: str) -> list[str]:
        """Return the command line that runs kubectl with these arguments. Raises Problem if it is not installed."""
        if shutil.which("kubectl") is None:
            raise Problem("no-kubectl", code=USAGE)
        variables = ["env", f"KUBECONFIG={self.kubeconfig}"] if self.kubeconfig else []
        return [*variables, *self._words, *arguments]

    def typed(self, *arguments: str) -> str:
        """A command for the operator."""
        is_current = not self.kubeconfig or self.kubeconfig == current_kubeconfig()
        variables = "" if is_current else f"KUBECONFIG={shlex.quote(self.kubeconfig)} "
        return variables + shlex.join([*self._words, *arguments])

    @property
    def _words(self) -> list[str]:
        context = [f"--context={self.context}"] if self.context else []
        return ["kubectl", *context, "-n", self.namespace]


def current_kubeconfig() -> str:
    """The files that kubectl reads in this environment, in the syntax of KUBECONFIG; empty if it reads none."""
    paths = os.environ.get("KUBECONFIG", "").split(os.pathsep)
    return os.pathsep.join(map(os.path.abspath, list(filter(None, paths)) or _default_files(shutil.which("kubectl"))))


@cache
def _default_files(program: str | None) -> list[str]:
    """Only kubectl knows its default: that of k3s, for example, reads /etc/rancher/k3s/k3s.yaml."""
    if program is None:
        return []
    command = [program, "config", "current-context", "-v=6"]
    log = subprocess.run(command, capture_output=True, stdin=subprocess.DEVNULL).stderr
    return list(dict.fromkeys(re.findall(r"(?m)Config loaded from file:? +(.+)$", os.fsdecode(log))))


class Api:
    """A path that does not begin with a slash is below the namespace's core API. All requests raise ApiError."""

    def __init__(self, kubectl: Kubectl, private_dir: str) -> None:
        self._kubectl = kubectl
        self._socket_path = os.path.join(private_dir, "api")  # other users could connect to a port
        self._proxy: Companion | None = None
        self._mutex = threading.Lock()
        self._clock_offset_s = 0.0

    @property
    def now(self) -> float:
        """The time on the API server's clock, to within a second, once it has responded."""
        return time.time() + self._clock_offset_s

    def find(self, path: str) -> Resource | None:
        """None if the object does not exist."""
        try:
            return self.request("GET", path)
        except ApiError as error:
            if error.status != HTTPStatus.NOT_FOUND:
                raise
            return None

    def create(self, kind: str, resource: Resource) -> None:
        """Does nothing if an object of that name exists."""
        try:
            self.request("POST", kind, resource)
        except ApiError as error:
            if error.status != HTTPStatus.CONFLICT:
                raise

    def patch_pod(self, pod: Resource, patch: Resource, *, is_dry_run: bool = False) -> None:
        """Does nothing if the pod has been deleted or replaced."""
        metadata = {**patch.get("metadata", {}), "uid": pod["metadata"]["uid"]}
        self._change_pod("PATCH", pod, {**patch, "metadata": metadata}, "?dryRun=All" if is_dry_run else "")

    def delete_pod(self, pod: Resource) -> None:
        """Does nothing if the pod has been deleted or replaced."""
        self._change_pod("DELETE", pod, {"preconditions": {"uid": pod["metadata"]["uid"]}})

    def exists(self, pod: Resource) -> bool:
        """Whether this very pod still exists. One with the same name and another UID does not count."""
        current = self.find(f"pods/{pod['metadata']['name']}")
        return current is not None and current["metadata"]["uid"] == pod["metadata"]["uid"]

    def _change_pod(self, method: str, pod: Resource, body: Resource, query: str = "") -> None:
        try:
            self.request(method, f"pods/{pod['metadata']['name']}{query}", body)
        except ApiError:
            if self.exists(pod):
                raise

    def is_allowed(self, verb: str, resource: str) -> bool:
        """Ask whether the user may apply a verb to a resource of the namespace, such as `create` to `pods/exec`."""
        name, _, subresource = resource.partition("/")
        attributes = {"namespace": self._kubectl.namespace, "verb": verb, "resource": name, "subresource": subresource}
        path = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews"
        return bool(self.request("POST", path, {"spec": {"resourceAttributes": attributes}})["status"]["allowed"])

    def text(self, path: str) -> str:
        """A log; empty if the container has not run yet."""
        status, text = self._send("GET", path, None)
        if status == HTTPStatus.OK:
            return text
        if status not in (HTTPStatus.NO_CONTENT, HTTPStatus.BAD_REQUEST, HTTPStatus.NOT_FOUND):
            self._parse(status, text)  # raises the ApiError
        return ""

    def request(self, method: str, path: str, body: Resource | None = None) -> Resource:
        """Send a request, and return the object in its JSON response."""
        return self._parse(*self._send(method, path, body))

    def _send(self, method: str, path: str, body: Resource | None) -> tuple[int, str]:
        if not path.startswith("/"):
            path = f"/api/v1/namespaces/{self._kubectl.namespace}/{path}"
        try:
            self._start_proxy()
            return self._exchange(method, path, body)
        except (OSError, HTTPException) as error:
            raise ApiError(self._kubectl, 0, str(error)) from error

    def _parse(self, status: int, text: str) -> Resource:
        try:
            response = dict(json.loads(text))
        except (ValueError, TypeError):
            time.sleep(_LOG_DELAY_S)  # the proxy reports its own errors only in its log
            assert self._proxy is not None
            raise ApiError(self._kubectl, 0, text.strip()[:300] or self._proxy.last_line) from None
        if status == HTTPStatus.UNAUTHORIZED:
            self.close()  # the next proxy reads the kubeconfig again
        if status >= HTTPStatus.MULTIPLE_CHOICES:
            raise ApiError(self._kubectl, status, str(response.get("message", status)))
        return response

    def close(self) -> None:
        if self._proxy is not None:
            self._proxy.close()

    def _exchange(self, method: str, path: str, body: Resource | None) -> tuple[int, str]:
        """Make one HTTP request through the proxy's socket, and update the clock offset from the `Date` header."""
        content_type = "application/strategic-merge-patch+json" if method == "PATCH" else "application/json"
        with closing(HTTPConnection("localhost")) as connection:
            connection.sock = socket.socket(socket.AF_UNIX)
            connection.sock.settimeout(_TIMEOUT_S)
            connection.sock.connect(self._socket_path)
            headers = {"Content-Type": content_type, "User-Agent": "balsadm"}
            connection.request(method, path, None if body is None else json.dumps(body), headers)
            response = connection.getresponse()
            with suppress(ValueError):
                self._clock_offset_s = parsedate_to_datetime(response.getheader("Date", "")).timestamp() - time.time()
            return response.status, response.read().decode(errors="replace")

    def _start_proxy(self) -> None:
        """Start `kubectl proxy` unless it is running."""
        with self._mutex:
            if self._proxy is None or not self._proxy.is_running:
                self.close()
                with suppress(FileNotFoundError):
                    os.unlink(self._socket_path)
                command = self._kubectl.command("proxy", f"--unix-socket={self._socket_path}", "--append-server-path")
                self._proxy = Companion(command, re.escape(f"on {self._socket_path}"))
