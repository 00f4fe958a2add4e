"""Logins from another machine. scenario_shared_ui.py has the steps."""

import pytest

from tests.kit.clients.browser import CHROMIUM
from tests.kit.processes import sandbox

pytestmark = [
    pytest.mark.long,
    pytest.mark.slow,
    pytest.mark.skipif(not CHROMIUM, reason="no Chromium: apt-get install chromium"),
]


def test_a_shared_ui_serves_keys_only_to_valid_logins(tmp_path):
    sandbox.run("shared", tmp_path / "shared", 600, "tests.integration.balsadm.ui.scenario_shared_ui")
