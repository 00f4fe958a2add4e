"""Bare `recover` names and corrects the mistakes of a first installation, on hosts with systemd, sshd and real etcd."""

from itertools import cycle
from pathlib import Path

import pytest

from tests.kit.balsadm.mistakes import MISTAKES, NEED_THE_OPERATOR
from tests.kit.installations.cluster import require_hosts
from tests.kit.processes import sandbox

pytestmark = [pytest.mark.slow, pytest.mark.long, pytest.mark.timeout(3700)]


def run(names, directory):
    require_hosts()
    if not Path("/usr/sbin/sshd").exists():
        pytest.skip("sshd is not installed")
    sandbox.run("+".join(names), directory, 3600.0, body="tests.e2e.operator.scenario_mistakes")


@pytest.mark.soak
def test_the_first_screen_names_each_mistake(tmp_path):
    run(MISTAKES, tmp_path)


def test_recover_corrects_a_first_installation_and_a_failed_join(tmp_path):
    run(["all_public_listeners@flags", "joins_as_new@yaml", "unit"], tmp_path)


@pytest.mark.soak
def test_recover_corrects_each_mistake_whose_right_value_it_knows(tmp_path):
    known = [name for name in MISTAKES if name not in NEED_THE_OPERATOR]
    run(map("@".join, zip(known, cycle(["variables", "flags", "yaml"]))), tmp_path)
