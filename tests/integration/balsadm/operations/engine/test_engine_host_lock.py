"""The host lock keeps two operators on different machines from repairing one member at once."""

from __future__ import annotations

import os
import threading
import time
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.base.timing import TIMING
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.operations.engine import host_lock
from balsad.balsadm.operations.engine.host_lock import HostLock, LockedError, Owner, is_overtaken
from balsad.balsadm.operations.engine.lock import ClusterLock
from tests.kit.hosts.toolboxes import TOOLBOXES, use_toolbox
from tests.kit.waiting import TIMEOUT_S

OTHER = Owner("20261218-151200", 2)


@pytest.fixture(params=["", *TOOLBOXES])
def lock(request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[HostLock]:
    """The lock of a repair whose host has the tools of this machine, or others."""
    if request.param:
        use_toolbox(request.param, tmp_path / "tools", monkeypatch)
    monkeypatch.setenv("USER", "alice")
    monkeypatch.delenv("SUDO_USER", raising=False)
    yield HostLock(MemberHost(name="m1", data_dir=f"{tmp_path}/it's data"), Owner("20261218-151200", 1))


def test_a_lock_that_is_renewed_is_refused_with_its_holder(lock: HostLock, monkeypatch: pytest.MonkeyPatch) -> None:
    second = replace(lock, owner=OTHER)
    lock.take(creates=True)
    # Only for that module: `subprocess` also sleeps, while the renewal waits for its shell.
    monkeypatch.setattr(host_lock, "time", SimpleNamespace(sleep=lambda _: lock.renew()))

    with pytest.raises(LockedError) as caught:
        second.take()

    assert str(caught.value.facts["who"]).startswith("alice@")
    assert caught.value.facts["since"] == "2026-12-18 15:12:00 UTC"
    second.release()
    assert lock.is_marked()


def test_a_resumed_operation_reuses_its_lock_until_another_takes_it(lock: HostLock) -> None:
    assert lock.take(creates=True) and lock.take()
    lock.expire()
    assert lock.is_marked()

    assert replace(lock, owner=OTHER).take()
    with pytest.raises(LockedError):
        lock.renew()


def test_the_lock_of_a_dead_holder_is_waited_out(lock: HostLock, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(TIMING, "lock_ttl_s", 0.5)
    lock.take(creates=True)

    assert replace(lock, owner=OTHER).take()


def test_an_interrupted_operation_does_not_wait_for_a_silent_host(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    expired, has_ended = [], threading.Event()
    monkeypatch.setattr(TIMING, "lock_ttl_s", 3)
    monkeypatch.setattr(HostLock, "renew", lambda lock: lock.host.name == "m1" or has_ended.wait(TIMEOUT_S))
    monkeypatch.setattr(HostLock, "expire", lambda lock: expired.append(lock.host.name))
    locks = ClusterLock(None, OTHER)
    locks.take_hosts([MemberHost(name=name, data_dir=str(tmp_path / name)) for name in ("m1", "m2")], is_required=True)
    time.sleep(TIMING.lock_ttl_s / 2 + 0.1)

    locks.release(has_succeeded=False, is_interrupted=True)
    has_ended.set()

    assert expired == ["m1"]


def test_the_lock_of_an_earlier_release_blocks_for_a_minute(lock: HostLock) -> None:
    link = Path(lock.host.data_dir, "repair.lock")
    link.parent.mkdir()
    link.symlink_to("bob@ops2 2026-12-18 15:00:00 UTC")
    with pytest.raises(LockedError):
        lock.take()
    os.utime(link, (time.time() - 62,) * 2, follow_symlinks=False)

    assert lock.take()


def test_a_missing_data_dir_is_not_created_unasked(lock: HostLock) -> None:
    assert not lock.take()
    assert not os.path.exists(lock.host.data_dir)


def test_failure_to_create_the_lock_is_reported_with_its_cause(lock: HostLock, tmp_path: Path) -> None:
    (tmp_path / "file").write_text("")

    with pytest.raises(Problem) as caught:
        replace(lock, host=replace(lock.host, data_dir=str(tmp_path / "file"))).take(creates=True)

    assert caught.value.id == "host-failed"


def test_a_later_repair_of_one_host_overtakes_but_a_replaced_disk_does_not(lock: HostLock, tmp_path: Path) -> None:
    unmarked = replace(lock, host=MemberHost(name="m2", data_dir=str(tmp_path / "m2")))
    lock.take(creates=True)
    assert not is_overtaken([lock, unmarked])

    (tmp_path / f"m2/member.{lock.owner.stamp}").mkdir(parents=True)
    assert not is_overtaken([lock, unmarked])

    (tmp_path / "m2/member.20261218-160000").mkdir()
    assert is_overtaken([lock, unmarked])
