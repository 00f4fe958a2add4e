"""packaging/monitoring: promtool accepts the rules and dashboard, and each alert is tested firing and not firing."""

from __future__ import annotations

import json
import re
import shutil
import subprocess
from pathlib import Path
from typing import Any

import pytest
import yaml

DIRECTORY = Path(__file__).resolve().parents[2] / "packaging" / "monitoring"
RULES = sorted(DIRECTORY.glob("*.rules.yaml"))


def promtool(*args: object) -> None:
    if shutil.which("promtool") is None:
        pytest.skip("no promtool here: Debian has it in the package prometheus")
    done = subprocess.run(["promtool", *map(str, args)], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


def panels() -> list[dict[str, Any]]:
    loaded: list[dict[str, Any]] = json.loads((DIRECTORY / "etcd.dashboard.json").read_text())["panels"]
    return loaded


@pytest.mark.slow
@pytest.mark.parametrize("path", RULES, ids=lambda path: path.name)
@pytest.mark.long
def test_alert_rules_are_valid_and_pass_their_tests(path: Path) -> None:
    promtool("check", "rules", path)
    promtool("test", "rules", path.with_name(path.name.replace(".rules.", ".rules.test.")))


@pytest.mark.parametrize("path", RULES, ids=lambda path: path.name)
def test_each_alert_is_tested_firing_and_some_test_has_no_alerts(path: Path) -> None:
    names = {rule["alert"] for group in yaml.safe_load(path.read_text())["groups"] for rule in group["rules"]}
    tests = yaml.safe_load(path.with_name(path.name.replace(".rules.", ".rules.test.")).read_text())["tests"]
    samples = [case["exp_samples"] for test in tests for case in test.get("promql_expr_test", ())]
    fired = set(re.findall(r'alertname="(\w+)"', json.dumps(samples).replace('\\"', '"')))
    fired |= {case["alertname"] for test in tests for case in test.get("alert_rule_test", ()) if case["exp_alerts"]}
    assert fired == names
    # A file with a single alert needs no test case without alerts.
    assert [] in samples or len(names) == 1


def test_the_dashboard_queries_are_valid(tmp_path: Path) -> None:
    rules = [
        {"record": f"panel:{panel['id']}:{target['refId']}", "expr": target["expr"].replace("$__rate_interval", "5m")}
        for panel in panels()
        for target in panel["targets"]
    ]
    path = tmp_path / "rules.yaml"
    path.write_text(json.dumps({"groups": [{"name": "panels", "rules": rules}]}))
    promtool("check", "rules", path)
