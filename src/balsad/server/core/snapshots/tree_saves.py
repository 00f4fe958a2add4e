"""Saving of the v2 tree in slices, in the state that it had at the beginning.

From level 3.6 on the saved tree contains only the members of the cluster.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from balsad.server.v2store.saved import SaveJob
from balsad.server.v2store.store import Store

if TYPE_CHECKING:
    from balsad.server.membership.cluster import Cluster

AT_ONCE: Final = 2000
"""Number of nodes in a slice, which takes a few milliseconds."""


class TreeSaves:
    def __init__(
        self, tree: Store, cluster: Cluster, *, members_only: bool, failed: Callable[[BaseException], None]
    ) -> None:
        self.at_once = AT_ONCE
        self._tree = tree
        self._cluster = cluster
        self._members_only = members_only
        self._failed = failed
        self._loop = asyncio.get_running_loop()
        self._stopped = False

    def save(self, done: Callable[[bytes], None], *, dropped: Callable[[], None] | None = None) -> None:
        """Call `done` with the bytes of the present tree: at once if it is small, as usual.

        If a snapshot of the leader replaces the tree meanwhile, `dropped` is called instead.
        """
        tree = self._tree
        if self._members_only:
            tree = Store()
            self._cluster.copy_to(tree)
        self._step(SaveJob(tree), done, dropped)

    def _step(self, job: SaveJob, done: Callable[[bytes], None], dropped: Callable[[], None] | None) -> None:
        if self._stopped or job.is_closed:
            job.close()
            if dropped is not None:
                dropped()
            return
        try:
            if job.step(self.at_once):
                done(job.data)
            else:
                self._loop.call_soon(self._step, job, done, dropped)
        except Exception as error:
            self._failed(error)

    def stop(self) -> None:
        """Drop an unfinished save."""
        self._stopped = True
