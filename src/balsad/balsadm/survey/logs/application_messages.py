"""What applications log when etcd is the cause, in the syntax of `etcd_messages.py`.

Source: apisix/cli/etcd.lua and core/config_etcd.lua; patroni/dcs/etcd.py and ha.py; Milvus's sessionutil; k3s's
pkg/etcd; kube-apiserver's storage factory and health checks.
"""

from __future__ import annotations

from typing import Final

APPLICATION_PHRASES: Final[dict[str, tuple[str, ...]]] = {
    # Any client.
    "v2-api-off": (
        "/v2*404 page not found",
        "/v2/* 404",
        "404 page not found*/v2/",
        "Bad response : 404 page not found",
        "client: response is invalid json. The endpoint is probably not valid etcd cluster endpoint",
    ),
    "gateway-off": ("/v3*404 page not found", "/v3/* HTTP/1.1 404"),
    "message-too-large": ("received message larger than max", "trying to send message larger than max"),
    # APISIX.
    "apisix-no-endpoint": (
        "no healthy etcd endpoint available",
        "all etcd nodes are unavailable",
        "the etcd cluster needs at least 50% and above healthy nodes",
        "none of the configured etcd works well",
        "update endpoint: * to unhealthy",
        "failed to fetch etcd version",
        "failed to fetch data from etcd",
    ),
    "apisix-old-etcd": ("etcd cluster version * is less than the required version",),
    "watch-compacted": ("waitdir * err: compacted", "err: compacted", "watch canceled by etcd"),
    # Patroni.
    "patroni-demoted": (
        "demoting self because DCS is not accessible",
        "demoted self because DCS is not accessible",
        "failed to update leader lock",
    ),
    "patroni-no-etcd": (
        "Error communicating with DCS",
        "Etcd is not responding properly",
        "Failed to get list of machines from",
        "Could not get the list of servers, maybe you provided the wrong host",
        "No more machines in the cluster",
        "waiting on etcd",
    ),
    # Milvus.
    "milvus-session-lost": (
        "disconnected from etcd, process will exit",
        "disconnected from etcd and exited",
        "connection lost detected, shuting down",
        "session keepalive channel closed",
        "fail to retry keepAliveOnce",
        "fail to keepAliveOnce",
    ),
    "milvus-no-etcd": ("failed to create etcd client", "connect to etcd failed", "failed to connect to etcd"),
    # k3s and RKE2.
    "k3s-duplicate-node": ("duplicate node name found",),
    "k3s-not-member": ("this server is not a member of the etcd cluster", "is a not a member of the etcd cluster"),
    "k3s-learner": (
        "this server has not yet been promoted from learner to voting member",
        "Waiting for other members to finish joining etcd cluster",
    ),
    "k3s-reset-done": ("Managed etcd cluster membership has been reset", "cluster-reset was successfully performed"),
    "k3s-no-etcd": (
        "Failed to test data store connection",
        "Failed to test etcd connection",
        "failed to get etcd MemberList",
        "Failed to get member list from etcd cluster",
        "Failed to check local etcd status",
    ),
    # Kubernetes.
    "apiserver-no-etcd": (
        "error creating storage factory",
        "Unable to create storage backend",
        "etcd failed: reason withheld",
        "etcd-readiness failed",
        "error getting data from etcd",
        "etcd client connection not yet established",
    ),
    "namespace-terminating": ("Terminating", "has finalizers remaining", "has resource instances"),
}

SYMPTOMS: Final = ("apisix-no-endpoint", "patroni-no-etcd", "milvus-no-etcd", "k3s-no-etcd", "apiserver-no-etcd")
"""These messages say that etcd did not respond, and not why."""
