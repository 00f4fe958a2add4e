"""The cluster file, and how a command selects its cluster."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.cluster.connection import Connection, connection_of, login_of
from balsad.balsadm.commands.flags import common_flags
from balsad.balsadm.config import cluster_file
from balsad.balsadm.hosts.client_files import client_files
from balsad.balsadm.hosts.detection import find_running
from balsad.balsadm.hosts.model.servers import describe_server
from balsad.balsadm.hosts.supervisors.static_pod.pod_settings import PodSettings
from balsad.balsadm.hosts.transport.machine import Machine
from balsad.ctl.console import Console
from balsad.ctl.flags import FlagSet
from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.certs.pki import Pki

TWO = """
default = "prod"
[clusters.prod]
endpoints = ["https://10.0.0.1:2379", "https://10.0.0.2:2379"]
cacert = "/ca"
[clusters.test]
endpoints = ["http://10.0.0.9:2379"]
"""


def connect(tmp_path: Path, args: list[str], text: str = TWO, **environ: str) -> Connection:
    path = tmp_path / "clusters.toml"
    path.write_text(text)
    flags = FlagSet(common_flags())
    flags.parse(args)
    whole = {"BALSAD_CONFIG": str(path), **environ}
    return connection_of(flags, whole, cluster_file.load(whole))


@pytest.mark.parametrize(
    ("flags", "login"),
    [([], ("root", "stored")), (["--user=root"], ("root", "stored")), (["--user=ops:given"], ("ops", "given"))],
)
def test_a_password_in_the_user_flag_replaces_the_stored_one(tmp_path: Path, flags: list[str], login: object) -> None:
    (tmp_path / "password").write_text("stored\n")
    text = f'[clusters.prod]\nendpoints = ["127.0.0.1:1"]\nuser = "root"\npassword-file = "{tmp_path}/password"\n'

    assert login_of(connect(tmp_path, flags, text), Console()) == login


def test_cluster_selection_precedence(tmp_path: Path) -> None:
    environ = {"ETCDCTL_ENDPOINTS": "http://10.9.9.9:2379", "BALSAD_CLUSTER": "test"}

    assert connect(tmp_path, []).name == "prod"
    assert connect(tmp_path, [], BALSAD_CLUSTER="test").name == "test"
    assert connect(tmp_path, [], **environ).endpoints == ("http://10.9.9.9:2379",)
    assert connect(tmp_path, ["-C", "test"], **environ).endpoints == ("http://10.0.0.9:2379",)
    assert connect(tmp_path, ["--endpoints=a:1", "-C", "test"], **environ).endpoints == ("a:1",)
    assert connect(tmp_path, [], "").endpoints == ("127.0.0.1:2379",)


def test_a_default_cluster_is_distinguished_from_an_explicitly_selected_one(tmp_path: Path) -> None:
    assert not connect(tmp_path, []).is_named
    assert not connect(tmp_path, [], "").is_named
    assert connect(tmp_path, ["-C", "prod"]).is_named
    assert connect(tmp_path, ["--endpoints=a:1"]).is_named
    assert connect(tmp_path, [], ETCDCTL_ENDPOINTS="a:1").is_named


def test_a_named_cluster_takes_nothing_from_the_environment(tmp_path: Path) -> None:
    connection = connect(tmp_path, ["-C", "prod"], ETCDCTL_CERT="/other", ETCDCTL_KEY="/other", ETCDCTL_USER="root:x")

    assert (connection.cert, connection.key, connection.user, connection.cacert) == ("", "", "", "/ca")


def test_endpoints_of_a_known_cluster_select_that_cluster(tmp_path: Path) -> None:
    assert connect(tmp_path, ["--endpoints=https://10.0.0.2:2379"]).name == "prod"
    assert connect(tmp_path, ["--endpoints=https://10.0.0.2:2379"]).cacert == "/ca"
    assert connect(tmp_path, ["--endpoints=https://10.0.0.3:2379"]).name == ""
    assert connect(tmp_path, [], ETCDCTL_ENDPOINTS="http://10.0.0.9:2379").name == "test"


@pytest.mark.parametrize(
    ("text", "problem", "facts"),
    [
        ("[clusters.prod]\nendpoint = []", "file-name-near", {"near": "endpoints", "place": "[clusters.prod]"}),
        ("[clusters.prod.backup]\nrecipient = []", "file-name-near", {"near": "recipients"}),
        ("[cluster.prod]", "file-name-near", {"near": "clusters"}),
        ("[clusters.prod]\nzzz = 1", "file-name", {"name": "zzz"}),
        ("[clusters.prod]\nendpoints = 'a'", "file-kind", {"place": "clusters.prod.endpoints"}),
        ("[clusters.prod.backup]\nkeep = { hourly = 'a' }", "file-kind", {"place": "clusters.prod.backup.keep.hourly"}),
        ("default =", "cluster-file", {}),
    ],
)
def test_an_invalid_file_is_refused_with_location_and_remedy(
    tmp_path: Path, text: str, problem: str, facts: dict[str, str]
) -> None:
    with pytest.raises(Problem) as caught:
        connect(tmp_path, [], text)

    assert caught.value.id == problem
    assert caught.value.code == 2
    assert facts.items() <= caught.value.facts.items()
    assert caught.value.facts["path"] == str(tmp_path / "clusters.toml")


def test_adding_and_choosing_keep_comments_and_other_clusters(tmp_path: Path) -> None:
    path = tmp_path / "directory" / "clusters.toml"
    cluster_file.add(str(path), "prod", {"endpoints": ["a:1"]}, make_default=True)
    path.write_text("# ours\n" + path.read_text())
    cluster_file.add(str(path), "a b", {"endpoints": ['b"\n:1']}, make_default=False)
    cluster_file.set_default(str(path), "a b")

    loaded = cluster_file.load({"BALSAD_CONFIG": str(path)})
    assert loaded.default == "a b"
    assert {name: cluster.endpoints for name, cluster in loaded.clusters.items()} == {
        "prod": ["a:1"],
        "a b": ['b"\n:1'],
    }
    assert "# ours" in path.read_text()


def test_moved_members_change_only_their_own_cluster(tmp_path: Path) -> None:
    path = tmp_path / "clusters.toml"
    text = '[clusters.prod]  # ours\nendpoints = ["{}", "{}"]\n\n[clusters.test]\nendpoints = ["a:1"]\n'
    path.write_text(text.format("a:1", "b:1"))

    cluster_file.replace_values(str(path), {"a:1": "b:1", "b:1": "a:1"}, "prod")

    assert path.read_text() == text.format("b:1", "a:1")


@pytest.mark.parametrize(
    ("text", "problem", "key"),
    [
        ('[clusters.prod.backup]\nkeep = { daily = "14" }', "file-kind", "clusters.prod.backup.keep.daily"),
        ('[clusters.prod.backup]\nmax-lag = "soon"', "file-kind", "clusters.prod.backup.max-lag"),
        ('[backup]\ntarget = "/x"', "file-misplaced", "backup"),
        ('[clusters.prd.guard.actions]\nspace = "always"', "cluster-misspelt", "prd"),
    ],
)
def test_an_error_names_the_file_and_the_key(tmp_path: Path, text: str, problem: str, key: str) -> None:
    path = tmp_path / "clusters.toml"
    path.write_text('[clusters.prod]\nendpoints = ["a:1"]\n' + text)

    with pytest.raises(Problem) as raised:
        cluster_file.load({"BALSAD_CONFIG": str(path)})

    assert raised.value.id == problem
    assert {str(path), key} <= set(raised.value.facts.values())


def test_a_file_saved_on_windows_is_read_and_edited(tmp_path: Path) -> None:
    path = tmp_path / "clusters.toml"
    path.write_bytes('[clusters.prod]\r\nendpoints = ["a:1"]\r\n'.encode("utf-8-sig"))

    cluster_file.note_backup(str(path), "prod", {"target": "/x", "keep": {"daily": 1}})
    cluster_file.set_default(str(path), "prod")

    loaded = cluster_file.load({"BALSAD_CONFIG": str(path)})
    assert (loaded.default, loaded.get("prod").backup) == ("prod", {"target": "/x", "keep": {"daily": 1}})


def test_a_symlink_is_preserved_and_a_device_is_not_replaced(tmp_path: Path) -> None:
    """BALSAD_CONFIG=/dev/null, for root."""
    link, pipe = tmp_path / "link", tmp_path / "pipe"
    link.symlink_to(tmp_path / "file")
    os.mkfifo(pipe)
    cluster_file.write_file(str(link), "text")
    with pytest.raises(Problem, match="cannot-write"):
        cluster_file.write_file(str(pipe), "text")
    assert (link.is_symlink(), (tmp_path / "file").read_text(), pipe.is_fifo()) == (True, "text", True)


def test_the_default_cluster_is_written_to_the_file_that_takes_precedence(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The later of two files takes precedence."""
    system, own = tmp_path / "system.toml", tmp_path / "balsad" / "clusters.toml"
    own.parent.mkdir()
    system.write_text("[clusters.a]\nendpoints = ['a:1']\n[clusters.b]\nendpoints = ['b:1']\n")
    own.write_text('default = "a"\n')
    monkeypatch.delenv("BALSAD_CONFIG", raising=False)
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    monkeypatch.setattr(cluster_file, "SYSTEM_FILE", str(system))

    assert balsadm("cluster", "use", "b").code == 0

    assert cluster_file.load(os.environ).default == "b"


def test_a_cluster_is_shown_without_secrets(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    path = tmp_path / "clusters.toml"
    path.write_text(
        """[clusters.prod]
endpoints = ["a:1"]
key = "/client.key"
user = "root:hidden"
[clusters.prod.backup]
secret-access-key = "hidden"
[clusters.prod.guard.notify.chat]
webhook = "https://hooks.example/hidden"
key = "hidden"
"""
    )
    monkeypatch.setenv("BALSAD_CONFIG", str(path))

    shown, whole = balsadm("cluster", "show", "prod"), balsadm("-w", "json", "cluster", "show", "prod")

    assert "hidden" not in shown.out + whole.out
    assert whole.json["result"]["settings"]["key"] == "/client.key"


def process(root: Path, pid: int, args: list[str], environ: dict[str, str]) -> None:
    directory = root / "proc" / str(pid)
    directory.mkdir(parents=True)
    (directory / "cmdline").write_bytes(b"".join(arg.encode() + b"\0" for arg in args))
    (directory / "environ").write_bytes(b"".join(f"{name}={value}\0".encode() for name, value in environ.items()))
    (directory / "cgroup").write_text("0::/system.slice/etcd.service\n")
    (directory / "cwd").symlink_to("/var/lib")


def test_a_running_etcd_is_found_by_flags_environment_and_config_file(tmp_path: Path) -> None:
    config = tmp_path / "etcd.yaml"
    config.write_text(
        "name: m3\nadvertise-client-urls: https://10.0.0.3:2379\n"
        "client-transport-security:\n  trusted-ca-file: ca.pem\n  cert-file: /c\n  key-file: /k\n"
    )
    process(tmp_path, 7, ["/usr/bin/etcd", "--name", "m1", "--advertise-client-urls=http://10.0.0.1:2379"], {})
    process(tmp_path, 8, ["/usr/bin/python3", "/usr/bin/balsad"], {"ETCD_NAME": "m2", "ETCD_DATA_DIR": "data"})
    process(
        tmp_path,
        9,
        ["/opt/bin/python3.11", "-E", "-P", "-S", "/opt/bin/etcd", f"--config-file={config}"],
        {"ETCD_NAME": "other"},
    )
    process(tmp_path, 10, ["etcd", "gateway", "start"], {})
    process(tmp_path, 11, ["/usr/bin/vim", "etcd"], {})

    servers = find_running(str(tmp_path))

    assert [(server.name, server.endpoints, server.data_dir) for server in servers] == [
        ("m1", ("http://10.0.0.1:2379",), "/var/lib/m1.etcd"),
        ("m2", ("http://localhost:2379",), "/var/lib/data"),
        ("m3", ("https://10.0.0.3:2379",), "/var/lib/m3.etcd"),
    ]
    assert client_files(servers[2], Machine("", "m3")) == {"cacert": "/var/lib/ca.pem", "cert": "/c", "key": "/k"}


def test_kubeadm_s_etcd_is_found_with_the_certificate_for_health_checks(tmp_path: Path) -> None:
    manifest = tmp_path / "etc" / "kubernetes" / "manifests" / "etcd.yaml"
    manifest.parent.mkdir(parents=True)
    manifest.write_text(
        "spec:\n  containers:\n  - command: [etcd, --name=cp1, '--advertise-client-urls=https://10.0.0.1:2379',"
        f" --data-dir=/var/lib/etcd, --trusted-ca-file={tmp_path}/etc/kubernetes/pki/etcd/ca.crt]\n"
    )
    certificates = tmp_path / "etc" / "kubernetes" / "pki" / "etcd"
    certificates.mkdir(parents=True)
    pki = Pki()
    (certificates / "healthcheck-client.crt").write_text(pki.leaf("client", pki.new_key()))

    server = describe_server(PodSettings.parse(str(manifest), manifest.read_text()))

    assert (server.name, server.endpoints, server.data_dir) == ("cp1", ("https://10.0.0.1:2379",), "/var/lib/etcd")
    assert client_files(server, Machine("", "cp1"))["cert"] == str(certificates / "healthcheck-client.crt")


def test_the_data_dir_of_a_pod_maps_to_its_host_path(tmp_path: Path) -> None:
    manifest = tmp_path / "etc" / "kubernetes" / "manifests" / "etcd.yaml"
    manifest.parent.mkdir(parents=True)
    manifest.write_text(
        """
spec:
  containers:
  - command: [etcd, --data-dir=/var/lib/etcd/data]
    args: [--name=cp1, --wal-dir=/wal]
    volumeMounts:
    - {name: data, mountPath: /var/lib/etcd}
    - {name: log, mountPath: /wal, subPath: etcd}
  volumes:
  - {name: data, hostPath: {path: /data/etcd/}}
  - {name: log, hostPath: {path: /fast}}
  - {name: more, emptyDir: {}}
"""
    )

    server = describe_server(PodSettings.parse(str(manifest), manifest.read_text()))

    assert (server.name, server.data_dir, server.wal_dir) == ("cp1", "/data/etcd/data", "/fast/etcd")
