"""Hosts whose members are threads of this process. Only inside the sandbox.

A host is a mount namespace with its own /srv, /opt and units on a tmpfs, so balsadm's shell commands really run.
"""

import asyncio
import itertools
import json
import os
import re
import shlex
import shutil
import ssl
import subprocess
import sys
import threading
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from balsad.main import run
from balsad.server import config
from balsad.server.config.versions import LEVEL_3_5, LEVEL_3_6, LEVEL_3_7
from balsad.server.env.real import real_env
from balsad.server.storage import StorageError
from balsad.testing.loop import MemberLoop
from tests.kit.certs.pki import Pki, key_pem
from tests.kit.hosts.network import command
from tests.kit.installations.services import environment_file
from tests.kit.random_operator.command import Workstation
from tests.kit.random_operator.operator import Site
from tests.kit.random_operator.oracle import Process
from tests.kit.random_operator.platform import SETTINGS, UNIT
from tests.kit.random_operator.tasks import FATAL_AFTER_S, FATAL_VALUE, QUOTA_BYTES
from tests.kit.waiting import wait_until

_RELEASES = {"3.5": LEVEL_3_5.release, "3.6": LEVEL_3_6.release, "3.7": LEVEL_3_7.release}
_OWN_DIRECTORIES = ("/srv", "/opt", os.path.dirname(UNIT))
_PIDS = itertools.count(10_000_000)
_TIMING = "observe_s=0,poll_s=0.5,settle_s=8,wait_s=25"


def _write_program(path, series):
    """The rehearsal of an upgrade runs this file. `ThreadHost.start` only reads the series from it."""
    path.parent.mkdir(parents=True)
    version = f'[ "$1" != --version ] || exec echo "etcd Version: {_RELEASES[series]}"'
    path.write_text(f'#!/bin/sh\n{version}\nexec {sys.executable} -m balsad --etcd-level={series} "$@"\n')
    path.chmod(0o755)


class ThreadHost:
    settings_path = SETTINGS

    def __init__(self, directory, number):
        self.name = self.ssh = f"m{number}"
        self.address, self.other_address = f"10.0.0.3{number}", f"10.0.0.4{number}"
        self.root = directory / self.name
        self.disk = self.root / "disk"
        self.disk.mkdir(parents=True)
        command("mount", "-t", "tmpfs", "-o", "size=4g", "tmpfs", str(self.disk))
        for path in _OWN_DIRECTORIES:
            self.path(path).mkdir(parents=True)
        binds = "".join(f"mount --bind {self.path(path)} {path} && " for path in _OWN_DIRECTORIES)
        holder = ["unshare", "-m", "sh", "-c", f"{binds}echo && read line"]
        self._namespace = subprocess.Popen(holder, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        assert self._namespace.stdout.readline()
        (self.root / "pid").write_text(str(self._namespace.pid))
        self._thread = self._running = None
        self.had_fatal_setting = False

    def path(self, path):
        return Path(f"{self.disk}{path}")

    def read(self, path):
        return self.path(path).read_text()

    def write(self, path, text):
        self.path(path).write_text(text)

    def files(self):
        for directory, subdirectories, names in os.walk(self.disk):
            if directory.endswith("/member"):
                subdirectories.clear()
            with suppress(FileNotFoundError):  # another thread of balsadm is moving it
                yield directory, os.stat(directory).st_ino
                yield from ((directory, name, os.lstat(f"{directory}/{name}").st_mtime_ns) for name in names)

    def process(self):
        if running := self._running:
            with suppress(FileNotFoundError):
                return Process(*running, self.path("/srv/data/member/snap/db").stat().st_ino)
            return Process(*running, 0)
        return None

    def dependents(self):
        return []

    def run_advice(self, text):
        """Run a command that balsadm has printed for this host."""
        if re.search(r"systemctl (stop|restart)", text):
            self.stop()
        if re.search(r"systemctl (re)?start", text):
            self.start()

    def start(self):
        if self._running or not self.path(UNIT).exists() or not self.path(SETTINGS).exists():
            return
        program = re.findall(r"ExecStart=(.+)", self.read(UNIT))[-1]
        environment = dict(word.split("=", 1) for word in shlex.split(self.read(SETTINGS), comments=True))
        local = {name: f"{self.disk}{value}" if value[:1] == "/" else value for name, value in environment.items()}
        loaded = config.load(re.findall(r"--etcd-level=\S+", self.read(program)), local, config.default_host)
        assert loaded.config and not loaded.problem, f"{self.name} has invalid settings: {loaded}"
        loop = self._loop = MemberLoop()
        self._task = loop.create_task(run(loaded.config, real_env(), owns_process=False))
        if environment.get("ETCD_MAX_TXN_OPS") == FATAL_VALUE:
            self.had_fatal_setting = True
            loop.call_later(FATAL_AFTER_S, self._abort)
        self._running = (str(next(_PIDS)), re.search(r"//([\d.]+)", environment["ETCD_LISTEN_CLIENT_URLS"])[1])
        (self.root / "process.new").write_text(json.dumps([self._running[0], program, environment]))
        (self.root / "process.new").rename(self.root / "process")
        self._thread = threading.Thread(target=self._serve, args=(loop, self._task), daemon=True)
        self._thread.start()

    def _serve(self, loop, task):
        asyncio.set_event_loop(loop)
        try:
            loop.run_until_complete(task)
        except asyncio.CancelledError:
            pass
        except (Exception, SystemExit) as error:
            print(f"    {self.name} has exited: {error!r}")
        loop.run_until_complete(loop.close_connections())
        loop.run_until_complete(loop.shutdown_default_executor())
        loop.close()
        (self.root / "process").unlink()
        self._running = None

    def _abort(self):
        """A member abandons its files after an I/O error, as if it had been killed."""
        self._loop.call_exception_handler({"message": "killed", "exception": StorageError(self.name, "killed")})
        self._loop.call_later(1, self._task.cancel)  # during its start, it does not notice the error

    def _end(self, action):
        self._loop.soon(action)
        self._thread.join(60)
        assert not self._running, f"{self.name} does not stop"

    def stop(self):
        if self._running:
            self._end(self._task.cancel)

    def kill(self):
        if self._running:
            self._end(self._abort)

    def erase_data(self):
        self.kill()
        shutil.rmtree(self.path("/srv/data/member"))

    def power_off(self):
        (self.root / "lost").touch()
        self.kill()

    def power_on(self):
        (self.root / "lost").unlink()
        self.start_if_enabled()

    def start_if_enabled(self):
        if not (self.root / "disabled").exists():
            self.start()

    def add_other_address(self):
        """It is assigned already."""

    def set_disk_full(self, is_full):
        def resize():
            size = max(4096, shutil.disk_usage(self.disk).used) if is_full else "4g"
            command("mount", "-o", f"remount,size={size}", str(self.disk))
            return True

        # It fails if more was written meanwhile.
        wait_until(resize, "the disk is resized", ignoring=(RuntimeError,))

    def set_peer_port_closed(self, is_closed):
        rule = f"-d {self.address},{self.other_address} -p tcp --syn --dport 2380 -j REJECT --reject-with tcp-reset"
        command("iptables", "-w", "-A" if is_closed else "-D", "INPUT", *rule.split())

    def close(self):
        self.kill()
        self._namespace.communicate()
        command("umount", "--lazy", str(self.disk))


def prepare_network():
    command("ip", "link", "set", "lo", "up")
    command("ip", "link", "add", "lan", "up", "type", "bridge")
    for number in (*range(31, 37), *range(41, 47)):
        command("ip", "address", "add", f"10.0.0.{number}/24", "dev", "lan")


def _install(host, members, pki):
    client, peer = f"{'https' if pki else 'http'}://{host.address}:2379", f"http://{host.address}:2380"
    settings = {
        "name": host.name,
        "data-dir": "/srv/data",
        "listen-client-urls": client,
        "advertise-client-urls": client,
        "listen-peer-urls": peer,
        "initial-advertise-peer-urls": peer,
        "initial-cluster": ",".join(f"{member.name}=http://{member.address}:2380" for member in members),
        "quota-backend-bytes": QUOTA_BYTES,
        "heartbeat-interval": 400,
        "election-timeout": 2000,
        "backend-batch-interval": "400ms",
        "backend-batch-limit": 12,  # or a database would overshoot its quota by megabytes
        "strict-reconfig-check": "false",  # so that only balsadm protects the quorum
        "unsafe-no-fsync": "true",
    }
    if pki:
        key = pki.new_key()
        host.write("/srv/ca-key.pem", key_pem(pki.key))
        host.write("/srv/ca.pem", (host.root.parent / "ca.pem").read_text())
        host.write("/srv/server-key.pem", key_pem(key))
        host.write("/srv/server.pem", pki.leaf(host.name, key, [host.address]))
        settings |= {
            "trusted-ca-file": "/srv/ca.pem",
            "cert-file": "/srv/server.pem",
            "key-file": "/srv/server-key.pem",
        }
    host.write(SETTINGS, environment_file(settings))
    host.write(UNIT, f"[Service]\nEnvironmentFile={SETTINGS}\nExecStart=/opt/bin/etcd\n")
    host.start()
    return client


def _write_client_files(directory, pki):
    """Returns the lines for the cluster file, and the oracle's TLS context."""
    key = pki.new_key()
    files = {"cacert": directory / "ca.pem", "cert": directory / "client.pem", "key": directory / "client-key.pem"}
    for path, text in zip(files.values(), (pki.ca(), pki.leaf("operator", key), key_pem(key)), strict=True):
        path.write_text(text)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations(files["cacert"])
    context.load_cert_chain(files["cert"], files["key"])
    return "".join(f'{name} = "{path}"\n' for name, path in files.items()), context


@contextmanager
def thread_site(directory, random):
    size = random.choices([1, 3, 5], [2, 9, 1])[0]
    series, next_series = random.choice([("3.5", "3.6"), ("3.6", "3.7"), ("3.7", "")])
    pki = Pki() if random.random() < 0.15 else None
    print(f"{size} members at {series}, {'with' if pki else 'without'} TLS")
    tls_lines, tls = _write_client_files(directory, pki) if pki else ("", None)
    with ExitStack() as stack:
        stack.callback(command, "iptables", "-w", "-F", "INPUT")
        hosts = [ThreadHost(directory, number) for number in range(1, size + 2)]
        for host in hosts:
            stack.callback(host.close)
            _write_program(host.path("/opt/bin/etcd"), series)
        endpoints = [_install(host, hosts[:size], pki) for host in hosts[:size]]
        tables = "".join(f'[clusters.prod.hosts.{host.name}]\nssh = "{host.name}"\n' for host in hosts)
        text = f"[clusters.prod]\nendpoints = {json.dumps(endpoints)}\n{tls_lines}{tables}"
        (directory / "clusters.toml").write_text(text)
        if next_series:
            _write_program(directory / "release" / "etcd", next_series)
            shutil.make_archive(str(directory / "release"), "gztar", directory, "release")
        workstation = Workstation("ops1", str(directory), has_thread_hosts=True, timing=_TIMING)
        yield Site(
            {host.name: host for host in hosts}, workstation, tls, next_series, f"{directory}/release.tar.gz", "20s"
        )
