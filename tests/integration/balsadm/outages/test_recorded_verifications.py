"""The recorded outages in which balsadm verifies data with a member of its own. The others are unit tests."""

import pytest

from tests.kit.recordings.recording import check_replay
from tests.kit.recordings.scenes import SCENES


@pytest.mark.parametrize("name", [name for name, scene in SCENES.items() if scene.starts_member])
def test_outage(name, tmp_path, snapshot):
    check_replay(name, tmp_path, snapshot)
