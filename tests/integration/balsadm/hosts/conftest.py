import pytest


@pytest.fixture(autouse=True)
def own_state_dir(tmp_path_factory, monkeypatch):
    """An inspection records the user of a member that has a start command."""
    monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path_factory.mktemp("state")))
