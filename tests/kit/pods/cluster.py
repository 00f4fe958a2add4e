"""One StatefulSet in its own namespace. Runs on the node, where volumes and processes can be observed directly.

To keep one for manual tests: `python -m tests.kit.pods.cluster SHAPE DIRECTORY`.
"""

import os
import secrets
import shutil
import signal
import socket
import subprocess
import sys
import threading
import time
from contextlib import contextmanager, suppress
from datetime import datetime
from pathlib import Path

import yaml

from tests.kit import judges
from tests.kit.certs.authority import Authority
from tests.kit.pods import images
from tests.kit.pods.kubernetes import HERE, SERIES, changes, items, kubectl
from tests.kit.processes.balsadm_runs import run_balsadm
from tests.kit.processes.failures import describe, json_output
from tests.kit.random_operator.oracle import Oracle, Process, RequestFailed
from tests.kit.waiting import wait_until

SHAPES = ("plain", "tls", "hook")
"""There is also "balsad": the plain shape with balsad's image."""
BALSADM = Path(sys.executable).with_name("balsadm")
HELPER_IMAGE = "localhost/busybox:1"
QUOTA_BYTES = 2 << 20
_DAMAGE = b"damaged" * 4001


def processes_matching(*words):
    """The IDs of the node's processes that have all these words among their arguments and variables."""
    for directory in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            text = (directory / "cmdline").read_text() + (directory / "environ").read_text()
            if set(words) <= set(text.split("\0")):
                yield int(directory.name)


class Pod:
    """Has the methods of a host that the oracle uses."""

    def __init__(self, cluster, name):
        self.cluster, self.name = cluster, name

    @property
    def resource(self):
        return self.cluster.items("pods").get(self.name)

    @property
    def volume(self):
        claim = self.cluster.items("persistentvolumeclaims").get(f"data-{self.name}", {"spec": {}})
        return Path("/var/lib/volumes", claim["spec"].get("volumeName", "unbound").removeprefix("volume-"))

    @property
    def db(self):
        return self.volume / ("data" if self.cluster.shape == "hook" else "") / "member/snap/db"

    def pids(self):
        return list(processes_matching(f"HOSTNAME={self.name}", f"TEST_NAMESPACE={self.cluster.namespace}"))

    def process(self):
        db, pod = self.db, self.resource
        for pid in self.pids() if pod and "podIP" in pod["status"] else ():
            with suppress(OSError):
                for descriptor in Path(f"/proc/{pid}/fd").iterdir():
                    with suppress(OSError):
                        if descriptor.samefile(db) and db.stat().st_size != len(_DAMAGE):
                            return Process(str(pid), pod["status"]["podIP"], str(db.stat().st_ino))
        return None

    def files(self):
        return {path.name for pattern in ("member.*", "repair.*") for path in self.volume.glob(pattern)}

    def dependents(self):
        return []

    def signal(self, number):
        for pid in self.pids():
            with suppress(ProcessLookupError):
                os.kill(pid, number)

    def damage_data(self, keeps_log=False):
        """The member crashes at every start."""
        self.signal(signal.SIGSTOP)
        log = [*self.db.parents[1].glob("wal/*.wal"), *self.volume.glob("wal/*.wal")]
        for path in (self.db, *(() if keeps_log else log)):
            path.write_bytes(_DAMAGE)
        self.signal(signal.SIGKILL)

    def erase_data(self):
        """The member stays frozen, and its pre-stop hook has no ID to remove."""
        self.signal(signal.SIGSTOP)
        for path in self.volume.iterdir():
            shutil.rmtree(path, ignore_errors=True)

    def lose_volume(self):
        self.cluster.kubectl("delete", f"pvc/data-{self.name}", f"pod/{self.name}")


class PodOracle(Oracle):
    def call(self, address, method, timeout_s=60, **body):
        """etcd reads all values of a large database to list its keys."""
        return super().call(address, method, timeout_s, **body)

    def check_peer_ports(self, may_be_down):
        """The names in the peer URLs resolve only in pods."""
        for name in self.hosts.keys() - set(may_be_down):
            socket.create_connection((self.hosts[name].process().address, 2380)).close()


class PodCluster:
    def __init__(self, shape, directory, namespace):
        self.shape, self.directory, self.namespace = shape, directory, namespace
        self.config = directory / "clusters.toml"
        self.kubeconfig = directory / "kubeconfig"
        """Its user has the namespace's `admin` role, and nothing else."""
        self.pods, self.tls, self.oracle = {}, None, None
        self.mounted_beside_members = []
        """The pods whose claims a new helper pod has mounted while their etcd ran."""

    def _watch_helpers(self):
        """A member may start just as its helper is created, so a container counts once it has lasted."""
        statuses = {}
        for change in changes(f"namespaces/{self.namespace}/pods"):
            pod = change["object"]
            is_deleted = change["type"] == "DELETED"
            statuses[pod["metadata"]["name"]] = [] if is_deleted else pod["status"].get("containerStatuses", [])
            name = pod["metadata"]["labels"].get("balsad/helper-for")
            has_claim = any("persistentVolumeClaim" in volume for volume in pod["spec"].get("volumes", ()))
            for status in statuses.get(name, ()) if change["type"] == "ADDED" and has_claim else ():
                if running := status["state"].get("running"):
                    age_s = time.time() - datetime.fromisoformat(running["startedAt"]).timestamp()
                    if age_s > 10:
                        self.mounted_beside_members.append(name)

    def install(self, quota_bytes=QUOTA_BYTES, edit=lambda statefulset: None):
        self.directory.mkdir(parents=True, exist_ok=True)
        kubectl("create", "namespace", self.namespace)
        threading.Thread(target=self._watch_helpers, daemon=True).start()
        self.kubectl("create", "rolebinding", "admin", "--clusterrole=admin", "--user=operator")
        config = yaml.safe_load(Path(os.environ["KUBECONFIG"]).read_text())
        config["users"][0]["user"]["as"] = "operator"
        config["current-context"] = config["contexts"][0]["name"] = "test"
        self.kubeconfig.write_text(yaml.safe_dump(config))
        if self.shape == "tls":
            self._create_certificates()
        service, statefulset = self._manifests(quota_bytes)
        edit(statefulset)
        self.kubectl("create", "-f", "-", input=yaml.safe_dump_all([service, statefulset]))
        names = [f"etcd-{number}" for number in range(statefulset["spec"]["replicas"])]
        self.pods = {name: Pod(self, name) for name in names}
        self.oracle = PodOracle(self.pods, self.tls)
        wait_until(lambda: not self.oracle.defect(), self.oracle.defect, interval_s=2, timeout_s=240)

    def _manifests(self, quota_bytes):
        text = (HERE / f"shapes/{'plain' if self.shape == 'balsad' else self.shape}.yaml").read_text()
        for series in SERIES:
            text = text.replace(f"@{series}@", f"{judges.release(series)}-0")
        service, statefulset = yaml.safe_load_all(text)
        (container,) = statefulset["spec"]["template"]["spec"]["containers"]
        variables = {"TEST_NAMESPACE": self.namespace, "ETCD_QUOTA_BACKEND_BYTES": str(quota_bytes)}
        container["env"] += [{"name": name, "value": value} for name, value in variables.items()]
        container["resources"] = {"requests": {"cpu": "50m"}}  # or busy helper pods would starve the members
        if build := {"hook": images.hooked_image, "balsad": images.balsad_image}.get(self.shape):
            container["image"] = build()
        return service, statefulset

    def _create_certificates(self):
        """The members' certificate names no loopback address."""
        authority = Authority(self.directory)
        names = [f"etcd-{number}.etcd.{self.namespace}.svc.cluster.local" for number in range(3)]
        cert, key = authority.issue("member", names, common_name="")
        files = {"ca.crt": authority.file, "member.crt": cert, "member.key": key}
        self.kubectl("create", "secret", "generic", "certs", *(f"--from-file={name}={files[name]}" for name in files))
        root = authority.issue("root", ())
        self.kubectl("create", "secret", "tls", "root-client", f"--cert={root[0]}", f"--key={root[1]}")
        self.tls = authority.client_context((cert, key))
        self.tls.check_hostname = False

    def kubectl(self, *arguments, **options):
        return kubectl("-n", self.namespace, *arguments, **options)

    def items(self, kind):
        return items(f"namespaces/{self.namespace}/{kind}")

    @property
    def environment(self):
        return os.environ | {
            "KUBECONFIG": str(self.kubeconfig),
            "BALSAD_CONFIG": str(self.config),
            "BALSAD_STATE_DIR": f"{self.directory}/state",
            "BALSAD_TIMING": "observe_s=1,poll_s=0.5",
        }

    @contextmanager
    def service(self, *arguments):
        """A balsadm that runs until the block ends. Yields a function that returns its output so far."""
        path = self.directory / f"{arguments[0]}.log"
        with (
            path.open("w") as log,
            subprocess.Popen([BALSADM, *arguments], env=self.environment, stdout=log, stderr=log) as process,
        ):
            try:
                yield path.read_text
            finally:
                process.terminate()
                print(path.read_text())

    def balsadm(self, *arguments, code=0, variables=None):
        """Returns the JSON output. `code` is the expected exit code, or None for any."""
        began = time.monotonic()
        print("$ balsadm", *arguments)
        environment = self.environment | (variables or {})
        self.mounted_beside_members.clear()
        done = run_balsadm("-w", "json", *arguments, env=environment)
        print(f"{done.stderr}exit code {done.returncode} after {time.monotonic() - began:.0f} s")
        assert code in (None, done.returncode) and "Traceback" not in done.stderr, describe(done)
        output = json_output(done)
        self.check_mounts(arguments, output)
        return output

    def check_mounts(self, arguments, output, excused=()):
        """`excused`: pods that Kubernetes may have started just as a helper was created."""
        findings = output.get("findings", ()) if "--yes" in arguments and "--dry-run" not in arguments else ()
        announced = {finding["about"] for finding in findings if finding["id"] == "mounts-running-volume"}
        assert set(self.mounted_beside_members) <= {*announced, *excused}, f"mounted: {self.mounted_beside_members}"

    def add(self, **options):
        flags = (f"--kubernetes={self.namespace}/etcd", f"--helper-image={HELPER_IMAGE}")
        return self.balsadm("cluster", "add", "prod", *flags, **options)

    def write(self, name):
        """One acknowledged write through this member."""
        address = self.pods[name].process().address
        wait_until(lambda: self.oracle.write(address, 3), "a leader", ignoring=(RequestFailed,), interval_s=0.5)

    def leftovers(self):
        """Helper pods, holds, disarmed hooks and kubectl processes."""
        pods = self.items("pods")
        return [
            *(pods.keys() - self.pods.keys()),
            *(f"hold on {name}" for name, pod in pods.items() if "balsadm" in pod["spec"]["containers"][0]["image"]),
            *(f"hook of {name}" for name, pod in self.pods.items() if (pod.volume / "member_removal.log").is_dir()),
            *processes_matching("kubectl", self.namespace),
        ]


@contextmanager
def pod_cluster(shape, directory, **options):
    cluster = PodCluster(shape, directory, f"{shape}-{secrets.token_hex(2)}")
    try:
        cluster.install(**options)
        yield cluster
    except Exception:
        print(cluster.kubectl("get", "pods"))
        logs = f"kubectl -n {cluster.namespace} logs -l app=etcd --prefix --tail=-1 --ignore-errors"
        (directory / "members.log").write_bytes(subprocess.run(logs, shell=True, capture_output=True).stdout)
        raise
    finally:
        cluster.kubectl("delete", "statefulsets,pods", "--all", "--grace-period=1", "--wait=false")


if __name__ == "__main__":
    PodCluster(sys.argv[1], Path(sys.argv[2]), sys.argv[1]).install()
