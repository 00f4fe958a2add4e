"""A survivor starts alone only if the other members can join it, and then work."""

from types import SimpleNamespace

import pytest

from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.release import Release
from balsad.balsadm.operations.rebuild.plan import ClusterPlan
from balsad.balsadm.operations.rebuild.route import Reason, Route, can_join_later, choose_route

WITHOUT_ROOT = SimpleNamespace(has_root=False)


@pytest.mark.parametrize(
    ("members", "db", "is_small", "is_serving", "expected"),
    [
        (("m1", "m2"), WITHOUT_ROOT, True, True, Route(Reason.SERVING)),
        (("m2",), WITHOUT_ROOT, True, False, Route(Reason.LEFT_OUT)),
        (("m1", "m2"), WITHOUT_ROOT, True, False, Route(Reason.SMALL)),
        (("m1", "m2"), None, False, False, Route(Reason.UNREAD)),
        (("m1", "m2"), WITHOUT_ROOT, False, False, Route(Reason.NO_ROOT)),
        (("m1",), WITHOUT_ROOT, False, False, Route(Reason.LARGE, "m1")),
    ],
)
def test_the_first_reason_that_applies_chooses_the_route(members, db, is_small, is_serving, expected):
    hosts = tuple(MemberHost(name=name, stop="stop", start="start") for name in ("m1", "m2"))
    plan = ClusterPlan(hosts=hosts, members=members, stamp="s", token="t")

    assert choose_route(plan, "m1", db, is_small=lambda: is_small, is_serving=is_serving) == expected


def can_join(versions, series, *, has_auth=False):
    releases = [Release(version=version) for version in versions]
    return can_join_later(releases[0], releases, series, has_auth=has_auth)


@pytest.mark.parametrize(
    ("versions", "series", "expected"),
    [
        (["3.6.18", "3.6.1"], "3.6", True),
        (["3.5.37", "3.6.18"], "3.5", True),
        (["3.6.18", "3.5.37"], "3.5", False),
        (["3.6.18"], "3.5", False),  # the unknown programs may be what holds the version back
        (["3.6.18", "3.5.37"], None, False),
    ],
)
def test_the_first_member_must_not_raise_the_cluster_version(versions, series, expected):
    assert can_join(versions, series) is expected


def test_a_survivor_with_an_unknown_program_does_not_start_alone():
    assert not can_join_later(None, [], "3.5", has_auth=False)


@pytest.mark.parametrize("version", ["3.4.3", "3.4.18", "3.4.20", "3.4.21", "3.5.0", "3.5.4", "3.5.5"])
def test_a_release_with_a_snapshot_defect_joins_only_without_authentication(version):
    assert can_join([version], version[:3])
    assert not can_join([version], version[:3], has_auth=True)


@pytest.mark.parametrize("version", ["3.4.19", "3.4.22", "3.5.6", "3.5.16", "3.5.41", "3.6.0"])
def test_other_releases_join_with_authentication(version):
    assert can_join([version], version[:3], has_auth=True)
