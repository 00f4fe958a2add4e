"""The table of calls by method."""

import pytest

from balsad.balsadm.performance.calls import MethodCalls, without_own_watches


@pytest.mark.parametrize(("counted", "shown"), [(9, {"Put": 7, "Watch": 5}), (4, {"Put": 7}), (3, {"Put": 7})])
def test_the_watches_of_the_sampler_are_not_counted(counted, shown):
    calls = without_own_watches({"Watch": MethodCalls(counted), "Put": MethodCalls(7)}, 4)

    assert [(method, row.count) for method, row in calls.items()] == list(shown.items())
