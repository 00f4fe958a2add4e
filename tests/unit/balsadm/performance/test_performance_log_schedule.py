"""How often the sampler reads a member's log, which is its most expensive source."""

import asyncio
from types import SimpleNamespace

from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.performance import member_reader
from balsad.balsadm.performance.host_probe import HostReport


def read_times(monkeypatch, is_slow):
    """The seconds at which the log is read during two minutes of refreshes."""
    now, times = 0, []
    monkeypatch.setattr(member_reader, "time", SimpleNamespace(monotonic=lambda: now))

    def read_log():
        times.append(now)
        return HostReport()

    async def refresh():
        nonlocal now
        client, host = SimpleNamespace(loop=asyncio.get_running_loop()), SimpleNamespace(read_log=read_log)
        reader = member_reader.MemberReader(KnownMember(name="m1"), client, "", None, host)
        for now in range(0, 120, 2):
            await reader.ask_host(wants_log=is_slow(now))

    asyncio.run(refresh())
    return times


def test_an_intermittent_problem_causes_no_more_reads_than_a_constant_one(monkeypatch):
    intermittent = read_times(monkeypatch, lambda second: second % 4 == 0)

    assert 0 < len(intermittent) <= len(read_times(monkeypatch, lambda _: True)) < 10


def test_a_new_problem_is_read_at_once(monkeypatch):
    assert 72 in read_times(monkeypatch, lambda second: not 60 < second < 72)
