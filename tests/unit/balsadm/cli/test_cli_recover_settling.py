"""`recover` repeats its survey before it reports a situation that can pass by itself."""

from contextlib import nullcontext
from types import SimpleNamespace

import pytest

from balsad.balsadm.base.timing import TIMING
from balsad.balsadm.invocation.recovery import Recovery
from balsad.balsadm.survey.table.member_condition import Answers
from balsad.balsadm.survey.table.situation import Situation, SituationId


@pytest.mark.parametrize(
    ("surveys", "expected"),
    [
        (["POD", "HEALTHY"], "HEALTHY"),
        (["LAGGING", "HEALTHY"], "HEALTHY"),
        (["POD", "POD", "HEALTHY"], "POD"),
        (["MAJORITY_ABSENT", "HEALTHY"], "MAJORITY_ABSENT"),
    ],
)
def test_a_survey_that_outlasts_the_wait_is_repeated_once(surveys, expected, monkeypatch):
    monkeypatch.setattr(TIMING, "settle_s", 0)
    monkeypatch.setattr(TIMING, "poll_s", 0)
    report = SimpleNamespace(facts=SimpleNamespace(members=[]))
    situations = (Situation(id=SituationId[name], members=("etcd-1",)) for name in surveys)
    recovery = Recovery(SimpleNamespace(output=SimpleNamespace(muted=nullcontext), session=None), Answers(), None, None)
    monkeypatch.setattr(recovery, "_survey", lambda: (report, next(situations)))

    assert recovery._settled()[1].id.name == expected
