"""A systemd unit of a thread host. Its process is a thread that runs balsad."""

import asyncio
import itertools
import json
import re
import shlex
import threading
import time
from contextlib import suppress
from unittest.mock import patch

from balsad.main import run
from balsad.server.config.default_host import default_host
from balsad.server.config.load import load
from balsad.server.env.real import real_env
from balsad.server.observe.exposition import single
from balsad.server.observe.process import process_families
from balsad.server.storage.errors import StorageError
from balsad.testing.loop import MemberLoop
from tests.kit.random_operator.oracle import Process
from tests.kit.random_operator.platform import UNITS, unit_files
from tests.kit.random_operator.tasks import FATAL_AFTER_S, FATAL_VALUE

_PIDS = itertools.count(10_000_000)
_START_TIME = "process_start_time_seconds"
_member_thread = threading.local()


def report_thread_start_times():
    """Make a member's metrics show when its thread was started. balsadm recognizes a restart by that time."""

    def families():
        shared = [family for family in process_families() if family.name != _START_TIME]
        return [*shared, single(_START_TIME, "gauge", "Start time of the thread.", _member_thread.started_at)]

    patch("balsad.server.observe.metrics.process_families", families).start()


class ThreadService:
    def __init__(self, host, name):
        self.host, self.name = host, name
        self.had_fatal_setting = False
        self._thread = self._running = None
        self._process_file = host.root / f"{name}.process"

    def files(self):
        """The text of the unit and its environment file, by path. Empty if one is missing."""
        return unit_files(self.host.disk, f"{UNITS}/{self.name}")

    def settings(self):
        """The program and the environment of the next start."""
        unit, variables = self.files().values()
        program = re.findall(r"ExecStart=(.+)", unit)[-1]
        return program, dict(word.split("=", 1) for word in shlex.split(variables, comments=True))

    def process(self):
        if running := self._running:
            pid, address, db = running
            with suppress(FileNotFoundError):
                return Process(pid, address, db.stat().st_ino)
            return Process(pid, address, 0)
        return None

    def start(self, **overrides):
        if self._running or not self.files():
            return
        host, (program, environment) = self.host, self.settings()
        if not host.exists(program):
            return
        environment |= overrides
        local = {name: f"{host.disk}{value}" if value[:1] == "/" else value for name, value in environment.items()}
        # All hosts share one loopback interface.
        local["ETCD_LISTEN_CLIENT_URLS"] = re.sub(r",\w+://127\.[^,]+", "", local["ETCD_LISTEN_CLIENT_URLS"])
        loaded = load(re.findall(r"--etcd-level=\S+", host.read(program)), local, default_host)
        assert loaded.config and not loaded.problem, f"{host.name} has invalid settings: {loaded}"
        loop = self._loop = MemberLoop()
        self._task = loop.create_task(run(loaded.config, real_env(), owns_process=False))
        if environment.get("ETCD_MAX_TXN_OPS") == FATAL_VALUE:
            self.had_fatal_setting = True
            loop.call_later(FATAL_AFTER_S, self._abort)
        pid, address = str(next(_PIDS)), re.search(r"//([\d.]+)", environment["ETCD_LISTEN_CLIENT_URLS"])[1]
        self._running = (pid, address, host.path(f"{environment['ETCD_DATA_DIR']}/member/snap/db"))
        staged = self._process_file.with_suffix(".new")
        staged.write_text(json.dumps([pid, program, environment]))
        staged.rename(self._process_file)
        self._thread = threading.Thread(target=self._serve, args=(loop, self._task), daemon=True)
        self._thread.start()

    def _serve(self, loop, task):
        _member_thread.started_at = time.time()
        asyncio.set_event_loop(loop)
        try:
            loop.run_until_complete(task)
        except asyncio.CancelledError:
            pass
        except (Exception, SystemExit) as error:
            print(f"    {self.host.name} has exited: {error!r}")
        loop.run_until_complete(loop.close_connections())
        loop.run_until_complete(loop.shutdown_default_executor())
        loop.close()
        self._process_file.unlink()
        self._running = None

    def _abort(self):
        """A member abandons its files after an I/O error, as if it had been killed."""
        self._loop.call_exception_handler({"message": "killed", "exception": StorageError(self.host.name, "killed")})
        self._loop.call_later(1, self._task.cancel)  # during its start, it does not notice the error

    def _end(self, action):
        self._loop.soon(action)
        self._thread.join(60)
        assert not self._running, f"{self.host.name} does not stop"

    def stop(self):
        if self._running:
            self._end(self._task.cancel)

    def kill(self):
        if self._running:
            self._end(self._abort)
