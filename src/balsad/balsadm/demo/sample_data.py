"""The demo's keys: an application's settings, a few Kubernetes objects, and a counter that keeps changing."""

from __future__ import annotations

import json
from datetime import UTC, datetime
from typing import Any, Final

from balsad.client.sync import Client

REPORTS_PREFIX: Final = "/app/reports/"
SETTINGS_PREFIX: Final = "/app/config/"
_SETTINGS: Final = {
    "database-url": "postgres://db.example.com/shop",
    "feature-flags": '{"new-checkout": true, "dark-mode": false}',
    "log-level": "info",
    "workers": "8",
}
_NAMESPACE: Final = "shop"


def write_sample_data(client: Client) -> None:
    for name, value in _SETTINGS.items():
        client.put(SETTINGS_PREFIX + name, value)
    pod = {"containers": [{"name": "web", "image": "nginx:1.27"}]}
    labels = {"app": "web"}
    template = {"metadata": {"labels": labels}, "spec": pod}
    _put_object(client, "namespaces", "v1", "Namespace", _NAMESPACE, status={"phase": "Active"})
    _put_object(client, "configmaps", "v1", "ConfigMap", "web", data={"greeting": "hello"})
    _put_object(client, "services/specs", "v1", "Service", "web", spec={"selector": labels, "ports": [{"port": 80}]})
    _put_object(client, "deployments", "apps/v1", "Deployment", "web", spec={"replicas": 3, "template": template})
    for number in range(3):
        _put_object(client, "pods", "v1", "Pod", f"web-{number}", spec=pod, status={"phase": "Running"})


def write_order_count(client: Client, count: int) -> None:
    client.put("/app/orders", str(count), timeout=2)


def _put_object(client: Client, resource: str, api_version: str, kind: str, name: str, **fields: Any) -> None:
    """Store an object as an API server with `--storage-media-type=application/json` does."""
    metadata = {"name": name, "creationTimestamp": datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")}
    if kind != "Namespace":
        metadata["namespace"] = _NAMESPACE
        resource += f"/{_NAMESPACE}"
    value = {"apiVersion": api_version, "kind": kind, "metadata": metadata, **fields}
    client.put(f"/registry/{resource}/{name}", json.dumps(value))
