"""Requests to the Kubernetes API. One `kubectl proxy` logs in, because a kubectl process for each request is slow."""

from __future__ import annotations

import json
import os
import re
import shlex
import shutil
import socket
import threading
import time
from contextlib import closing, suppress
from dataclasses import dataclass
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
        """Raises Problem if kubectl is not installed."""
        if shutil.which("kubectl") is None:
            raise Problem("no-kubectl", code=USAGE)
        variables = ["env", f"KUBECONFIG={self.kubeconfig}"] if self.kubeconfig else []
        return [*variables, *self._words, *arguments]

    def typed(self, *arguments: str) -> str:
        """A command for the operator."""
        is_current = self.kubeconfig in ("", current_kubeconfig())
        variables = "" if is_current else f"KUBECONFIG={shlex.quote(self.kubeconfig)} "
        return variables + shlex.join([*self._words, *arguments])

    @property
    def _words(self) -> list[str]:
        context = [f"--context={self.context}"] if self.context else []
        return ["kubectl", *context, "-n", self.namespace]


def current_kubeconfig() -> str:
    """The files that kubectl reads in this environment, in the syntax of KUBECONFIG."""
    paths = os.environ.get("KUBECONFIG") or os.path.expanduser("~/.kube/config")
    return os.pathsep.join(os.path.abspath(path) for path in paths.split(os.pathsep) if path)


class Api:
    """A path that does not begin with a slash is below the namespace's core API. All requests raise ApiError."""

    def __init__(self, kubectl: Kubectl, private_dir: str) -> None:
        self._kubectl = kubectl
        self._socket_path = os.path.join(private_dir, "api")  # other users could connect to a port
        self._proxy: Companion | None = None
        self._mutex = threading.Lock()

    def find(self, path: str) -> Resource | None:
        """None if the object does not exist."""
        try:
            return self.request("GET", path)
        except ApiError as error:
            if error.status != HTTPStatus.NOT_FOUND:
                raise
            return None

    def patch_pod(self, pod: Resource, patch: Resource, *, is_dry_run: bool = False) -> None:
        """Does nothing if the pod has been deleted or replaced."""
        metadata = {**patch.get("metadata", {}), "uid": pod["metadata"]["uid"]}
        self._change_pod("PATCH", pod, {**patch, "metadata": metadata}, "?dryRun=All" if is_dry_run else "")

    def delete_pod(self, pod: Resource) -> None:
        """Does nothing if the pod has been deleted or replaced."""
        self._change_pod("DELETE", pod, {"preconditions": {"uid": pod["metadata"]["uid"]}})

    def exists(self, pod: Resource) -> bool:
        current = self.find(f"pods/{pod['metadata']['name']}")
        return current is not None and current["metadata"]["uid"] == pod["metadata"]["uid"]

    def _change_pod(self, method: str, pod: Resource, body: Resource, query: str = "") -> None:
        try:
            self.request(method, f"pods/{pod['metadata']['name']}{query}", body)
        except ApiError:
            if self.exists(pod):
                raise

    def is_allowed(self, verb: str, resource: str) -> bool:
        name, _, subresource = resource.partition("/")
        attributes = {"namespace": self._kubectl.namespace, "verb": verb, "resource": name, "subresource": subresource}
        path = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews"
        return bool(self.request("POST", path, {"spec": {"resourceAttributes": attributes}})["status"]["allowed"])

    def request(self, method: str, path: str, body: Resource | None = None) -> Resource:
        if not path.startswith("/"):
            path = f"/api/v1/namespaces/{self._kubectl.namespace}/{path}"
        try:
            proxy = self._running_proxy()
            status, text = self._exchange(method, path, body)
        except (OSError, HTTPException) as error:
            raise ApiError(self._kubectl, 0, str(error)) from error
        try:
            response = dict(json.loads(text))
        except (ValueError, TypeError):
            time.sleep(_LOG_DELAY_S)  # the proxy reports its own errors only in its log
            raise ApiError(self._kubectl, 0, text.strip()[:300] or proxy.last_line) from None
        if status == HTTPStatus.UNAUTHORIZED:
            self.close()  # the next proxy reads the kubeconfig again
        if status >= HTTPStatus.MULTIPLE_CHOICES:
            raise ApiError(self._kubectl, status, str(response.get("message", status)))
        return response

    def close(self) -> None:
        if self._proxy is not None:
            self._proxy.close()

    def _exchange(self, method: str, path: str, body: Resource | None) -> tuple[int, str]:
        content_type = "application/strategic-merge-patch+json" if method == "PATCH" else "application/json"
        with closing(HTTPConnection("localhost")) as connection:
            connection.sock = socket.socket(socket.AF_UNIX)
            connection.sock.settimeout(_TIMEOUT_S)
            connection.sock.connect(self._socket_path)
            headers = {"Content-Type": content_type, "User-Agent": "balsadm"}
            connection.request(method, path, None if body is None else json.dumps(body), headers)
            response = connection.getresponse()
            return response.status, response.read().decode(errors="replace")

    def _running_proxy(self) -> Companion:
        with self._mutex:
            if self._proxy is None or not self._proxy.is_running:
                self.close()
                with suppress(FileNotFoundError):
                    os.unlink(self._socket_path)
                command = self._kubectl.command("proxy", f"--unix-socket={self._socket_path}", "--append-server-path")
                self._proxy = Companion(command, re.escape(f"on {self._socket_path}"))
            return self._proxy
