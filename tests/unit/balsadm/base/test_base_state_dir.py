"""The modes of the state directory."""

import os
import stat

import pytest

from balsad.balsadm.base.state_dir import state_dir


@pytest.fixture(autouse=True)
def usual_umask():
    previous = os.umask(0o022)
    yield
    os.umask(previous)


def modes_of(*paths):
    return [stat.S_IMODE(path.stat().st_mode) for path in paths]


def test_a_new_state_directory_is_private_at_every_level(tmp_path):
    root = tmp_path / "lib" / "balsad"

    state_dir({"BALSAD_STATE_DIR": str(root)}, "guard", "queue")

    assert modes_of(root.parent, root, root / "guard", root / "guard" / "queue") == [0o755, 0o700, 0o700, 0o700]


def test_an_existing_state_directory_keeps_its_mode(tmp_path):
    root = tmp_path / "shared"
    root.mkdir()

    state_dir({"BALSAD_STATE_DIR": str(root)}, "repairs")

    assert modes_of(root, root / "repairs") == [0o755, 0o700]
