"""Alarms: raised, disarmed, and read again from their bucket."""

from __future__ import annotations

import pytest

from balsad.server.core.maintenance.alarms import CORRUPT, NOSPACE, Alarms
from balsad.server.storage import schema
from balsad.server.storage.backend import Backend
from balsad.server.storage.errors import StorageError
from tests.kit.fakes.memory_disk import MemoryDisk


def memory_backend() -> Backend:
    backend = Backend.open(MemoryDisk(), "/db")
    schema.create_all_buckets(backend)
    return backend


def test_alarms_are_restored_from_the_bucket() -> None:
    backend = memory_backend()
    alarms = Alarms(backend)
    alarms.activate(7, NOSPACE)
    alarms.activate(0, CORRUPT)
    alarms.activate(1 << 63, NOSPACE)

    again = Alarms(backend)

    assert sorted((alarm.memberID, alarm.alarm) for alarm in again.get()) == [(0, 2), (7, 1), (1 << 63, 1)]
    assert (again.nospace, again.corrupt) == (True, True)
    again.deactivate(7, NOSPACE)
    again.deactivate(0, CORRUPT)
    third = Alarms(backend)
    assert [(alarm.memberID, alarm.alarm) for alarm in third.get()] == [(1 << 63, 1)]
    assert (third.nospace, third.corrupt) == (True, False)


@pytest.mark.parametrize("key", [b"\xff", b"\x08", b"\x2a\x01a"])
def test_malformed_alarm_rows_raise_a_storage_error(key: bytes) -> None:
    backend = memory_backend()
    backend.put(schema.ALARM, key, b"")
    with pytest.raises(StorageError, match="bucket alarm"):
        Alarms(backend)


def enforced(alarms: Alarms) -> tuple[bool, bool]:
    return alarms.nospace, alarms.corrupt


def test_at_level_3_5_only_the_last_change_of_a_kind_counts() -> None:
    alarms = Alarms(memory_backend(), enforces_all=False)
    alarms.activate(1, CORRUPT)
    alarms.activate(1, NOSPACE)
    alarms.activate(2, CORRUPT)
    assert enforced(alarms) == (True, False)
    alarms.deactivate(1, NOSPACE)
    assert enforced(alarms) == (False, False) and alarms.is_suspended
    alarms.deactivate(1, CORRUPT)
    alarms.deactivate(2, CORRUPT)
    assert not alarms.is_suspended


@pytest.mark.parametrize("has_etcd_peers", [False, True])
def test_a_restart_ends_a_suspension_only_beside_etcd(has_etcd_peers: bool) -> None:
    backend = memory_backend()
    alarms = Alarms(backend, enforces_all=False)
    alarms.has_etcd_peers = lambda: has_etcd_peers
    alarms.activate(1, CORRUPT)
    alarms.activate(1, NOSPACE)

    assert enforced(Alarms(backend, enforces_all=False)) == (True, has_etcd_peers)


def test_a_stored_suspension_is_read_at_level_3_5_only() -> None:
    backend = memory_backend()
    backend.put(schema.ALARM, b"\x08\x01\x10\x02", b"suspended")

    assert enforced(Alarms(backend, enforces_all=False)) == (False, False)
    assert enforced(Alarms(backend)) == (False, True)
