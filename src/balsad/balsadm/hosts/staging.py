"""Sends one db file to many hosts at once, beside their data. Their members may still be running.

    file -> blocks -+-> host 1   DATA_DIR/repair.STAMP/db.ID
                    +-> host 2
                    +-> host 3

The members of a new cluster differ only in their small logs. Each gets those in an archive that names the ID, and
`placement.place` joins the two. All functions raise Problem, OSError.
"""

from __future__ import annotations

import glob
import hashlib
import os
import secrets
import shutil
import subprocess
from collections.abc import Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager, suppress
from queue import Full, Queue
from typing import Final

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.hosts import placement
from balsad.balsadm.hosts.directories import PATHS
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.transport.interface import HostFailed
from balsad.balsadm.hosts.transport.machine import DISK_WORK_S, machine_of, on_all
from balsad.balsadm.hosts.transport.script import load_script
from balsad.balsadm.output.progress import stage
from balsad.base.checksum import crc32c
from balsad.base.trailing_zeros import size_without_zeros

_SCRIPT: Final = PATHS + load_script(__name__, "staging.sh")
_BLOCK_BYTES: Final = 1 << 20
_BLOCKS_AHEAD: Final = 16
_FAILURE_POLL_S: Final = 0.1
_STAGED: Final = "staged"
"""The response of `survey_staged`, and the file in an archive that `link_staged` in placement.sh reads."""


class LocalCopyDamaged(Problem):
    """The database in the operation's directory has changed, so resuming cannot help."""


def identify(path: str) -> str:
    """The ID of a db file: its size and its CRC-32C."""
    checksum = 0
    with _reading(path, "progress.checksum") as blocks:
        for block in blocks:
            checksum = crc32c(block, checksum)
    return _format_id(os.path.getsize(path), checksum)


def refer_to_staged(member_dir: str, db_id: str) -> None:
    """Prepare a `member` directory without a db for its archive. The host restores the zeros at the end of its log."""
    (segment,) = glob.glob(os.path.join(glob.escape(member_dir), "wal", "*.wal"))
    size = os.path.getsize(segment)
    with open(segment, "r+b") as file:
        file.truncate(size_without_zeros(file.fileno()))
    with open(os.path.join(member_dir, _STAGED), "w") as marker:
        marker.write(f"{db_id} {size}\n")


def ensure_staged(hosts: Sequence[MemberHost], stamp: str, path: str, db_id: str) -> None:
    """Send a local file to the hosts that lack an intact copy. It must still be the file that had this ID."""
    with uploading(hosts, stamp, db_id) as upload:
        if upload.hosts:
            if not os.path.exists(path):
                raise LocalCopyDamaged("local-copy-damaged", path=path)
            with _reading(path, "progress.send") as blocks:
                for block in blocks:
                    upload.write(block)
            if upload.db_id != db_id:
                raise LocalCopyDamaged("local-copy-damaged", path=path)
            upload.commit(path)


def discard(host: MemberHost, stamp: str) -> None:
    """Remove from a host the db files that this operation has staged."""
    _call(host, stamp, "discard_staged")


@contextmanager
def uploading(hosts: Sequence[MemberHost], stamp: str, db_id: str = "") -> Iterator[Upload]:
    """Begin an upload to those of the hosts that lack the file. Without its `commit`, nothing is staged."""
    # A host responds that it has the file, or else with its checksum programs.
    responses = on_all(hosts, lambda host: _call(host, stamp, "survey_staged", db_id).split())
    lacking = [(host, response) for host, response in zip(hosts, responses, strict=True) if response != [_STAGED]]
    programs = [_checksum_program(host, offered) for host, offered in lacking]
    with ThreadPoolExecutor(max(1, len(lacking))) as pool:
        upload = Upload([host for host, _ in lacking], programs, stamp, pool)
        try:
            yield upload
        except BaseException:
            upload.cancel()
            raise
        finally:
            upload.end_input()


class Upload:
    """Streams one file to several hosts, with a thread and a bounded queue for each. Call `write`, and then `commit`.

    The slowest host sets the pace, so only a few blocks are in memory. An empty block ends a queue. `programs`
    has each host's checksum program.
    """

    def __init__(
        self, hosts: Sequence[MemberHost], programs: Sequence[str], stamp: str, pool: ThreadPoolExecutor
    ) -> None:
        self.hosts = hosts
        self._programs = programs
        self._stamp = stamp
        self._part = f"part-{secrets.token_hex(4)}"
        """Names the incomplete file on the hosts, until `commit` stages it under its ID."""
        self._size = self._checksum = 0
        self._pieces: list[bytes] = []
        """What was written and is not yet queued. `_sent` counts the bytes that are."""
        self._sent = 0
        self._queues: list[Queue[bytes]] = [Queue(_BLOCKS_AHEAD) for _ in hosts]
        self._calls = [pool.submit(self._receive, *task) for task in zip(hosts, programs, self._queues, strict=True)]

    @property
    def db_id(self) -> str:
        """The ID of all that was written so far."""
        return _format_id(self._size, self._checksum)

    def write(self, piece: bytes) -> None:
        self._size += len(piece)
        self._checksum = crc32c(piece, self._checksum)
        self._pieces.append(piece)
        if self._size - self._sent >= _BLOCK_BYTES:
            self._flush()

    def commit(self, path: str) -> None:
        """Compare each host's file with the local file that has the written bytes, and make it durable."""
        self._flush()
        self.end_input()
        expected = {program: _local_checksum(program, path) for program in set(self._programs)}
        for host, program, call in zip(self.hosts, self._programs, self._calls, strict=True):
            if call.result().split()[:1] != [expected[program]]:
                raise Problem("transfer-damaged", host=host.place, member=host.name)

        def commit_on(task: tuple[MemberHost, str]) -> None:
            host, program = task
            _call(host, self._stamp, "commit_db", self._part, self.db_id, program, expected[program])

        on_all(list(zip(self.hosts, self._programs, strict=True)), commit_on)

    def cancel(self) -> None:
        """Remove what has arrived: no later run uses it, and the members may need the disk space."""
        self.end_input()
        pairs = zip(self.hosts, self._calls, strict=True)
        received = [host for host, call in pairs if call.exception() is None]
        with suppress(Problem):  # the reason for the cancellation is reported instead
            on_all(received, lambda host: discard(host, self._stamp))

    def end_input(self) -> None:
        """Signal the end of the file to each host's thread. A second call does nothing."""
        queues, self._queues = self._queues, []
        for queue, call in zip(queues, self._calls, strict=False):
            _put(queue, b"", call)

    def _flush(self) -> None:
        """Send the buffered pieces to all hosts as one block. Raises the error of a host whose call has ended."""
        block, self._pieces, self._sent = b"".join(self._pieces), [], self._size
        for host, queue, call in zip(self.hosts, self._queues, self._calls, strict=True):
            if block and not _put(queue, block, call):
                call.result()
                raise Problem("transfer-damaged", host=host.place, member=host.name)

    def _receive(self, host: MemberHost, program: str, queue: Queue[bytes]) -> str:
        """Send the blocks of a host's queue to its receiving script, and return the checksum that it prints."""
        script = command(host, self._stamp, "receive_db", self._part, program)
        return machine_of(host).run(script, send=iter(queue.get, b""), timeout_s=DISK_WORK_S)


def _put(queue: Queue[bytes], block: bytes, call: Future[str]) -> bool:
    """Wait to add a block to a host's queue. Returns False if its call has ended, and so takes no more blocks."""
    while not call.done():
        with suppress(Full):
            queue.put(block, timeout=_FAILURE_POLL_S)
            return True
    return False


def _format_id(size: int, checksum: int) -> str:
    return f"{size}-{checksum:08x}"


@contextmanager
def _reading(path: str, text_id: str) -> Iterator[Iterator[bytes]]:
    def blocks() -> Iterator[bytes]:
        while block := file.read(_BLOCK_BYTES):
            yield block
            advance(len(block))

    with open(path, "rb", buffering=0) as file, stage(text_id, os.path.getsize(path)) as advance:
        yield blocks()


def _checksum_program(host: MemberHost, offered: Sequence[str]) -> str:
    """Choose among the host's programs. `cksum` is many times faster than `md5sum`, but Debian's BusyBox has none."""
    if "cksum" in offered and shutil.which("cksum"):
        return "cksum"
    if "md5sum" not in offered:
        raise HostFailed(host.place, host.name, "md5sum is not installed")
    return "md5sum"


def _local_checksum(program: str, path: str) -> str:
    if program == "cksum":
        with open(path, "rb") as file:
            return subprocess.run([program], stdin=file, capture_output=True, text=True).stdout.partition(" ")[0]
    digest = hashlib.md5(usedforsecurity=False)
    with _reading(path, "progress.checksum") as blocks:
        for block in blocks:
            digest.update(block)
    return digest.hexdigest()


def command(host: MemberHost, stamp: str, function: str, *arguments: object) -> str:
    """The call of a function in staging.sh."""
    return (placement.variables(host, stamp=stamp) + _SCRIPT).call(function, *arguments)


def _call(host: MemberHost, stamp: str, function: str, *arguments: object) -> str:
    return machine_of(host).run(command(host, stamp, function, *arguments), timeout_s=DISK_WORK_S)
