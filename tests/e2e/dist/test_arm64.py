"""The arm64 archives and packages, under qemu-user."""

import json
import shutil
import subprocess

import pytest

from balsad.client.sync import Client
from tests.e2e.dist import files
from tests.e2e.dist.containers import output
from tests.kit.processes.servers import Program, start
from tools.release import conda

ARM64 = conda.MACHINES["aarch64"]
# The commands start other programs. Since Linux 6.7, a user namespace has its own table of interpreters.
REGISTER = """
mount -t binfmt_misc none /proc/sys/fs/binfmt_misc
cat /usr/lib/binfmt.d/qemu-aarch64.conf > /proc/sys/fs/binfmt_misc/register
exec "$@"
"""

pytestmark = pytest.mark.timeout(1500)


def emulated(program):
    if not shutil.which("qemu-aarch64-static"):
        pytest.skip("qemu-user-static is not installed")
    prefix = f"QEMU_LD_PREFIX={conda.emulator(ARM64)[-1]}"
    return ("unshare", "--map-root-user", "--mount", "sh", "-ec", REGISTER, "sh", "env", prefix, str(program))


def unpack(pattern, directory):
    archive = files.find(pattern)
    output("tar", "-xf", str(archive), "-C", str(directory))
    return directory / archive.name.removesuffix(".tar.gz")


def test_a_data_directory_passes_between_the_architectures_and_its_backup_is_verified(tmp_path, monkeypatch):
    monkeypatch.setenv("BALSAD_CONFIG", str(tmp_path / "clusters.toml"))
    monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path / "state"))
    arm64, balsadm = (unpack(f"{name}-*-linux-arm64.tar.gz", tmp_path) for name in ("balsad", "balsadm"))
    native = Program("amd64", (str(unpack("balsad-*-linux-amd64.tar.gz", tmp_path) / "etcd"),))
    assert b'"compiled":true' in subprocess.run([*emulated(arm64 / "etcd"), "--version"], capture_output=True).stderr
    (tmp_path / "target").mkdir()

    with start(native, tmp_path / "data") as member, Client([member.client_url]) as client:
        client.put("amd64", "1")
    with start(Program("arm64", emulated(arm64 / "etcd")), tmp_path / "data") as member:
        flags = (f"--endpoints={member.client_url}", "--command-timeout=60s", "--dial-timeout=60s")
        assert output(*emulated(arm64 / "etcdctl"), *flags, "put", "arm64", "2") == "OK\n"
        backup = ("backup", "run", f"--target={tmp_path}/target", "--lang=en")
        assert "verified" in output(*emulated(balsadm / "balsadm"), *backup, *flags)
    with start(native, tmp_path / "data") as member, Client([member.client_url]) as client:
        assert (client.get("amd64"), client.get("arm64")) == (b"1", b"2")

    (manifest,) = (tmp_path / "target").glob("*/manifest.json")
    assert json.loads(manifest.read_text())["keys"] == 2


@pytest.mark.parametrize("name", ["balsad", "balsadm"])
def test_the_files_of_both_packages_run(name, tmp_path):
    deb, rpm = files.find(f"{name}_*_arm64.deb"), files.find(f"{name}-*.aarch64.rpm")
    output("dpkg-deb", "--extract", str(deb), str(tmp_path / "deb"))
    output("rpm", f"--root={tmp_path}/rpm", "--install", "--ignorearch", "--nodeps", "--noscripts", str(rpm))

    output("diff", "--recursive", str(tmp_path / "deb/usr"), str(tmp_path / "rpm/usr"))
    assert output(*emulated(tmp_path / "deb/usr/bin/balsadm"), "version")
    modules = "asyncssh, bcrypt, obstore, pyrage, sqlite3, ssl, uvloop, zstandard"
    output(*emulated(tmp_path / f"deb/usr/lib/{name}/bin/python3"), "-I", "-c", f"import {modules}")
