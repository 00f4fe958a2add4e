"""How the findings of `doctor` become alerts."""

from balsad.balsadm.guard import checks
from tests.kit.balsadm.guard_process import guard_context


def test_a_guard_that_may_be_cut_off_does_not_declare_hosts_lost(tmp_path, monkeypatch):
    (tmp_path / "clusters.toml").write_text('[clusters.prod]\nendpoints = ["http://127.0.0.1:1"]\n')
    monkeypatch.setenv("BALSAD_CONFIG", str(tmp_path / "clusters.toml"))
    monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path))
    finding = {
        "id": "no-leader",
        "about": "",
        "severity": "error",
        "remedy": "balsadm recover quorum --gone m1,m2",
        "facts": {
            "state": "unknown",
            "alive": 1,
            "count": 3,
            "situation": {"id": "majority-absent", "members": "m1, m2"},
        },
    }
    monkeypatch.setattr(checks, "run_balsadm", lambda *_, **__: {"findings": [finding], "result": {}})

    (alert,) = checks.run_check(guard_context()).found

    assert alert.remedy == "balsadm -C prod recover"
