"""Large stores: filled once through the API, then copied for each cell that needs one.

With `--keep DIR` they are retained for the next run, named by build and number of keys.
"""

from __future__ import annotations

import contextlib
import json
import os
import shutil
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final, overload

from balsad.server.proto import rpc_pb2 as rpc
from bench.harness.contenders import FLAGS, Contender
from bench.harness.cpu import Meter, memory_mib
from bench.harness.settings import Settings
from bench.loads.connection import LoadError, call
from bench.loads.load import Request, Target, send_all
from bench.loads.workloads import RANGE, TXN, large_key, large_value
from bench.reports.figures import OTHERS, Sample
from tests.kit.processes.servers import Member, start

PUTS_PER_TXN: Final = 128
TXNS_IN_FLIGHT: Final = 10
CHUNK_KEYS: Final = 100 * 1024
STORE_FLAGS: Final = ("--quota-backend-bytes=8589934592",)


class _Txns(Sequence[bytes]):
    """Transactions that put the keys from `first` up to but excluding `end`, each encoded on demand."""

    def __init__(self, first: int, end: int) -> None:
        self._first, self._end = first, end

    def __len__(self) -> int:
        return -(-(self._end - self._first) // PUTS_PER_TXN)

    @overload
    def __getitem__(self, index: int) -> bytes: ...
    @overload
    def __getitem__(self, index: slice) -> Sequence[bytes]: ...
    def __getitem__(self, index: int | slice) -> bytes | Sequence[bytes]:
        if isinstance(index, slice):
            return [self[position] for position in range(len(self))[index]]
        first = self._first + index * PUTS_PER_TXN
        numbers = range(first, min(first + PUTS_PER_TXN, self._end))
        return rpc.TxnRequest(
            success=[
                rpc.RequestOp(request_put=rpc.PutRequest(key=large_key(number), value=large_value(number)))
                for number in numbers
            ]
        ).SerializeToString()


def put_keys(settings: Settings, address: str, keys: int) -> float:
    """Put the first keys of the large store and return the elapsed seconds. Raises LoadError."""
    seconds = 0.0
    for first in range(0, keys, CHUNK_KEYS):
        settings.progress.update(f"{first} of {keys} keys put")
        seconds += put_range(address, first, min(first + CHUNK_KEYS, keys))
    return seconds


def put_range(address: str, first: int, end: int) -> float:
    """Put the keys with these numbers and return the elapsed seconds. Raises LoadError."""
    return send_all(Request(TXN, _Txns(first, end)), Target(address, 1, TXNS_IN_FLIGHT), Meter([])).seconds


def check_count(address: str, keys: int) -> None:
    """Raises LoadError unless the store has the expected number of keys."""
    request = rpc.RangeRequest(key=b"\0", range_end=b"\0", count_only=True).SerializeToString()
    count = rpc.RangeResponse.FromString(call(address, RANGE, request)).count
    if count != keys:
        raise LoadError(f"the store has {count} keys instead of {keys}")


def fill(settings: Settings, contender: Contender) -> Sample:
    """Fill a new store, which `start_member` copies from then on."""
    store_dir = _store_directory(settings, contender)
    shutil.rmtree(store_dir, ignore_errors=True)
    store_dir.mkdir(parents=True)
    with start(contender.program, store_dir / "data", *FLAGS, *STORE_FLAGS) as member:
        pids = [member.process.pid]
        with Meter(pids) as meter:
            seconds = put_keys(settings, member.address, settings.keys)
        check_count(member.address, settings.keys)
        rss, anonymous = memory_mib(pids)
    sample = {
        "per_s": settings.keys / seconds,
        "cpu_us": meter.servers_s / settings.keys * 1e6,
        "rss_mib": rss,
        "anon_mib": anonymous,
        OTHERS: meter.others,
    }
    (store_dir / "sample.json").write_text(json.dumps(sample))
    return sample


def _store_directory(settings: Settings, contender: Contender) -> Path:
    return (settings.keep or settings.directory) / f"store-{settings.keys}-{contender.build}"


@contextlib.contextmanager
def copy_data_dir(settings: Settings, contender: Contender) -> Iterator[Path]:
    """A private copy of the filled data dir."""
    store_dir = _store_directory(settings, contender)
    if not (store_dir / "sample.json").exists():
        fill(settings, contender)
    with settings.temporary_directory() as directory:
        shutil.copytree(store_dir / "data", directory / "data")
        os.sync()
        yield directory / "data"


@contextlib.contextmanager
def start_member(settings: Settings, contender: Contender) -> Iterator[Member]:
    """A member on a private copy of the filled data dir."""
    with (
        copy_data_dir(settings, contender) as data_dir,
        start(contender.program, data_dir, *FLAGS, *STORE_FLAGS) as member,
    ):
        check_count(member.address, settings.keys)
        yield member


def wait_healthy(member: Member, timeout_s: float = 300.0) -> float:
    """Poll /health every few milliseconds until it reports true; return the elapsed seconds. Raises LoadError."""
    start_time = time.perf_counter()
    while not member.is_healthy():
        if member.process.poll() is not None or time.perf_counter() - start_time > timeout_s:
            raise LoadError(f"not healthy\n{member.logs()}")
        time.sleep(0.005)
    return time.perf_counter() - start_time
