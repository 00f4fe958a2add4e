"""Which of two backup targets serves a request. Their catalogs are plain values."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from balsad.balsadm.backup.configuration.selection import TargetHistory, Targets
from balsad.balsadm.backup.formats.timeline import Reason
from balsad.balsadm.backup.restore_points.outcomes import EmptiedClusterError, Refusal, Request
from balsad.balsadm.backup.restore_points.resolver import resolve
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.history.opening.target_choice import from_best_target
from tests.kit.balsadm.catalogs import backup, history, segment, timeline
from tests.kit.balsadm.screen import Screen

SHORT = timeline(1, [backup(100, 0)], [segment(101, 150, 10)])
LONG = timeline(1, [backup(100, 0)], [segment(101, 150, 10), segment(151, 200, 20)])
SESSION = SimpleNamespace(recorded=[], recorded_id="c1", connection=SimpleNamespace(name="prod", endpoints=[]))


def target(url, timelines):
    settings = SimpleNamespace(session=SESSION, is_copy=url == "/second", for_copy=object, text={"target": url}.get)
    return TargetHistory(settings, SimpleNamespace(target=SimpleNamespace(url=url)), history(*timelines, url=url))


@pytest.fixture
def screen(snapshot):
    return Screen(snapshot, "balsadm restore")


@pytest.fixture
def choose(screen):
    """Returns the URL and the revision that serve a request. None stands for an unreachable first target."""

    def choose(first, second, **request):
        both = [target("/first", first or []), target("/second", second)]
        targets = Targets(both, {}) if first else Targets(both[1:], {"/first": Problem("target", reason="down")})

        def use(chosen, own):
            return chosen.url, resolve(chosen.history, own).revision

        return from_best_target(both[0].settings, screen.output, targets, Request(**request), use)

    return choose


@pytest.mark.parametrize(
    ("first", "second", "wanted", "expected"),
    [
        (LONG, LONG, {}, ("/first", 200)),
        (LONG, SHORT, {}, ("/first", 200)),
        (SHORT, LONG, {}, ("/second", 200)),
        (SHORT, LONG, {"timeline": "1"}, ("/second", 200)),
        (SHORT, LONG, {"revision": 120}, ("/first", 120)),
        (SHORT, LONG, {"revision": 180}, ("/second", 180)),
    ],
)
def test_the_first_target_that_has_the_point_is_used(choose, first, second, wanted, expected):
    assert choose([first], [second], **wanted) == expected


def test_a_target_that_missed_a_restore_does_not_serve_the_reused_revisions(choose):
    restored = timeline(2, [backup(110, 600)], [segment(111, 130, 610)], Reason.REVISION)

    assert choose([LONG], [LONG, restored]) == ("/second", 130)
    assert choose([LONG], [LONG, restored], revision=120) == ("/second", 120)


def test_latest_is_refused_if_only_the_other_target_knows_that_the_cluster_was_emptied(choose):
    new_target, emptied = timeline(1, [backup(3, 600)]), timeline(2, [backup(3, 600)], reason=Reason.RESET)

    with pytest.raises(EmptiedClusterError) as refused:
        choose([new_target], [LONG, emptied])

    assert (refused.value.target, refused.value.alternative.revision) == ("/second", 200)


def test_an_older_target_is_only_offered_if_the_newer_one_has_lost_its_end(choose):
    with pytest.raises(Refusal) as refused:
        choose([replace(LONG, segments=LONG.segments[1:])], [SHORT])

    assert (refused.value.alternative.revision, refused.value.facts["count"]) == (150, 50)


def test_an_unreachable_target_is_reported(choose, screen):
    assert choose(None, [SHORT]) == ("/second", 150)
    assert [finding["id"] for finding in screen.output.findings] == ["target-not-considered"]


def test_the_choice_is_printed_once(choose, screen):
    for revision in (160, 170):
        choose([LONG], [SHORT], revision=revision)

    assert len(screen.lines) == 1
