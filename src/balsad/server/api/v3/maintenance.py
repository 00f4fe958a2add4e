"""gRPC service etcdserverpb.Maintenance: status, alarms, snapshot, defragmentation, hashes, downgrade, leader transfer.

`config.level` is the etcd release whose behavior the member follows. `commit_then` runs a function once the backend's
changes are on disk.

Source: etcd server/etcdserver/api/v3rpc/maintenance.go.
"""

from __future__ import annotations

import asyncio
import hashlib
import logging
import time
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from balsad.base.wire import bytes_field, uvarint, varint
from balsad.errors import Code, NoInflightDowngradeError, NoLeaderError, RequestError, UnknownError
from balsad.server.api.v3.interceptor import Interceptor, decode
from balsad.server.core.access import unless_refused
from balsad.server.proto import rpc_pb2
from balsad.server.storage.errors import StorageError

if TYPE_CHECKING:
    from balsad.server.api.v3.health import Health
    from balsad.server.core.service import Service
    from balsad.server.storage.bolt.snapshot import BackendSnapshot
    from balsad.server.transport.call import Call
    from balsad.server.transport.protocols import StreamHandler
    from balsad.server.transport.rpc_server import RpcServer

log = logging.getLogger(__name__)

CHUNK_BYTES: Final = 32 * 1024
QUEUED_BYTES_MAX: Final = 1 << 20
CHUNKS_PER_ITERATION: Final = 16

# Tags and numbers of the response fields that are encoded by hand.
_HASH_TAG: Final = b"\x10"
_COMPACT_REVISION_TAG: Final = b"\x18"
_HASH_REVISION_TAG: Final = b"\x20"
_REMAINING_BYTES_TAG: Final = b"\x10"
_BLOB_FIELD: Final = 3
_VERSION_FIELD: Final = 4


class MaintenanceApi:
    def __init__(self, service: Service, interceptor: Interceptor, health: Health | None = None) -> None:
        self._service = service
        self._parts = service.parts
        self._interceptor = interceptor
        self._health = health if service.parts.config.stop_grpc_service_on_defrag else None
        """Reports that nothing is served during a defragmentation, if that is configured."""

    def register(self, server: RpcServer) -> None:
        serve, prefix = self._interceptor.serve, "/etcdserverpb.Maintenance/"
        serve(server, prefix + "Alarm", rpc_pb2.AlarmRequest, self._service.alarm)
        serve(server, prefix + "Status", rpc_pb2.StatusRequest, self.status, serves_learner=True)
        serve(server, prefix + "Defragment", rpc_pb2.DefragmentRequest, self.defragment)
        serve(server, prefix + "Hash", rpc_pb2.HashRequest, self.hash)
        serve(server, prefix + "HashKV", rpc_pb2.HashKVRequest, self.hash_kv)
        serve(server, prefix + "MoveLeader", rpc_pb2.MoveLeaderRequest, self.move_leader)
        serve(server, prefix + "Downgrade", rpc_pb2.DowngradeRequest, self.downgrade)
        server.stream(prefix + "Snapshot", self.snapshot)

    def status(self, call: Call, request: rpc_pb2.StatusRequest) -> None:
        self._service.access.for_user(call, lambda: self._respond_status(call))

    def _respond_status(self, call: Call) -> None:
        parts, driver = self._parts, self._service.driver
        backend, config = parts.booted.backend, parts.config
        response = rpc_pb2.StatusResponse(
            version=config.level.release,
            dbSize=backend.size,
            leader=driver.leader,
            raftIndex=driver.committed_index,
            raftTerm=self._service.term,
            raftAppliedIndex=driver.applier.applied_index,
            dbSizeInUse=backend.size_in_use,
            isLearner=self._service.is_learner,
        )
        storage_version = parts.storage_version.reported
        if storage_version is not None:
            downgrade = parts.booted.cluster.downgrade
            response.storageVersion = storage_version
            response.dbSizeQuota = config.quota_backend_bytes
            response.downgradeInfo.enabled = downgrade.enabled
            response.downgradeInfo.targetVersion = downgrade.target
        if not driver.leader:
            response.errors.append(NoLeaderError.message)
        for alarm in parts.alarms.get():
            text = _alarm_text(alarm)
            response.errors.append(text.rstrip() if config.level.minor >= 7 else text)
        call.respond(self._parts.header_now() + response.SerializeToString())

    def defragment(self, call: Call, request: rpc_pb2.DefragmentRequest) -> None:
        service = self._service

        def proceed() -> None:
            if self._health is not None:
                self._health.pause("defrag is active")
            service.defragment(done, failed)

        def done() -> None:
            self._resume()
            call.respond(b"")

        def failed(text: str) -> None:
            self._resume()
            call.fail(Code.UNKNOWN, text)

        for_root(service, call, proceed)

    def _resume(self) -> None:
        if self._health is not None:
            self._health.resume()

    def hash(self, call: Call, request: rpc_pb2.HashRequest) -> None:
        parts = self._parts

        def begin() -> None:
            job = parts.booted.backend.hash_job()

            def respond(seconds: float) -> None:
                parts.metrics.hash_s.observe(seconds)
                call.respond(parts.header_now() + (_HASH_TAG + uvarint(job.value) if job.value else b""))

            _hash_in_slices(call, job.step, respond, job.close)

        for_root(self._service, call, lambda: parts.commits.commit_then(begin))

    def hash_kv(self, call: Call, request: rpc_pb2.HashKVRequest) -> None:
        for_root(self._service, call, lambda: self._hash_kv(call, request))

    def _hash_kv(self, call: Call, request: rpc_pb2.HashKVRequest) -> None:
        parts = self._parts
        job = parts.store.hash_job(request.revision)

        def respond(seconds: float) -> None:
            parts.metrics.hash_rev_s.observe(seconds)
            response = job.result
            fields = [parts.header.at(response.current_revision)]
            if response.hash:
                fields.append(_HASH_TAG + uvarint(response.hash))
            if response.compact_revision:
                fields.append(_COMPACT_REVISION_TAG + varint(response.compact_revision))
            if parts.config.level.has_storage_version:
                fields.append(_HASH_REVISION_TAG + varint(request.revision or response.current_revision))
            call.respond(b"".join(fields))

        _hash_in_slices(call, job.step, respond)

    def move_leader(self, call: Call, request: rpc_pb2.MoveLeaderRequest) -> None:
        service = self._service
        done = unless_refused(call, lambda: call.respond(b""))
        service.access.for_admin(call, lambda: service.move_leader(request.targetID, done))

    def downgrade(self, call: Call, request: rpc_pb2.DowngradeRequest) -> None:
        service = self._service
        is_3_5 = not self._parts.config.level.has_new_errors

        def done(error: RequestError | None) -> None:
            # From 3.6 on it is not an error to cancel a downgrade when there is none.
            is_ignored = not is_3_5 and isinstance(error, NoInflightDowngradeError)
            if error is not None and not is_ignored:
                call.fail(error.code, error.text)
                return
            version = service.cluster_version
            response = rpc_pb2.DowngradeResponse(version=version if is_3_5 else version.rpartition(".")[0])
            call.respond(self._parts.header_now() + response.SerializeToString())

        def proceed() -> None:
            if request.action == rpc_pb2.DowngradeRequest.VALIDATE:
                service.downgrades.validate(request.version, done)
            elif request.action == rpc_pb2.DowngradeRequest.ENABLE:
                service.downgrades.enable(request.version, done)
            elif request.action == rpc_pb2.DowngradeRequest.CANCEL:
                service.downgrades.cancel(done)
            else:
                raise UnknownError("etcdserver: unknown method")

        service.access.for_admin(call, proceed)

    def snapshot(self, call: Call) -> StreamHandler:
        self._interceptor.admit(call.headers, kind="stream", serves_learner=True)
        return _SnapshotCall(self._service, call)


def for_root(service: Service, call: Call, proceed: Callable[[], None]) -> None:
    """Call `proceed` if the caller has the role root, or authentication is off. Raises: RequestError."""
    access = service.access
    check = access.for_admin if service.parts.config.level.has_new_errors else access.for_maintenance
    check(call, proceed)


def _alarm_text(alarm: rpc_pb2.AlarmMember) -> str:
    """An alarm in protobuf's text form, which omits zero fields."""
    member = f"memberID:{alarm.memberID} " if alarm.memberID else ""
    return member + (f"alarm:{rpc_pb2.AlarmType.Name(alarm.alarm)} " if alarm.alarm else "")


def _hash_in_slices(
    call: Call,
    step: Callable[[], bool],
    respond: Callable[[float], None],
    close: Callable[[], None] | None = None,
    began: float = 0.0,
) -> None:
    """Hash in slices, one in each event-loop iteration, while the client waits; `respond` gets the seconds.

    `step` returns whether it was the last slice.

    `close` runs at the end in any case. `began` is passed only by the function itself, to its next slice.
    """
    began = began or time.perf_counter()
    try:
        if not call.closed and not step():
            asyncio.get_running_loop().call_soon(_hash_in_slices, call, step, respond, close, began)
            return
    except RequestError as error:
        call.fail(error.code, error.text)
    except StorageError as error:
        call.fail(Code.UNKNOWN, str(error))
    if close is not None:
        close()
    if not call.closed:
        respond(time.perf_counter() - began)


class _SnapshotCall:
    """A Snapshot call: it sends the db file in chunks, then its SHA-256.

    It implements the transport's `StreamHandler`: `on_message`, `on_half_close` and `on_cancel`. `expect_rush` tells
    the log that other large writes may slow its disk.
    """

    def __init__(self, service: Service, call: Call) -> None:
        self._service = service
        self._parts = service.parts
        self._call = call
        self._snapshot: BackendSnapshot | None = None
        self._began = 0.0
        self._offset = 0
        self._digest = hashlib.sha256()
        self._version = b""  # ends each message, from level 3.6 on
        self._asked = False  # whether the client's request has arrived
        self._pumping = False  # whether `_resume_pump` is scheduled

    def on_message(self, raw: bytes) -> None:
        decode(rpc_pb2.SnapshotRequest, raw)
        if not self._asked:
            self._asked = True
            self._service.driver.expect_rush()
            for_root(self._service, self._call, lambda: self._parts.commits.commit_then(self._begin))

    def on_half_close(self) -> None:
        if not self._asked:
            self._call.fail(Code.INTERNAL, "EOF")

    def on_cancel(self) -> None:
        self._close()

    def _begin(self) -> None:
        """Open a snapshot of the committed backend, and start to send it."""
        if self._call.closed:
            return
        parts = self._parts
        self._snapshot = parts.booted.backend.committed_snapshot()
        if parts.config.level.has_storage_version and (version := parts.storage_version.written):
            self._version = bytes_field(_VERSION_FIELD, version.encode())
        self._began = time.perf_counter()
        log.info("sending database snapshot to client", extra={"total-bytes": self._snapshot.size})
        self._call.on_writable = self._pump
        self._pump()

    def _pump(self) -> None:
        """Send some chunks, then continue in the next event-loop iteration."""
        snapshot = self._snapshot
        if snapshot is None or self._pumping:
            return
        call = self._call
        # The client may store the snapshot on this member's disk.
        self._service.driver.expect_rush()
        for _ in range(CHUNKS_PER_ITERATION):
            if call.closed:
                self._close()
                return
            if call.pending_bytes > QUEUED_BYTES_MAX:
                return  # `on_writable` continues
            if self._offset >= snapshot.size:
                call.send(bytes_field(_BLOB_FIELD, self._digest.digest()) + self._version)
                log.info("successfully sent database snapshot to client", extra={"total-bytes": snapshot.size})
                call.finish()
                self._close()
                return
            try:
                blob = snapshot.read(self._offset, CHUNK_BYTES)
            except Exception as error:
                call.fail(UnknownError.code, str(error))
                self._close()
                return
            self._offset += len(blob)
            self._digest.update(blob)
            left = snapshot.size - self._offset
            remaining_field = _REMAINING_BYTES_TAG + uvarint(left) if left else b""
            call.send(remaining_field + bytes_field(_BLOB_FIELD, blob) + self._version)
        self._pumping = True
        asyncio.get_running_loop().call_soon(self._resume_pump)

    def _resume_pump(self) -> None:
        self._pumping = False
        self._pump()

    def _close(self) -> None:
        snapshot, self._snapshot = self._snapshot, None
        if snapshot is not None:
            snapshot.close()
            self._parts.metrics.backend_snapshot_s.observe(time.perf_counter() - self._began)
