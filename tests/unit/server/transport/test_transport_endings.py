"""What the transport keeps of deadlines and requests that have ended."""

import tracemalloc
from unittest.mock import Mock

from balsad.server.transport.http1_request import parse_head
from balsad.server.transport.timers import Timers


def test_removed_deadlines_behind_one_that_is_set_take_no_memory():
    timers, kept, item = Timers(), Mock(), Mock()
    timers.add(kept, 0, 7000)
    tracemalloc.start()
    try:
        before = tracemalloc.get_traced_memory()[0]
        for now in range(10_000):
            timers.remove(item, timers.add(item, now, 7200))
        grown = tracemalloc.get_traced_memory()[0] - before
    finally:
        tracemalloc.stop()
    timers.run(20_000)

    assert grown < 500_000
    assert (kept.on_timer.call_count, item.on_timer.call_count) == (1, 0)


def test_cookie_lines_are_joined_as_one_list_of_cookies():
    head = parse_head(b"GET / HTTP/1.1\r\nHost: a\r\nCookie: a=1\r\nCookie: token=2\r\n\r\n")

    assert head.headers["cookie"] == "a=1; token=2"
