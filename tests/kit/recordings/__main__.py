"""Records the outages of scenes.py on real hosts. It needs what the tests of the installations need.

python -m tests.kit.recordings [NAME...]    an installation's scenes, or those from a scene on; by default, all
"""

import json
import shutil
import subprocess
import sys
import tempfile
import time
import traceback
from itertools import dropwhile
from pathlib import Path

from tests.kit.certs.pki import key_pem
from tests.kit.installations.cluster import installed_cluster, peer_url, run_in_sandbox
from tests.kit.recordings.recording import RECORDINGS, SUFFIX, Outcome, Recording
from tests.kit.recordings.scenes import SCENES
from tests.kit.recordings.tape import NotRecorded
from tests.kit.waiting import wait_until

_QUOTA_BYTES = 2 << 20


class Stage:
    """A cluster, and the ways to break it."""

    def __init__(self, cluster):
        self.cluster, self.installation, self.members = cluster, cluster.installation, cluster.members
        self.m1, self.m2, self.m3 = cluster.members
        self.data_dir = self.installation.data_dir
        self._writes = 0
        self._is_new = True
        for host in cluster.hosts:  # the search for copies would list this machine's own files
            host.run(
                "find /root -maxdepth 1 -type f -delete; for path in /home /opt; do mount -t tmpfs none $path; done"
            )

    def renew(self):
        """Begin with a new cluster that has a few keys, and that balsadm has seen."""
        if not self._is_new:
            self._reinstall()
        self._is_new = False
        for host in self.members:
            self.write(host)
        self.cluster.balsadm("status", codes=(0,))

    def _reinstall(self):
        for host in self.members:
            host.reconnect()
        self.erase(*self.members)
        for host in self.members:
            host.run("rm -f /var/backups/etcd*; rm -rf /run/log/journal/*/*; systemctl restart systemd-journald")
            self.cluster.install_member(host, {})
        for name in ("clusters.*", "state", "target/*"):
            for path in set(self.cluster.directory.glob(name)) - {self.cluster.directory / "clusters.toml"}:
                shutil.rmtree(path) if path.is_dir() else path.unlink()

    def write(self, host=None):
        self._writes += 1
        put = (host or self.m1, "put", f"/app/{self._writes}", "value")
        wait_until(lambda: self.cluster.etcdctl(*put, check=False), "the cluster accepts a write")

    def stop(self, *hosts):
        for host in hosts:
            self.installation.stop(host)

    def start(self, *hosts):
        for host in hosts:
            self.installation.start(host)

    def fail_to_start(self, host):
        self.start(host)
        host.wait("systemctl is-failed etcd")

    def erase(self, *hosts):
        self.stop(*hosts)
        for host in hosts:
            host.run(f"rm -rf {self.data_dir}/member*")

    def damage(self, host):
        """Overwrite the database and the WAL, so that the member cannot start."""
        overwrite = f"for file in {self.data_dir}/member/*/*; do yes | head -c 65536 > $file; done"
        host.run(f"kill -STOP {host.member_pid()} && {overwrite} && kill -KILL {host.member_pid()}")
        self.installation.stop(host)

    def await_no_quorum(self):
        def has_no_leader():
            status = self.cluster.etcdctl(self.m1, "endpoint", "status", "-w", "json", check=False)
            return status is None or not json.loads(status)[0]["Status"].get("leader")

        wait_until(has_no_leader, "m1 has no leader")

    def change_settings(self, host, line):
        name = line.partition("=")[0]
        host.run(f"sed -i /^{name}=/d /etc/etcd/etcd.conf && echo {line} >> /etc/etcd/etcd.conf")

    def save_snapshot(self, host, path):
        saved = self.cluster.directory / "snapshot.db"
        self.cluster.etcdctl(host, "snapshot", "save", str(saved))
        host.copy(saved, path, "600")

    def fill(self):
        for _ in range(2 * _QUOTA_BYTES // 100_000):
            if self.cluster.etcdctl(self.m1, "put", "/app/large", "x" * 100_000, check=False) is None:
                break
        assert "NOSPACE" in self.cluster.etcdctl(self.m1, "alarm", "list")

    def _change_members(self, *arguments):
        """etcd refuses a change until its members have been connected for five seconds."""
        wait_until(lambda: self.cluster.etcdctl(self.m1, "member", *arguments, check=False), "etcd accepts the change")

    def add_member(self, name):
        self._change_members("add", name, f"--peer-urls={peer_url(self.cluster.hosts[3])}")

    def remove_member(self, host):
        listed = json.loads(self.cluster.etcdctl(self.m1, "member", "list", "-w", "json"))["members"]
        self._change_members("remove", *(f"{member['ID']:x}" for member in listed if member["name"] == host.name))
        wait_until(lambda: not host.member_pid(), "the member exits")

    def expire_certificate(self, host):
        pki = self.cluster.pki
        key = pki.new_key()
        host.write(self.installation.cert, pki.leaf(host.name, key, ["127.0.0.1", host.address], days=-1))
        host.write(self.installation.key, key_pem(key))
        self.stop(host)
        self.start(host)
        wait_until(host.member_pid, "the member runs")


def record_scene(stage, name, scene):
    """Record it, and check that a replay finds what the real run has found."""
    path, directory = RECORDINGS / f"{name}{SUFFIX}", stage.cluster.directory
    command = [sys.executable, "-m", "tests.kit.recordings.recording", path, directory, "recover", "--dry-run"]
    printed = subprocess.check_output([*command, *scene.flags.split()], stdin=subprocess.DEVNULL)
    live = Outcome(**json.loads(printed))
    print(f"==== {name}: {live.situation}; {live.repair}; exit code {live.code}\n{live.screen}", flush=True)
    with tempfile.TemporaryDirectory() as empty:
        try:
            return live == Recording.load(name).replay(Path(empty))
        except (NotRecorded, Exception):  # the other scenes are still recorded
            traceback.print_exc(-3)
            return False


def record_installation(installation, first, directory):
    failed = []
    with installed_cluster(installation, directory, {"quota-backend-bytes": str(_QUOTA_BYTES)}) as cluster:
        stage = Stage(cluster)
        for name, scene in dropwhile(lambda item: first not in ("all", item[0]), SCENES.items()):
            if scene.installation == installation:
                began = time.monotonic()
                if not scene.follows:
                    stage.renew()
                scene.cause(stage)
                if not record_scene(stage, name, scene):
                    failed.append(name)
                print(f"{name}: {time.monotonic() - began:.0f} s", flush=True)
    assert not failed, f"the replay differs: {failed}"


def main():
    if len(sys.argv) == 3 and "," in sys.argv[1]:  # inside the sandbox
        return record_installation(*sys.argv[1].split(","), Path(sys.argv[2]))
    RECORDINGS.mkdir(exist_ok=True)
    for name in sys.argv[1:] or dict.fromkeys(scene.installation for scene in SCENES.values()):
        installation, first = (SCENES[name].installation, name) if name in SCENES else (name, "all")
        with tempfile.TemporaryDirectory() as parent:
            Path(parent).chmod(0o755)
            (directory := Path(parent, installation)).mkdir()
            run_in_sandbox("tests.kit.recordings", installation, first, directory)
    return None


if __name__ == "__main__":
    main()
