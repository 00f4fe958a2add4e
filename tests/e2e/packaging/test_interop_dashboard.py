"""packaging/monitoring in a real Prometheus: each panel of the dashboard has data from balsad and from a real etcd.

The alert rules are evaluated on the same data.
"""

from __future__ import annotations

import contextlib
import json
import math
import time
from pathlib import Path
from typing import Any

import grpc
import pytest

from balsad.balsadm.backup.formats.metrics import write_metrics
from tests.kit.clients.v3 import connect
from tests.kit.clusters.clusters import Load, cluster
from tests.kit.processes.prometheus import MONITORING, Prometheus, running_prometheus
from tests.kit.processes.servers import balsad, newest
from tests.kit.waiting import wait_until

pytestmark = pytest.mark.real
DASHBOARD: dict[str, Any] = json.loads((MONITORING / "etcd.dashboard.json").read_text())
CLUSTER_PANELS = {"Tolerated member failures", "Last verified backup"}


def substitute(expression: str, variables: dict[str, str]) -> str:
    """Replace the dashboard's variables as Grafana does."""
    for name, value in {"__rate_interval": "10s", **variables}.items():
        expression = expression.replace(f"${name}", value)
    assert "$" not in expression
    return expression


def choices(prometheus: Prometheus, name: str, **variables: str) -> list[str]:
    """The values that a variable of the dashboard offers."""
    query = next(item["query"]["query"] for item in DASHBOARD["templating"]["list"] if item["name"] == name)
    series, _, label = substitute(query, variables).removeprefix("label_values(").removesuffix(")").rpartition(", ")
    values: list[str] = prometheus.api(f"label/{label}/values", **{"match[]": series})
    return values


def has_data(prometheus: Prometheus, expression: str, **variables: str) -> bool:
    now = time.time()
    query = {"query": substitute(expression, variables), "start": f"{now - 10}", "end": f"{now}", "step": "2"}
    rows = prometheus.api("query_range", **query)["result"]
    return any(math.isfinite(float(value)) for row in rows for _, value in row["values"])


@pytest.mark.soak
def test_each_panel_has_data_from_balsad_and_etcd(tmp_path: Path) -> None:
    metrics_file = tmp_path / "textfile" / "balsad.prom"
    metrics_file.parent.mkdir()
    write_metrics(str(metrics_file), "prod", {"last_proven_timestamp_seconds": time.time()})
    with cluster(tmp_path, {"ours": balsad(), "real": newest("3.5")}) as members, contextlib.ExitStack() as stack:
        addresses = [seat.client_url.removeprefix("http://") for seat in members.seats]
        prometheus = stack.enter_context(running_prometheus(tmp_path, addresses, metrics_file))
        stack.enter_context(Load(members))
        channels = [stack.enter_context(connect(address)) for address in addresses]

        def empty_panels() -> list[str]:
            for v3 in channels:
                with contextlib.suppress(grpc.RpcError):
                    v3.put(b"", b"refused")
            job = "|".join(choices(prometheus, "job"))
            instances = choices(prometheus, "instance", job=job)
            if sorted(instances) != sorted(addresses):
                return [f"members: {instances}"]
            return [
                f"{panel['title']}: {target['expr']} of {instance}"
                for panel in DASHBOARD["panels"]
                for target in panel["targets"]
                for instance in ([".*"] if panel["title"] in CLUSTER_PANELS else instances)
                if not has_data(prometheus, target["expr"], job=job, instance=instance)
            ]

        def problems() -> list[str]:
            failing = [f"{rule['name']}: {rule['health']}" for rule in prometheus.rules() if rule["health"] != "ok"]
            return empty_panels() or failing

        wait_until(lambda: not problems(), lambda: "\n".join(problems()), interval_s=0.5)
