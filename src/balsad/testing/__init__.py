"""An etcd for Python tests, in this process: no container, nothing to install.

    with balsad.testing.Member() as etcd:         # serves on a free port of 127.0.0.1, for clients of any kind
        etcd.put("greeting", "hello")
        etcd3.client(etcd.host, etcd.port).get("greeting")

    async with balsad.testing.open_client() as client:      # no port at all: a balsad.client.Client
        await client.kv.put("greeting", "hello")

    with balsad.testing.Cluster(3) as cluster:    # what does the program do when the leader is gone?
        cluster.leader().kill()

    balsad.testing.Member(tls=True, users={"root": "secret"}, for_containers=True)

With pytest the fixtures `etcd` and `etcd_cluster` do the same (`balsad.testing.plugin`). The data is in a temporary
directory, is not synced to the disk, and is removed at the end. docs/guides/python-tests.md has more examples.
"""

from __future__ import annotations

import logging
from importlib import import_module
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from balsad.testing.cluster import Cluster
    from balsad.testing.in_process import open_client
    from balsad.testing.member import Member

__all__ = ["Cluster", "Member", "open_client"]

_MODULES = {"Cluster": "cluster", "Member": "member", "open_client": "in_process"}


def __getattr__(name: str) -> Any:
    """Import the server on first use, because pytest loads this package's plugin in every run."""
    if name not in _MODULES:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return getattr(import_module(f"{__name__}.{_MODULES[name]}"), name)


# Keep the members' log lines out of test output unless logging is configured.
logging.getLogger("balsad").addHandler(logging.NullHandler())
