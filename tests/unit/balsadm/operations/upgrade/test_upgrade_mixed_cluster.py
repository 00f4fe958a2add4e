"""The check refuses to run balsad beside patch releases of etcd that apply more than it does."""

from unittest.mock import Mock

import pytest

from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.model.release import Release
from balsad.balsadm.operations.upgrade import check
from balsad.balsadm.operations.upgrade.survey import SurveyedMember

BALSAD = Release(version="3.5", balsad="-")


def findings(monkeypatch, versions, target, switched=()):
    """Severity and minimum release by member. A version with a `b` is that of a balsad member."""
    monkeypatch.setattr(check, "check_ready", lambda cluster: [])
    monkeypatch.setattr(check, "find_zombies", lambda *arguments: [])
    monkeypatch.setattr(check, "read_stored_state", lambda *arguments: Mock(has_auth=False))
    members = [
        SurveyedMember(
            inspected=Installation(host=MemberHost(name=f"m{number}")),
            status=Mock(status=Mock(version=version.removeprefix("b"), downgradeInfo=None)),
            installed=Release(version=version.removeprefix("b"), balsad="-" * version.startswith("b")),
        )
        for number, version in enumerate(versions)
    ]
    upgrade = check.UpgradeCheck(
        session=Mock(), output=Mock(), cluster=Mock(), members=members, target=target, scratch=""
    )
    found = upgrade.findings([members[number] for number in switched], will_translate=True)
    return {finding.about: (finding.severity, finding.facts["minimum"]) for finding in found}


@pytest.mark.parametrize(("old", "minimum"), [("3.5.35", "3.5.36"), ("3.6.13", "3.6.14"), ("3.7.0", "3.7.1")])
def test_every_member_needs_the_minimum_release(monkeypatch, old, minimum):
    target = Release(version=minimum[:3], balsad="-")
    assert findings(monkeypatch, [minimum, old, minimum], target, [0]) == {"m1": ("error", minimum)}


def test_a_single_member_has_no_peers(monkeypatch):
    assert findings(monkeypatch, ["3.5.1"], BALSAD, [0]) == {}


def test_no_member_may_stay_on_3_4(monkeypatch):
    found = findings(monkeypatch, ["3.4.23", "3.4.23"], BALSAD, [0])
    assert found == {"m0": ("warning", "3.5.36"), "m1": ("error", "3.5.36")}


def test_the_way_back_to_an_old_release_gets_a_warning(monkeypatch):
    assert findings(monkeypatch, ["b3.5.37"] * 3, Release(version="3.5.1")) == {"": ("warning", "3.5.36")}
    assert findings(monkeypatch, ["b3.5.37"] * 3, Release(version="3.5")) == {}
    assert findings(monkeypatch, ["3.5.37"] * 3, Release(version="3.5.1")) == {}
