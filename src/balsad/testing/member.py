"""A member that serves on a free port, in a thread of this process."""

from __future__ import annotations

import asyncio
import os
import shutil
import tempfile
import threading
import time
from collections.abc import Callable, Coroutine, Mapping
from dataclasses import replace
from typing import TYPE_CHECKING, Any, Self, TypeVar

from balsad.base.ports import HeldPort
from balsad.client import Client
from balsad.client.loops import SmallLoop, sleep
from balsad.client.tls import client_context
from balsad.errors import RequestError
from balsad.main import run
from balsad.server.config.default_host import default_host
from balsad.server.config.load import load
from balsad.server.config.server_config import ServerConfig
from balsad.server.env.real import real_env
from balsad.server.storage.errors import StorageError
from balsad.testing.certificates import HOST_NAME_IN_CONTAINERS, write_certificates
from balsad.testing.clock import MovableClock
from balsad.testing.disk import FaultyDisk
from balsad.testing.loop import MemberLoop
from balsad.testing.users import ROOT, add_users, check_users

if TYPE_CHECKING:
    from balsad.client.kv import Key

T = TypeVar("T")
STOP_S = 30.0
CALL_S = 10.0
EXPIRY_S = 10.0
_FAST_BCRYPT_FLAG = "--bcrypt-cost=4"


class Member:
    """A member that serves on 127.0.0.1, for a `with` block or between `start` and `stop`.

    flags: of the `etcd` command, such as "--quota-backend-bytes=20000000"; ETCD_* of the environment are not read.
    name: in the member list.
    data_dir: where its data is kept; without it a temporary directory, which `stop` keeps and `close` removes.
    tls: whether clients need TLS; they trust `ca_file`.
    users: passwords by name, with one for "root". The others may read and write all keys.
    for_containers: whether containers reach it, at `container_endpoint`; it then listens on all addresses.
    """

    def __init__(
        self,
        *flags: str,
        name: str = "default",
        data_dir: str = "",
        tls: bool = False,
        users: Mapping[str, str] | None = None,
        for_containers: bool = False,
    ) -> None:
        self.name = name
        self.flags = flags
        self.users = dict(users or {})
        check_users(self.users)
        self.host = "127.0.0.1"
        self._listen_host = "0.0.0.0" if for_containers else self.host
        self._ports = HeldPort(self._listen_host), HeldPort()
        self.port, self.peer_port = self._ports[0].number, self._ports[1].number
        self._scratch = "" if data_dir and not tls else tempfile.mkdtemp(prefix="balsad-test-")
        self._certificates = write_certificates(self._scratch) if tls else None
        self.data_dir = data_dir or f"{self._scratch}/{name}.etcd"
        self.initial_cluster = f"{name}={self.peer_url}"
        self._thread: threading.Thread | None = None
        self._loop: MemberLoop | None = None
        self._task: asyncio.Task[None] | None = None
        self._cut: frozenset[int] = frozenset()  # peer ports that it cannot connect to
        self._clock = MovableClock()
        self._disk = FaultyDisk()
        self._settled = threading.Event()  # set once the member serves clients, or has ended
        self._error: BaseException | None = None

    @property
    def endpoint(self) -> str:
        """`127.0.0.1:34567`."""
        return f"{self.host}:{self.port}"

    @property
    def url(self) -> str:
        """`http://127.0.0.1:34567`, or https."""
        return f"{self._scheme}://{self.endpoint}"

    @property
    def container_endpoint(self) -> str:
        """`host.docker.internal:34567`, for containers that are started with a route to this machine."""
        if self._listen_host == self.host:
            raise ValueError("container_endpoint requires Member(for_containers=True)")
        return f"{HOST_NAME_IN_CONTAINERS}:{self.port}"

    @property
    def ca_file(self) -> str:
        """The path of the CA certificate for clients, "" without `tls`."""
        return self._certificates.ca if self._certificates else ""

    @property
    def _scheme(self) -> str:
        return "https" if self._certificates else "http"

    @property
    def peer_url(self) -> str:
        return f"http://{self.host}:{self.peer_port}"

    @property
    def is_running(self) -> bool:
        """Also False once it has exited by itself, for example on a full disk."""
        return self._thread is not None and self._thread.is_alive()

    # ---- lifecycle

    def start(self) -> Self:
        """Start the member on its existing data. Returns once it serves clients, or raises the startup error."""
        self.launch()
        self.wait_until_ready()
        self.add_users()
        return self

    def add_users(self) -> None:
        """Add `users`, unless the data has them already; `start` does it."""
        if self.users:
            self.call(lambda client: add_users(client, self.users))

    def launch(self) -> None:
        """Start without waiting, because members of a new cluster wait for each other."""
        if self._thread is not None and self._has_ended():
            self._join()
        if self._thread is None:
            self._disk.has_refused = False
            config = self._config()
            self._settled.clear()
            self._error = None
            self._loop = loop = MemberLoop()
            loop.cut(self._cut)
            env = replace(real_env(), clock=self._clock, disk=self._disk)
            self._task = loop.create_task(run(config, env, owns_process=False, ready=self._settled.set))
            self._thread = threading.Thread(target=self._run_thread, name=f"etcd {self.name}", daemon=True)
            self._thread.start()

    def _has_ended(self) -> bool:
        """Whether the member has exited by itself. After a refused write, first wait until it exits or responds."""
        while self.is_running and self._disk.has_refused and self._loop is not None and not self._loop.is_frozen:
            try:
                self.call(leads)
            except RequestError:
                continue
            return False
        return not self.is_running

    def wait_until_ready(self, timeout: float | None = None) -> None:
        """Return once it serves clients. Raises its startup error, or TimeoutError after `timeout` seconds."""
        if not self._settled.wait(timeout):
            raise TimeoutError(f"the member {self.name} did not start within {timeout} s")
        if self._error is not None:
            error = self._error
            self._join()
            raise error

    def stop(self) -> None:
        """Shut down cleanly, as on SIGTERM; `start` continues with the same data and ports."""
        if self._thread is not None:
            self.resume()
            assert self._loop is not None
            assert self._task is not None
            self._loop.soon(self._task.cancel)
            self._join()

    def kill(self) -> None:
        """Exit at once, as on SIGKILL: calls get no response and nothing more is written. `start` reuses the data."""
        if self._thread is not None:
            assert self._loop is not None
            self._loop.soon(self._fail)
            self.resume()
            self._join()

    def _fail(self) -> None:
        """A member abandons its files after an I/O failure, which is the unclean exit that `kill` needs."""
        assert self._loop is not None
        assert self._task is not None
        self._loop.call_exception_handler({"message": "killed", "exception": StorageError(self.data_dir, "killed")})
        if not self._settled.is_set():
            self._task.cancel()  # during startup it may be waiting for other members and miss the failure

    def set_data_aside(self) -> None:
        """Kill it, and have the next `start` begin with no data; the old data directory is renamed."""
        self.kill()
        if os.path.exists(self.data_dir):
            os.rename(self.data_dir, f"{self.data_dir}.{time.time_ns()}")

    def pause(self) -> None:
        """Freeze it, as by SIGSTOP: connections remain open, but nothing responds."""
        if self._loop is not None:
            self._loop.freeze()

    def resume(self) -> None:
        """Continue after `pause`."""
        if self._loop is not None:
            self._loop.thaw()

    def cut_off_from(self, peer_ports: frozenset[int]) -> None:
        """Block connections to these members; `Cluster` blocks both directions."""
        self._cut = peer_ports
        if self._loop is not None:
            self._loop.cut(peer_ports)

    def advance_clock(self, seconds: float) -> None:
        """Advance its clock. On the leader, this returns once the leases that expired as a result are gone."""
        self._clock.advance(seconds)
        until = time.monotonic() + EXPIRY_S
        while self._loop is not None and self.is_running and not self._loop.is_frozen:
            error: RequestError | None = None
            try:
                if not self.call(_has_expired_leases):
                    return
            except RequestError as refusal:
                error = refusal  # it may just lose its leadership
            if time.monotonic() > until:
                raise TimeoutError(f"expired leases were not revoked within {EXPIRY_S:.0f} s") from error
            time.sleep(0.02)

    def fill_disk(self) -> None:
        """Fill the disk: the member exits on its next write, as etcd does. Call `fix_disk`, then `start`."""
        self._disk.is_full = True

    def slow_disk(self, seconds: float) -> None:
        """Add this delay to every WAL write; the member is blocked meanwhile."""
        self._disk.delay_s = seconds

    def fix_disk(self) -> None:
        """Undo `fill_disk` and `slow_disk`."""
        self._disk.is_full = False
        self._disk.delay_s = 0.0

    def close(self) -> None:
        """Stop, and remove the data if it is in a temporary directory."""
        self.stop()
        for port in self._ports:
            port.release()
        if self._scratch:
            shutil.rmtree(self._scratch, ignore_errors=True)

    def __enter__(self) -> Self:
        try:
            return self.start()
        except BaseException:
            self.close()
            raise

    def __exit__(self, *_exc: object) -> None:
        self.close()

    def _config(self) -> ServerConfig:
        advertised = [self.url]
        flags = []
        if self._listen_host != self.host:
            advertised.append(f"{self._scheme}://{self.container_endpoint}")
        if self._certificates:
            flags += [f"--cert-file={self._certificates.cert}", f"--key-file={self._certificates.key}"]
        if self.users:
            flags.append(_FAST_BCRYPT_FLAG)
        flags += [
            f"--name={self.name}",
            f"--data-dir={self.data_dir}",
            f"--listen-client-urls={self._scheme}://{self._listen_host}:{self.port}",
            f"--advertise-client-urls={','.join(advertised)}",
            f"--listen-peer-urls={self.peer_url}",
            f"--initial-advertise-peer-urls={self.peer_url}",
            f"--initial-cluster={self.initial_cluster}",
            "--unsafe-no-fsync",
            *self.flags,
        ]
        loaded = load(flags, {}, default_host)
        if loaded.config is None or loaded.problem:
            raise ValueError(
                loaded.problem or loaded.stderr.strip() or f"cannot start a member with these flags: {self.flags}"
            )
        return loaded.config

    def _run_thread(self) -> None:
        """The member's thread: run its event loop until it ends, and keep the error that ended it."""
        loop = self._loop
        assert loop is not None
        assert self._task is not None
        try:
            asyncio.set_event_loop(loop)
            loop.run_until_complete(self._task)
        except asyncio.CancelledError:
            pass
        except BaseException as error:
            self._error = error
        finally:
            loop.run_until_complete(loop.close_connections())
            loop.run_until_complete(loop.shutdown_default_executor())
            asyncio.set_event_loop(None)
            loop.close()
            self._settled.set()

    def _join(self) -> None:
        assert self._thread is not None
        self._thread.join(STOP_S)
        if self._thread.is_alive():
            raise TimeoutError(f"the member {self.name} did not stop within {STOP_S:.0f} s")
        self._thread = self._loop = self._task = None

    # ---- convenience calls for a test's setup and assertions

    def call(self, action: Callable[[Client], Coroutine[Any, Any, T]]) -> T:
        """Run a coroutine of a `balsad.client.Client` without a loop: `etcd.call(lambda c: c.lease.grant(5))`."""
        loop = SmallLoop()
        tls = client_context(cacert=self.ca_file) if self.ca_file else None
        user = ROOT if self.users else ""
        client = Client([self.url], loop=loop, tls=tls, user=user, password=self.users.get(user, ""))

        async def work() -> T:
            try:
                return await action(client)
            finally:
                await client.close()
                # A member that has just ended is being dialed again: let that begin and end, or Python warns of it.
                for _attempt in range(3):
                    await sleep(loop, 0)

        return loop.run(work())

    def put(self, key: Key, value: Key) -> int:
        """Put a key; returns the revision."""
        return self.call(lambda client: client.kv.put(key, value, timeout=CALL_S)).header.revision

    def get(self, key: Key) -> bytes | None:
        """The value of a key, or None if it does not exist."""
        kvs = self.call(lambda client: client.kv.get(key, timeout=CALL_S)).kvs
        return kvs[0].value if kvs else None

    def clear(self) -> None:
        """Delete all keys, so that the next test finds none."""
        self.call(lambda client: client.kv.delete(b"\0", b"\0", timeout=CALL_S))


async def leads(client: Client) -> bool:
    """Whether the member that responds is the leader. Raises: RequestError."""
    status = await client.maintenance.status(timeout=1.0)
    return status.leader == status.header.member_id


async def _has_expired_leases(client: Client) -> bool:
    """Whether the member is the leader, which alone expires leases, and has an expired one still to revoke."""
    if not await leads(client):
        return False
    for lease in (await client.lease.list(timeout=CALL_S)).leases:
        left = await client.lease.time_to_live(lease.ID, timeout=CALL_S)
        if left.TTL <= 0 < left.grantedTTL:
            return True
    return False
