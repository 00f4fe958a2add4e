"""Kubernetes judges a repair: each API server's cache equals etcd, a Deployment scales, each kubelet starts a pod."""

import base64
import itertools
import json
import ssl
from contextlib import closing
from http import HTTPStatus
from http.client import HTTPException, HTTPSConnection

import yaml

from tests.kit.kubeadm.balancer import PORT
from tests.kit.kubeadm.control_planes import PAUSE_IMAGE, SLOW_S
from tests.kit.waiting import ATTEMPT_S, wait_until

CONFIG_MAPS = "/api/v1/namespaces/default/configmaps"
_PODS = "/api/v1/namespaces/default/pods"
_DEPLOYMENTS = "/apis/apps/v1/namespaces/default/deployments"
_CACHES = {
    "/api/v1/configmaps": "/registry/configmaps/",
    "/api/v1/namespaces": "/registry/namespaces/",
    "/api/v1/nodes": "/registry/minions/",
    "/api/v1/pods": "/registry/pods/",
    "/apis/apps/v1/deployments": "/registry/deployments/",
}
_POD = {"terminationGracePeriodSeconds": 0, "containers": [{"name": "pause", "image": PAUSE_IMAGE}]}


class ApiError(Exception):
    """An API server has not responded, or has refused a request."""


class Judge:
    def __init__(self, cluster):
        self.cluster = cluster
        self._numbers = itertools.count(1)
        config = yaml.safe_load(cluster.hosts[0].run("cat /etc/kubernetes/super-admin.conf"))
        user, path = config["users"][0]["user"], cluster.directory / "admin.pem"
        path.write_bytes(b"".join(base64.b64decode(user[f"client-{part}-data"]) for part in ("certificate", "key")))
        ca = base64.b64decode(config["clusters"][0]["cluster"]["certificate-authority-data"]).decode()
        self._tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self._tls.load_verify_locations(cadata=ca)
        self._tls.load_cert_chain(path)

        labels = {"app": "web"}
        template = {"metadata": {"labels": labels}, "spec": _POD}
        spec = {"replicas": 0, "selector": {"matchLabels": labels}, "template": template}
        self.create(cluster.hosts[0], _DEPLOYMENTS, "web", spec=spec)

    def request(self, host, method, path, body=None, *, timeout_s=ATTEMPT_S, accepted=()):
        """Send one request to the API server on this host. Raises ApiError."""
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        try:
            with closing(HTTPSConnection(host.address, PORT, timeout=timeout_s, context=self._tls)) as connection:
                connection.request(method, path, body and json.dumps(body), {"Content-Type": kind})
                response = connection.getresponse()
                text = response.read()
        except (OSError, HTTPException) as error:
            raise ApiError(f"{host.name}: {method} {path}: {error!r}") from error
        if response.status >= HTTPStatus.BAD_REQUEST and response.status not in accepted:
            raise ApiError(f"{host.name}: {method} {path}: {text[:300]}")
        return json.loads(text)

    def create(self, host, path, name, **fields):
        """An attempt that has timed out may have succeeded."""
        body = {"metadata": {"name": name}, **fields}
        _wait(lambda: self.request(host, "POST", path, body, accepted=[HTTPStatus.CONFLICT]), f"{name} is created")

    def config_maps(self, host):
        """The names in the cache, which is what a starting controller gets."""
        listed = _wait(lambda: self.request(host, "GET", f"{CONFIG_MAPS}?resourceVersion=0"), "the cache responds")
        return {item["metadata"]["name"] for item in listed["items"]}

    def require_working(self):
        """Call it as soon as a repair has ended. The caches must follow etcd without a further restart."""
        hosts, number = self.cluster.hosts, next(self._numbers)
        for host in hosts:
            assert self.cluster.member_ids(host).keys() == {other.name for other in hosts}
            self.create(host, CONFIG_MAPS, f"written-{number}-{host.name}")
        for host, path in itertools.product(hosts, _CACHES):
            self._await_cache(host, path)

        replicas = 1 + number % 2
        pods = {host: f"probe-{number}-{host.name}" for host in hosts}
        _wait(lambda: self._web("PATCH", {"spec": {"replicas": replicas}}), "the Deployment is changed")
        for host, name in pods.items():
            self.create(host, _PODS, name, spec={**_POD, "nodeName": host.name})
        for host, name in pods.items():
            path = f"{_PODS}/{name}"
            _wait(lambda: self.request(host, "GET", path)["status"]["phase"] == "Running", f"{name} runs")
            _wait(lambda: self.request(host, "DELETE", path, accepted=[HTTPStatus.NOT_FOUND]), f"{name} is deleted")
        _wait(lambda: self._web("GET")["status"].get("readyReplicas") == replicas, f"web has {replicas} replicas")

    def _web(self, method, body=None):
        return self.request(self.cluster.hosts[0], method, f"{_DEPLOYMENTS}/web", body)

    def _await_cache(self, host, path):
        """Compare the names and versions of one kind of object."""
        prefix, difference = _CACHES[path], set()

        def is_equal():
            rows = self.cluster.etcdctl(self.cluster.hosts[0], "get", prefix, "--prefix", "--keys-only", "-w", "json")
            stored = {(base64.b64decode(row["key"]).decode(), row["mod_revision"]) for row in json.loads(rows)["kvs"]}
            cached = set()
            for item in self.request(host, "GET", f"{path}?resourceVersion=0")["items"]:
                metadata = item["metadata"]
                key = prefix + "/".join(filter(None, (metadata.get("namespace"), metadata["name"])))
                cached.add((key, int(metadata["resourceVersion"])))
            difference.clear()
            difference.update(stored ^ cached)
            return not difference

        def describe():
            return f"the cache of {host.name} equals etcd: {path}, {sorted(difference)[:6]}"

        wait_until(is_equal, describe, interval_s=0.5, ignoring=(ApiError,))


def _wait(condition, what):
    return wait_until(condition, what, timeout_s=SLOW_S, interval_s=0.5, ignoring=(ApiError,))
