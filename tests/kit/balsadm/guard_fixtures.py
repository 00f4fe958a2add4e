"""Fixtures for the unit and integration tests of the guard."""

import pytest

from tests.kit.fakes.webhook import Webhook


@pytest.fixture
def hook():
    with Webhook() as server:
        yield server


@pytest.fixture
def clusters(tmp_path, monkeypatch):
    """A cluster file whose cluster `prod` does not run. Its last table is `backup`."""
    path = tmp_path / "clusters.toml"
    (tmp_path / "target").mkdir()
    path.write_text(
        '[clusters.prod]\nid = "c1"\nendpoints = ["http://127.0.0.1:1"]\n'
        f'[clusters.prod.backup]\ntarget = "{tmp_path}/target"\n'
    )
    monkeypatch.setenv("BALSAD_CONFIG", str(path))
    monkeypatch.setenv("BALSAD_CLUSTER", "prod")
    monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path / "state"))
    monkeypatch.setenv("BALSAD_LANG", "en")
    monkeypatch.setenv("no_proxy", "127.0.0.1")
    return path
