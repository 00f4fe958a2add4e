"""The table of calls by method."""

import pytest

from balsad.balsadm.cluster.metrics import Metrics
from balsad.balsadm.performance.calls import MethodCalls, count_calls, without_own_watches


@pytest.mark.parametrize(("counted", "shown"), [(9, {"Put": 7, "Watch": 5}), (4, {"Put": 7}), (3, {"Put": 7})])
def test_the_watches_of_the_sampler_are_not_counted(counted, shown):
    calls = without_own_watches({"Watch": MethodCalls(counted), "Put": MethodCalls(7)}, 4)

    assert [(method, row.count) for method, row in calls.items()] == list(shown.items())


@pytest.mark.parametrize(("method", "seconds"), [("Put", 2.0), ("Authenticate", None)])
def test_the_time_to_apply_a_login_is_not_shown_as_its_duration(method, seconds):
    page = f"""grpc_server_started_total{{grpc_method="{method}"}} 4
etcd_server_apply_duration_seconds_count{{op="{method}"}} 4
etcd_server_apply_duration_seconds_sum{{op="{method}"}} 2
"""

    assert count_calls(Metrics(""), Metrics(page), {})[method].seconds == seconds
