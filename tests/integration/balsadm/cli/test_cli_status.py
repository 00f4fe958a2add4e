"""`balsadm status` and `doctor` on a cluster that looks healthy but has lost all its data."""

from __future__ import annotations

import time
from pathlib import Path

import pytest

from balsad.balsadm.cli.diagnosis.status import WATCH_S
from balsad.base.ports import HeldPort
from balsad.testing import Member
from tests.kit.balsadm.balsadm_kit import balsadm


@pytest.mark.long
def test_a_cluster_that_restarted_empty_is_not_healthy(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """As when all data dirs are gone and whatever starts etcd starts it again."""
    config = tmp_path / "clusters.toml"
    monkeypatch.setenv("BALSAD_CONFIG", str(config))
    monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path / "state"))
    remedies = []
    for keys in (3, 0, 5):
        with Member() as etcd:
            config.write_text(f'[clusters.prod]\nendpoints = ["{etcd.url}"]\n')
            for number in range(keys):
                etcd.put(f"key/{number}", f"one of {keys}")
            if keys == 3:
                assert balsadm("backup", "run").code == 0
            for verb in ("status", "doctor"):
                findings = balsadm(verb, "-w", "json").json["findings"]
                remedies.append([finding["remedy"] for finding in findings if finding["id"] == "data-lost"])

    assert remedies[:5] == [[], [], ["balsadm recover"], ["balsadm recover"], ["balsadm recover"]]


@pytest.mark.long
def test_an_unreachable_cluster_gets_advice_to_start_its_known_members(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("BALSAD_CONFIG", str(tmp_path / "clusters.toml"))
    with Member(name="m1") as member:
        assert balsadm("cluster", "add", "prod", "--endpoints", member.endpoint).code == 0
    with (tmp_path / "clusters.toml").open("a") as file:
        file.write('\n[clusters.prod.hosts]\nm1 = { service = "etcd-prod.service" }\n')

    for verb in ("status", "doctor"):
        findings = {finding["id"]: finding for finding in balsadm("-w", "json", verb).json["findings"]}
        assert findings["member-down"]["about"] == "m1"
        assert findings["no-leader"]["remedy"] == findings["member-down"]["remedy"] == "systemctl start etcd-prod"
        assert findings["no-leader"]["otherwise"] == "balsadm recover data"


@pytest.mark.long
def test_watch_continues_while_no_member_responds(monkeypatch: pytest.MonkeyPatch) -> None:
    """An outage is when an operator is most likely to watch."""

    def interrupt(seconds: float, sleep=time.sleep) -> None:
        if seconds == WATCH_S:
            raise KeyboardInterrupt
        sleep(seconds)

    monkeypatch.setenv("BALSAD_CONFIG", "/dev/null")
    monkeypatch.setattr("time.sleep", interrupt)
    port = HeldPort()
    result = balsadm("status", "--watch", "--endpoints", f"127.0.0.1:{port.number}", "--lang", "en")
    port.release()

    assert "connection refused" in result.error
    assert result.code == 4, "it waited for its next look"
