"""Bare `recover` names the mistakes of a first installation, on hosts with systemd, sshd and real etcd."""

from pathlib import Path

import pytest

from tests.kit.balsadm.mistakes import MISTAKES
from tests.kit.installations.cluster import require_hosts
from tests.kit.processes import sandbox

pytestmark = [pytest.mark.soak, pytest.mark.slow, pytest.mark.long, pytest.mark.timeout(3700)]


def test_the_first_screen_names_each_mistake(tmp_path):
    require_hosts()
    if not Path("/usr/sbin/sshd").exists():
        pytest.skip("sshd is not installed")
    sandbox.run("+".join(MISTAKES), tmp_path, 3600.0, body="tests.e2e.operator.scenario_mistakes")
