"""The host lock keeps two operators on different machines from repairing one member at once."""

from __future__ import annotations

import os
import shlex
import shutil
import subprocess
import time
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.hosts.host import MemberHost
from balsad.balsadm.operations.engine.host_lock import HostLock

DAY_S = 86400


@pytest.fixture(params=["", "busybox"])
def lock(request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[HostLock]:
    """The lock of a repair whose host has the tools of this machine, or BusyBox alone."""
    if request.param:
        busybox = shutil.which("busybox")
        if busybox is None:
            pytest.skip("busybox is not installed (package busybox-static)")
        (tmp_path / "tools").mkdir()
        subprocess.run([busybox, "--install", "-s", tmp_path / "tools"], check=True)
        monkeypatch.setenv("PATH", str(tmp_path / "tools"))
    monkeypatch.setenv("USER", "alice")
    monkeypatch.delenv("SUDO_USER", raising=False)
    yield HostLock(MemberHost(name="m1", data_dir=f"{tmp_path}/it's data"), "20261218-151200")


def test_the_second_repair_gets_an_error_with_the_lock_holder_and_a_remedy(lock: HostLock) -> None:
    second = replace(lock, stamp="20261218-151201")
    lock.refuse_taken()
    lock.take()

    for act in (second.refuse_taken, second.take, lock.take):
        with pytest.raises(Problem) as caught:
            act()
        assert (caught.value.id, caught.value.code) == ("host-taken", 3)
    facts = caught.value.facts
    assert str(facts["who"]).startswith("alice@")
    assert facts["since"] == "2026-12-18 15:12:00 UTC"
    second.release()  # it is not its own
    subprocess.run(shlex.split(str(facts["command"])), check=True)
    second.take()


def test_a_resumed_repair_reuses_its_lock(lock: HostLock) -> None:
    lock.take()
    lock.take(resumes=True)
    lock.release()

    lock.refuse_taken()
    replace(lock, stamp="20261218-151201").take()
    with pytest.raises(Problem):
        lock.take(resumes=True)


def test_a_stale_lock_does_not_block_a_repair(lock: HostLock) -> None:
    lock.take()
    yesterday = time.time() - DAY_S - 60
    os.utime(f"{lock.host.data_dir}/repair.lock", (yesterday, yesterday), follow_symlinks=False)

    second = replace(lock, stamp="20261219-151300")
    second.refuse_taken()
    second.take()


def test_failure_to_create_the_lock_is_reported_with_its_cause(lock: HostLock, tmp_path: Path) -> None:
    (tmp_path / "file").write_text("")

    with pytest.raises(Problem) as caught:
        replace(lock, host=replace(lock.host, data_dir=str(tmp_path / "file"))).take()

    assert caught.value.id == "host-failed"
