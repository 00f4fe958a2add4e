"""`recover --dry-run` in outages that were recorded on real hosts. tests/kit/recordings has the scenes."""

from dataclasses import replace

import pytest

from balsad.balsadm.base.problem import REFUSED
from tests.kit.recordings.recording import RECORDINGS, SUFFIX, Recording, check_replay
from tests.kit.recordings.scenes import SCENES


@pytest.mark.parametrize("name", [name for name, scene in SCENES.items() if not scene.starts_member])
def test_outage(name, tmp_path, snapshot):
    check_replay(name, tmp_path, snapshot)


def test_each_recording_has_its_scene():
    assert {path.name.removesuffix(SUFFIX) for path in RECORDINGS.iterdir()} == set(SCENES)


def test_a_correction_without_consent_is_repeated_by_recover(tmp_path):
    outcome = replace(Recording.load("wrong-listen-address"), arguments=["recover"]).replay(tmp_path)

    assert (outcome.code, outcome.screen.split()[-3:]) == (REFUSED, ["balsadm", "recover", "--yes"]), outcome.screen


@pytest.mark.parametrize(("name", "scripts_max"), [("healthy", 19), ("autobase-damaged-member", 32)])
def test_the_hosts_are_asked_in_few_calls(name, scripts_max, tmp_path):
    assert Recording.load(name).replay(tmp_path).scripts <= scripts_max
