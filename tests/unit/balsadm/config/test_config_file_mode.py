"""Other users cannot read the secrets in a cluster file."""

import stat

import pytest

from balsad.balsadm.config import cluster_file

SETTINGS = {"endpoints": ["http://127.0.0.1:1"]}


def test_a_new_file_is_private(tmp_path):
    path = tmp_path / "clusters.toml"
    cluster_file.add(str(path), "prod", SETTINGS, make_default=True)

    assert stat.S_IMODE(path.stat().st_mode) == 0o600


@pytest.mark.parametrize(("guard", "mode"), [("", 0o644), ('guard.heartbeat = "http://127.0.0.1:1/token"', 0o640)])
def test_an_edit_takes_a_file_with_secrets_from_other_users(tmp_path, guard, mode):
    path = tmp_path / "clusters.toml"
    path.write_text(f'[clusters.prod]\nendpoints = ["http://127.0.0.1:2"]\n{guard}\n')
    path.chmod(0o644)
    cluster_file.add(str(path), "test", SETTINGS, make_default=False)

    assert stat.S_IMODE(path.stat().st_mode) == mode
