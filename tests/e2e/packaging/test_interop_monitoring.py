"""Every metric that packaging/monitoring queries exists on real etcd and on balsad."""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from pathlib import Path

import pytest
import yaml

from balsad.balsadm.backup.formats.metrics import HELP
from tests.kit.clusters.clusters import cluster
from tests.kit.processes.servers import Program, balsad, fetch, newest, real_34

DIRECTORY = Path(__file__).resolve().parents[3] / "packaging" / "monitoring"
SERVERS: dict[str, Callable[[], Program]] = {
    "etcd 3.4": real_34,
    "etcd 3.5": lambda: newest("3.5"),
    "etcd 3.6": lambda: newest("3.6"),
    "etcd 3.7": lambda: newest("3.7"),
    "balsad": balsad,
}


def metrics_in(expressions: list[str]) -> set[str]:
    names = set(re.findall(r"\b(?:etcd|grpc|process|balsad)_\w+", " ".join(expressions)))
    return names - {"grpc_method", "grpc_code", "grpc_type", "grpc_service"}


def asked() -> set[str]:
    rules = [
        rule["expr"]
        for path in DIRECTORY.glob("*.rules.yaml")
        for group in yaml.safe_load(path.read_text())["groups"]
        for rule in group["rules"]
    ]
    dashboard = json.loads((DIRECTORY / "etcd.dashboard.json").read_text())
    return metrics_in(rules + [target["expr"] for panel in dashboard["panels"] for target in panel["targets"]])


@pytest.mark.parametrize("server", SERVERS)
def test_every_queried_metric_exists(server: str, tmp_path: Path) -> None:
    program = SERVERS[server]()
    audit = [f"--audit-log-path={tmp_path}/audit.log"] if server == "balsad" else []
    wanted = {name for name in asked() if not name.startswith(("balsad_backup_", "balsad_guard_"))}
    wanted.remove("balsad_certificate_expiry_timestamp_seconds")  # Only a member with TLS exports it.
    if server != "balsad":
        wanted = {name for name in wanted if not name.startswith("balsad_")}
    with cluster(tmp_path, {"a": program, "b": program}, *audit) as members:
        url = members.seat("a").client_url

        def missing() -> set[str]:
            text = fetch(f"{url}/metrics")[1].decode()
            return wanted - set(re.findall(r"^(\w+)", text, re.MULTILINE))

        members.until("a member knows how far the other is", lambda: not missing())


def test_backup_metrics_are_those_that_are_written() -> None:
    named = {name.removeprefix("balsad_backup_") for name in asked() if name.startswith("balsad_backup_")}
    assert named
    assert named <= set(HELP)
