"""The scripts pass shellcheck, and work with each shell and with the oldest tools that CI can install."""

import os
import shutil
import subprocess
import tarfile
from pathlib import Path

import pytest

import balsad
from balsad.balsadm.hosts import directories, files, placement
from balsad.balsadm.hosts.inspection import find_host
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.transport.machine import HostFailed, Machine
from balsad.balsadm.operations.certs import pem
from balsad.balsadm.operations.certs.handshake import connect
from balsad.balsadm.operations.certs.issuing import Issuer
from balsad.balsadm.operations.certs.keys import KeyFile
from tests.kit.certs.pki import Pki, key_pem
from tests.kit.processes.servers import HeldPort, newest
from tests.kit.programs.fake_etcd import running
from tests.kit.waiting import wait_until

SCRIPTS = sorted(Path(balsad.__file__).parent.rglob("*.sh"))
OLD_TOOLS = Path(os.environ.get("BALSAD_OLD_TOOLS") or Path.home() / ".cache/balsad/old-tools") / "bin"
"""OpenSSL 1.0.2 and bash 4.4, as .ci/run installs them."""
HERE = Machine("", "m1")
pytestmark = pytest.mark.slow


def require(program):
    return shutil.which(program) or pytest.skip(f"{Path(program).name} is not installed; see .ci/run")


@pytest.fixture(params=["dash", "bash", "busybox", f"{OLD_TOOLS}/bash"], ids=["dash", "bash", "busybox", "old bash"])
def shell(request, tmp_path, monkeypatch):
    """Makes it `sh`. BusyBox also replaces all other tools."""
    program, directory = require(request.param), tmp_path / "bin"
    directory.mkdir()
    if request.param == "busybox":
        subprocess.run([program, "--install", "-s", directory], check=True)
        monkeypatch.setenv("PATH", str(directory))
    else:
        (directory / "sh").symlink_to(program)
        (directory / "sync").symlink_to(shutil.which("true"))  # it would wait for the disks of other tests
        monkeypatch.setenv("PATH", str(directory), prepend=":")


@pytest.mark.long
def test_shellcheck_finds_nothing():
    installer = Path(__file__).parents[4] / "tools/balsadm_package/install"
    done = subprocess.run([require("shellcheck"), *SCRIPTS, installer], capture_output=True, text=True)

    assert len(SCRIPTS) > 20
    assert done.returncode == 0, done.stdout


@pytest.mark.usefixtures("shell")
def test_each_shell_parses_all_scripts():
    assert HERE.run("sh -n", send=b"\n".join(path.read_bytes() for path in SCRIPTS)) == ""


@pytest.mark.usefixtures("shell")
def test_each_shell_inspects_a_member_and_replaces_its_files(tmp_path):
    with running(tmp_path, "m1", f"http://{tmp_path.name}.invalid:1") as data:
        settings = {"ssh": "", "data-dir": str(data), "stop": "true", "start": "true"}
        host = find_host("m1", ["http://127.0.0.1:1"], settings)
    assert host.user == f"{os.geteuid()}:{os.getegid()}"
    for text in ("old\n", " it's new \\n\n"):
        files.write_file(HERE, f"{tmp_path}/etc/conf", text, "1")
    assert [files.read_file(HERE, f"{tmp_path}/etc/conf{end}") for end in ("", ".before-1")] == [text, "old\n"]
    with pytest.raises(HostFailed):
        files.write_file(HERE, f"{tmp_path}/etc/conf/below", "text", "1")
    assert directories.free_bytes(HERE, f"{tmp_path}/missing/too") > 0

    (tmp_path / "new/snap").mkdir(parents=True)
    with tarfile.open(tmp_path / "archive", "w:gz") as archive:
        archive.add(tmp_path / "new", ".")
    host = MemberHost(name="m1", data_dir=str(data))
    placement.require_placeable(host)
    placement.place(host, f"{tmp_path}/archive", "1", placement.fingerprint(host))
    assert (os.listdir(data / "member"), os.listdir(data / "member.1")) == (["snap"], [])


@pytest.mark.parametrize("key_type", ["rsa", "ecdsa"])
def test_etcd_accepts_the_keys_and_connections_of_openssl_1_0_2(key_type, tmp_path, monkeypatch):
    (tmp_path / "openssl").symlink_to(require(f"{OLD_TOOLS}/openssl"))
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    root, issuing = Pki("root", key_type), Pki("issuing", key_type)
    for name, pki in (("root", root), ("issuing", issuing)):
        (tmp_path / f"{name}.key").write_text(key_pem(pki.key))
    intermediate = Issuer(root.ca(), KeyFile("", f"{tmp_path}/root.key")).issue(pem.parse(issuing.ca())[0], days=9)
    key = KeyFile("", f"{tmp_path}/key.pem")
    public_key = key.generate(like=root.key.public_key())
    template = pem.parse(issuing.leaf("m1", issuing.new_key(), ["127.0.0.1"]))[0]
    issuer = Issuer(pem.encode([intermediate]), KeyFile("", f"{tmp_path}/issuing.key"))
    chain = [issuer.issue(template, public_key=public_key, days=5), intermediate]
    (tmp_path / "cert.pem").write_text(pem.encode(chain))
    (tmp_path / "ca.pem").write_text(root.ca())
    port = HeldPort()
    url = f"https://127.0.0.1:{port.number}"
    flags = ["--cert-file=cert.pem", "--key-file=key.pem", "--trusted-ca-file=ca.pem", "--client-cert-auth"]
    flags += [f"--listen-client-urls={url}", f"--advertise-client-urls={url}", "--listen-peer-urls=http://127.0.0.1:0"]

    with subprocess.Popen([*newest("3.5").command, *flags], cwd=tmp_path, stderr=subprocess.DEVNULL) as server:
        try:
            wait_until(lambda: connect(key, chain, url).has_response, "etcd responds", process=server)
            assert connect(key, chain, url).presented == chain[0]
            assert connect(key, chain[:1], url).is_rejected
        finally:
            server.kill()
            port.release()
