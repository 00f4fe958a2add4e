"""A real kube-apiserver accepts the manifests of `backup schedule` and `guard install`.

The program is found in PATH or named by BALSAD_KUBE_APISERVER. conda-forge has it in `kubernetes-server`.
"""

import http.client
import json
import os
import shutil
import ssl
import subprocess
from contextlib import closing

import pytest
import yaml

from balsad.testing import Member
from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.processes.servers import HeldPort
from tests.kit.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.long]
PATHS = {
    "Secret": "/api/v1/namespaces/kube-system/secrets",
    "ConfigMap": "/api/v1/namespaces/kube-system/configmaps",
    "CronJob": "/apis/batch/v1/namespaces/kube-system/cronjobs",
    "Deployment": "/apis/apps/v1/namespaces/kube-system/deployments",
    "Pod": "/api/v1/namespaces/kube-system/pods",
}


class ApiServer:
    def __init__(self, port, directory):
        self._port, self._ca = port, directory / "apiserver.crt"

    def request(self, method, path, body=None):
        tls = ssl.create_default_context(cafile=self._ca)
        tls.check_hostname = False
        with closing(http.client.HTTPSConnection("127.0.0.1", self._port, context=tls, timeout=60)) as connection:
            headers = {"Authorization": "Bearer test", "Content-Type": "application/json"}
            connection.request(method, path, body and json.dumps(body), headers)
            response = connection.getresponse()
            return response.status, response.read().decode()

    def create(self, document):
        return self.request("POST", f"{PATHS[document['kind']]}?fieldValidation=Strict&dryRun=All", document)


@pytest.fixture(scope="module")
def api_server(tmp_path_factory):
    program = os.environ.get("BALSAD_KUBE_APISERVER") or shutil.which("kube-apiserver")
    if not program:
        pytest.skip("no kube-apiserver: install conda-forge's kubernetes-server, or set BALSAD_KUBE_APISERVER")
    directory, port = tmp_path_factory.mktemp("apiserver"), HeldPort()
    key, tokens, log = directory / "accounts.key", directory / "tokens.csv", directory / "log"
    subprocess.run(["openssl", "genrsa", "-out", key, "2048"], check=True, capture_output=True)
    tokens.write_text("test,admin,1,system:masters\n")
    with Member() as etcd, log.open("wb") as output:
        flags = {
            "etcd-servers": etcd.endpoint,
            "bind-address": "127.0.0.1",
            "advertise-address": "127.0.0.1",
            "secure-port": port.number,
            "permit-address-sharing": "true",
            "permit-port-sharing": "true",
            "endpoint-reconciler-type": "none",
            "cert-dir": directory,
            "token-auth-file": tokens,
            "service-account-key-file": key,
            "service-account-signing-key-file": key,
            "service-account-issuer": "https://localhost",
            "disable-admission-plugins": "ServiceAccount",
        }
        command = [program, *(f"--{name}={value}" for name, value in flags.items())]
        with subprocess.Popen(command, stdout=output, stderr=output) as process:
            try:
                server = ApiServer(port.number, directory)
                wait_until(
                    lambda: server.request("GET", "/api/v1/namespaces/kube-system")[0] == 200,
                    lambda: log.read_text()[-2000:],
                    timeout_s=120,
                    interval_s=0.5,
                    ignoring=(OSError,),
                )
                yield server
            finally:
                process.kill()


@pytest.mark.parametrize("target", ["s3://bucket/prod", "/etc/balsad"])
@pytest.mark.parametrize("command", ["backup schedule", "backup schedule --follow", "guard install"])
def test_the_manifests_and_their_pods_are_accepted(api_server, command, target, tmp_path, monkeypatch):
    (tmp_path / "identity").write_text("AGE-SECRET-KEY-1")
    (tmp_path / "clusters.toml").write_text(
        '[clusters.Prod_1]\nendpoints = ["https://127.0.0.1:1"]\ncacert = "/etc/balsad/ca.pem"\n'
        f'[clusters.Prod_1.backup]\ntarget = "{target}"\nidentity = "{tmp_path}/identity"\n'
    )
    monkeypatch.setenv("BALSAD_CONFIG", str(tmp_path / "clusters.toml"))
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "12345")
    secret = yaml.safe_load(balsadm(*command.split(), "--print", "secret").out)
    result = balsadm(*command.split(), "--print", "kubernetes")
    assert result.code == 0, result.error
    settings, workload = yaml.safe_load_all(result.out)
    template = workload["spec"].get("jobTemplate", workload)["spec"]["template"]
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "pod"}, "spec": template["spec"]}
    for document in (secret, settings, workload, pod):
        status, body = api_server.create(document)
        assert status == 201, body

    mounts = pod["spec"]["containers"][0]["volumeMounts"]
    mounts.append(mounts[0])
    assert api_server.create(pod)[0] == 422, "the server validates"
