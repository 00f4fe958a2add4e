"""The scripts pass shellcheck, and work with each shell and with the oldest tools that CI can install."""

import os
import re
import shutil
import subprocess
import sys
import tarfile
from pathlib import Path

import pytest

import balsad
from balsad.balsadm.hosts import directories, files, placement, usage
from balsad.balsadm.hosts.inspection import find_host
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.transport.interface import HostFailed
from balsad.balsadm.hosts.transport.machine import Machine
from balsad.balsadm.hosts.transport.script import Script
from tests.kit.hosts.toolboxes import TOOLBOXES, use_toolbox
from tests.kit.programs.fake_etcd import running

SCRIPTS = sorted(Path(balsad.__file__).parent.rglob("*.sh"))
OLD_TOOLS = Path(os.environ.get("BALSAD_OLD_TOOLS") or Path.home() / ".cache/balsad/old-tools") / "bin"
"""OpenSSL 1.0.2 and bash 4.4, as .ci/run installs them."""
HERE = Machine("", "m1")
pytestmark = pytest.mark.slow


def require(program):
    return shutil.which(program) or pytest.skip(f"{Path(program).name} is not installed; see .ci/run")


@pytest.fixture(params=["dash", "bash", *TOOLBOXES, f"{OLD_TOOLS}/bash"], ids=["dash", "bash", *TOOLBOXES, "old bash"])
def shell(request, tmp_path, monkeypatch):
    """Makes it `sh`, or replaces the other tools."""
    directory = tmp_path / "bin"
    if request.param in TOOLBOXES:
        use_toolbox(request.param, directory, monkeypatch)
    else:
        directory.mkdir()
        (directory / "sh").symlink_to(require(request.param))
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


@pytest.mark.long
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


@pytest.mark.long
@pytest.mark.parametrize("tools", ["system", *TOOLBOXES, "without FILE"])
def test_only_the_named_paths_are_synced(tools, tmp_path, monkeypatch):
    strace = require("strace")
    if tools in TOOLBOXES:
        use_toolbox(tools, tmp_path / "bin", monkeypatch)
    elif tools != "system":  # as before coreutils 8.24
        (tmp_path / "sync").write_text('#!/bin/sh\n[ "$1" = --help ] && echo "Usage: sync [OPTION]"\n')
        (tmp_path / "sync").chmod(0o755)
        monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    (tmp_path / "a b/new/snap").mkdir(parents=True)
    (tmp_path / "a b/new/snap/db").write_text("kept")
    script = directories.PERSIST.call("rename_durably", tmp_path / "a b/new", tmp_path / "a b/member")
    traced = [strace, "-fqy", "-e", "trace=sync,syncfs,fsync,fdatasync", "-e", "signal=none", "-o", tmp_path / "calls"]

    subprocess.run([*traced, "sh", "-c", script], check=True)

    synced = re.findall(r"(?m)^\d+ +\w+\((?:\d+<(.*)>)?\)", (tmp_path / "calls").read_text())
    expected = ["/new", "/new/snap", "/new/snap/db", "", "", "/member"]
    assert sorted(synced) == sorted(f"{tmp_path}/a b{path}" for path in expected)
    assert (tmp_path / "a b/member/snap/db").read_text() == "kept"


def test_a_disk_error_during_a_sync_fails_the_script(tmp_path, monkeypatch):
    (tmp_path / "sync").write_text("#!/bin/sh\necho 'sync: FILE: Input/output error' >&2; exit 1\n")
    (tmp_path / "sync").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")

    with pytest.raises(HostFailed, match="Input/output error"):
        files.write_file(HERE, f"{tmp_path}/conf", "text", "1")
    assert not (tmp_path / "conf").exists()


@pytest.mark.parametrize("tools", ["system", "uutils"])
def test_a_file_that_a_further_group_may_read_is_not_called_denied(tools, tmp_path, monkeypatch):
    if os.geteuid() != 0:
        pytest.skip("only root can test the access of another user")
    if tools != "system":
        use_toolbox(tools, tmp_path / "bin", monkeypatch)
    (key := tmp_path / "key").touch()
    shutil.chown(key, group="daemon")
    key.chmod(0o640)
    script = Script(next(path for path in SCRIPTS if path.name == "start.sh").read_text())

    for groups, is_denied in (("daemon", False), ("", True)):
        denied = HERE.run(script.call("denied_paths", key, user="nobody", group="", groups=groups))
        assert (f"owner {key}" in denied.splitlines()) == is_denied


def test_data_that_a_pods_user_cannot_read_is_not_taken_for_missing(tmp_path):
    tmp_path.chmod(0o755)
    (tmp_path / "member").mkdir(0)
    functions = next(path for path in SCRIPTS if path.name == "placement.sh").read_text()
    script = f"runs_as_member=yes data=. side=. wal= stamp=1 db=member/snap/db\n{functions}\nfingerprint"

    done = subprocess.run(["sh", "-c", script], cwd=tmp_path, user=os.geteuid() or 65534, capture_output=True)

    (tmp_path / "member").rmdir()
    assert (done.returncode, done.stderr.split(b":")[0]) == (1, b"./member"), done.stderr


def test_the_install_script_imports_nothing_from_the_current_directory(tmp_path):
    """It runs on a copy that installs below `tmp_path`, with a Python that ends it at the first installation step."""
    installer = Path(__file__).parents[4] / "tools/balsadm_package/install"
    (tmp_path / "install").write_text(installer.read_text().replace("/opt/balsadm", f"{tmp_path}/home"))
    for module in ("ensurepip", "ssl", "venv"):
        (tmp_path / f"{module}.py").write_text("open('imported', 'w')")
    python = f'case $* in *--clear*) touch reached; {sys.executable} "$@" --help; exit 1 ;; esac; {sys.executable} "$@"'
    for name, body in {"id": "echo 0", "python": python}.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{body}\n")
        (tmp_path / name).chmod(0o755)

    subprocess.run(["sh", "install", "python"], cwd=tmp_path, env={"PATH": f"{tmp_path}:/usr/bin:/bin"})

    assert (tmp_path / "reached").exists()
    assert not (tmp_path / "imported").exists()


@pytest.mark.usefixtures("shell")
@pytest.mark.parametrize("length", [b"\x05", b"\n", b" ", b"\x80\n"])
def test_a_v2_key_of_any_length_is_found_among_the_zeros_of_a_wal(length, tmp_path):
    host = MemberHost(name="m1", ssh="", data_dir=str(tmp_path), wal_dir=str(tmp_path))
    zeros = bytes(100_000)
    (tmp_path / "0.wal").write_bytes(b"PUT\x1a" + length + b"/0/members" + zeros + b"PUT\x1a" + zeros + b"/1/")
    assert not usage.may_have_v2_keys(host)

    (tmp_path / "1.wal").write_bytes(zeros + b"PUT\x1a" + length + b"/1/key" + zeros)
    assert usage.may_have_v2_keys(host)
