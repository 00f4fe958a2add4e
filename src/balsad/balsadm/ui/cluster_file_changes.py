"""Keeps a running `balsadm ui` on what the cluster file says now: its backup targets, its ID and its endpoints."""

from __future__ import annotations

import os
from dataclasses import replace

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.cluster.connection import Connection
from balsad.balsadm.config.cluster_file import ClusterFile, KnownCluster, load


class ClusterFileChanges:
    """`known` is the file from which `connection` was made."""

    def __init__(self, known: ClusterFile, connection: Connection) -> None:
        self._entry = _entry_of(known, connection)

    def apply(self, connection: Connection) -> Connection:
        """Read the file, and return the connection with the cluster's new entry, if it has one. Blocks."""
        try:
            entry = _entry_of(load(os.environ), connection)
        except Problem:
            return connection  # An editor may be halfway through writing. The last valid settings stay in force.
        if entry is None or entry == self._entry:
            return connection
        # Endpoints from a flag, or those of port forwards, do not come from the file.
        former = connection.cluster
        has_its_endpoints = former and tuple(former.endpoints) == connection.endpoints and not connection.statefulset
        self._entry = entry
        return replace(
            connection, cluster=entry, endpoints=tuple(entry.endpoints) if has_its_endpoints else connection.endpoints
        )


def _entry_of(known: ClusterFile, connection: Connection) -> KnownCluster | None:
    return known.clusters.get(connection.name) if connection.name else known.by_endpoints(list(connection.endpoints))
