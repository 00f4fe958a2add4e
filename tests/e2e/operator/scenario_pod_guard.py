"""The printed manifests, on the node: `python -m tests.e2e.operator.scenario_pod_guard SHAPE DIRECTORY`."""

import json
import logging
import socket
import subprocess
import sys
import threading
from pathlib import Path
from urllib.parse import urlsplit

import yaml

from balsad.balsadm.backup.formats.packing import new_identity
from balsad.balsadm.backup.targets import open_target
from balsad.testing import Member
from tests.kit.balsadm.backup_places import s3
from tests.kit.fakes.webhook import Webhook
from tests.kit.hosts.loopback import in_network, serve_s3
from tests.kit.pods import images
from tests.kit.pods.cluster import BALSADM, pod_cluster, processes_matching
from tests.kit.pods.kubernetes import kubectl
from tests.kit.waiting import wait_until

KEYS = {"AWS_ACCESS_KEY_ID": "testing", "AWS_SECRET_ACCESS_KEY": "key-of-the-bucket"}


def printed(cluster, *arguments, variables=None):
    environment = cluster.environment | (variables or {})
    done = subprocess.run([BALSADM, *arguments], env=environment, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    return done.stdout


def apply(text, **fields):
    documents = list(yaml.safe_load_all(text))
    for document in documents:
        if spec := document.get("spec"):
            spec |= fields
            spec.get("jobTemplate", document)["spec"]["template"]["spec"]["containers"][0]["image"] = (
                images.balsadm_image()
            )
    kubectl("apply", "--warnings-as-errors", "-f", "-", input=yaml.safe_dump_all(documents))


def backups(url, settings):
    return [item.name for item in open_target(url, settings, {}).list() if item.name.endswith("/manifest.json")]


def beside_statefulset(cluster, url, settings, key):
    """The guard stores backups and changes, and sends an alert, as a pod that the `restricted` level admits."""
    cluster.add()
    variables = KEYS | {"AWS_ENDPOINT_URL": settings["endpoint"]}
    cluster.balsadm("backup", "run", "--target", url, "--recipient", key[1], "--identity", key[0], variables=variables)
    with Webhook() as webhook:
        cluster.config.write_text(cluster.config.read_text() + webhook.toml())
        command = "guard", "install", "--secret", "backups", "--print"
        manifest = printed(cluster, *command, "kubernetes", variables={"AWS_ENDPOINT_URL": settings["endpoint"]})
        print(manifest)
        assert not [secret for secret in (webhook.url, "AGE-SECRET", "PRIVATE KEY") if secret in manifest]
        labels = (f"pod-security.kubernetes.io/{mode}=restricted" for mode in ("enforce", "warn"))
        kubectl("label", "namespace", cluster.namespace, *labels)
        apply(printed(cluster, *command, "secret", variables=variables))
        apply(manifest, replicas=1)

        marks = "BALSAD_STATE_DIR=/var/lib/balsad", "guard"
        pid = wait_until(lambda: next(processes_matching(*marks), 0), "the guard runs", timeout_s=240, interval_s=1)
        network = f"/proc/{pid}/ns/net"
        serve_s3(network, urlsplit(settings["endpoint"]).port)
        webhook.shutdown()
        webhook.socket.close()
        webhook.socket = in_network(network, lambda: socket.create_server(webhook.server_address))
        threading.Thread(target=webhook.serve_forever, daemon=True).start()

        def log():
            return cluster.kubectl("logs", "deployment/balsad-guard-prod")

        def is_stored():
            result = cluster.balsadm("status", variables=variables, code=None)["result"]
            return [changes["last"] for changes in result.get("changes", ())] == [result["revision"]]

        cluster.write("etcd-0")
        wait_until(is_stored, log, timeout_s=240, interval_s=5)
        cluster.kubectl("exec", "deployment/balsad-guard-prod", "--", "balsadm", "backup", "run")
        cluster.balsadm("backup", "verify", "--changes", variables=variables)
        cluster.kubectl("scale", "statefulset/etcd", "--replicas=2")
        wait_until(lambda: "etcd-2" in [about for _, about, _ in webhook.events()], log, timeout_s=300)
        print(log(), webhook.events())
        cluster.kubectl("delete", "deployment/balsad-guard-prod")


def on_control_plane(cluster, url, settings, key):
    """A CronJob's pod reads the node's loopback interface, and takes its keys from a Secret made by hand."""
    with Member() as etcd:
        etcd.put("/app/a", "1")
        table = {"target": url, "endpoint": settings["endpoint"], "recipients": [key[1]]}
        lines = "".join(f"{name} = {json.dumps(value)}\n" for name, value in table.items())
        cluster.config.write_text(f'[clusters.node]\nendpoints = ["{etcd.url}"]\n[clusters.node.backup]\n{lines}')
        literals = (f"--from-literal={name}={value}" for name, value in KEYS.items())
        kubectl("-n", "kube-system", "create", "secret", "generic", "bucket", *literals)
        kubectl("label", "nodes", "--all", "--overwrite", "node-role.kubernetes.io/control-plane=")
        # A CA bundle of the session would be one more key of the Secret, without which the pod never starts.
        # The test image has no CA certificates, and the S3 client needs some even for HTTP: it gets the node's.
        command = "backup", "schedule", "--print", "kubernetes", "--secret", "bucket"
        manifest = printed(cluster, *command, variables={"SSL_CERT_FILE": "", "SSL_CERT_DIR": "/etc/ssl/certs"})
        assert f"needs these keys: {', '.join(KEYS)}\n" in manifest
        apply(manifest, suspend=True)
        kubectl("-n", "kube-system", "create", "job", "first", "--from=cronjob/balsad-backup-node")
        try:
            kubectl("-n", "kube-system", "wait", "--for=condition=complete", "--timeout=240s", "job/first")
        finally:
            print(kubectl("-n", "kube-system", "describe", "pods", "--selector=job-name=first"))
            print(kubectl("-n", "kube-system", "logs", "job/first", tolerates="waiting to start"))
        assert len(backups(url, settings)) == 1


def main():
    logging.getLogger("werkzeug").setLevel(logging.ERROR)
    directory, (text, recipient) = Path(sys.argv[2]), new_identity()
    (directory / "key").write_text(text)
    key = str(directory / "key"), recipient
    with s3(directory) as (url, settings), pod_cluster(sys.argv[1], directory / "cluster") as cluster:
        beside_statefulset(cluster, url, settings, key)
        on_control_plane(cluster, f"{url}-node", settings, key)
    print("passed")


if __name__ == "__main__":
    main()
