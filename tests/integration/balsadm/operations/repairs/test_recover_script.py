"""The repair script that an operator copies to a host."""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from balsad.balsadm.hosts.host_script import archive_name, script, write_script
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.operations.member_data.archives import pack

M1 = MemberHost(name="m1", peer_urls=("http://127.0.0.1:2380",))


def script_of(directory: Path, flags: str = "", user: str = "") -> str:
    """Write m1.sh for a host whose unit has these flags; returns the PATH to run it with.

    tests/e2e/operator/on_host has the cases that depend on real systemd.
    """
    command = f"/usr/bin/etcd --initial-advertise-peer-urls={M1.peer_urls[0]} {flags.format(directory)}"
    report = f"ExecStart={{ path=/usr/bin/etcd ; argv[]={command} ; ignore_errors=no }}" if flags else ""
    cases = f"*ExecStart*) echo '{report}' ;; *User*) echo User={user} ;; is-active*) echo inactive ;;"
    tools = directory / "bin"
    tools.mkdir()
    (tools / "systemctl").write_text(f'#!/bin/sh\necho $@ >> {directory}/systemctl.log\ncase "$*" in {cases} esac\n')
    (tools / "systemctl").chmod(0o755)
    text = script(M1, "now").replace("/etc/kubernetes/", f"{directory}/").replace("/run/balsadm", f"{directory}/run")
    (directory / "m1.sh").write_text(text.replace("-x kubelet", "-x no-kubelet"))
    return f"{tools}:/usr/bin:/bin"


POD = """\
spec:
  containers:
  - command:
    - etcd
    - --data-dir=/var/lib/etcd/data
    - --initial-advertise-peer-urls=http://127.0.0.1:2380
    livenessProbe:
      httpGet:
        path: /health
    name: etcd
    volumeMounts:
    - mountPath: /etc/kubernetes/pki/etcd
      name: etcd-certs
    - mountPath: /var/lib/etcd
      name: etcd-data
  volumes:
  - hostPath:
      path: /none
      type: DirectoryOrCreate
    name: etcd-certs
  - name: etcd-data
    hostPath:
      path: "{0}/disk"
"""


@pytest.mark.parametrize("file", ["manifests/etcd.yaml", "etcd.yaml.stopped"])
def test_data_of_a_pod_is_in_its_volume(file: str, tmp_path: Path) -> None:
    path = script_of(tmp_path, "")
    (tmp_path / "manifests").mkdir()
    (tmp_path / file).write_text(POD.format(tmp_path))
    (tmp_path / "disk" / "data" / "member").mkdir(parents=True)

    done = subprocess.run(["sh", tmp_path / "m1.sh", "retire"], env={"PATH": path}, capture_output=True, text=True)

    assert (done.returncode, done.stderr) == (0, "")
    assert (tmp_path / "disk" / "data" / "member.now").is_dir()


@pytest.mark.skipif(os.geteuid() != 0, reason="gives files to another user, which only root can")
def test_a_lost_data_dir_is_recreated_for_the_user_of_the_unit(tmp_path: Path) -> None:
    path = script_of(tmp_path, "--data-dir={0}/data", "nobody")
    (tmp_path / "made" / "member" / "snap").mkdir(parents=True)
    pack(str(tmp_path / "made"), str(tmp_path / "m1.tar.gz"))

    done = subprocess.run(["sh", tmp_path / "m1.sh", "start"], env={"PATH": path}, capture_output=True, text=True)

    assert (done.returncode, done.stderr) == (0, "")
    assert {path.owner() for path in (tmp_path / "data", tmp_path / "data/member/snap")} == {"nobody"}
    assert (tmp_path / "data").stat().st_mode & 0o777 == 0o700


@pytest.mark.parametrize(
    "name", ["$(touch owned)", "`touch owned`", "a'b\"c", "../../up", "a\ntouch owned\n", "-rf", "."]
)
def test_a_name_cannot_inject_commands_or_escape_its_directory(name: str, tmp_path: Path) -> None:
    directory = tmp_path / "hosts"
    directory.mkdir()
    host = MemberHost(name=name, data_dir=f"{tmp_path}/data $(touch owned)", stop="true", start="true", is_certain=True)
    write_script(host, str(directory), "now")
    (file,) = directory.iterdir()
    (tmp_path / "made" / "member" / "snap").mkdir(parents=True)
    pack(str(tmp_path / "made"), str(directory / archive_name(name)))

    for verb in ("stop", "start"):
        done = subprocess.run(["sh", f"./{file.name}", verb], cwd=directory, capture_output=True, text=True)
        assert done.returncode == 0, done.stderr

    assert (Path(host.data_dir) / "member" / "snap").is_dir()
    assert not list(tmp_path.rglob("owned"))
    assert sorted(path.name for path in tmp_path.iterdir()) == [Path(host.data_dir).name, "hosts", "made"]


def test_data_that_etcd_created_while_the_script_was_interrupted_is_moved_aside(tmp_path: Path) -> None:
    """As after a power cut between two renames: the host starts its etcd, which finds no data."""
    host = MemberHost(
        name="m1", data_dir=f"{tmp_path}/data", wal_dir=f"{tmp_path}/log", stop="true", start="true", is_certain=True
    )
    write_script(host, str(tmp_path), "now")
    (tmp_path / "made" / "member" / "wal").mkdir(parents=True)
    (tmp_path / "made" / "member" / "wal" / "new").touch()
    pack(str(tmp_path / "made"), str(tmp_path / "m1.tar.gz"))
    for directory in ("data/member", "log"):
        (tmp_path / directory).mkdir(parents=True)
        (tmp_path / directory / "old").touch()

    def start() -> dict[str, list[str]]:
        subprocess.run(["sh", tmp_path / "m1.sh", "start"], check=True, capture_output=True)
        places = ("data/member", "log", "data/member.now", "log.now")
        return {place: sorted(path.name for path in (tmp_path / place).iterdir()) for place in places}

    expected = {"data/member": [], "log": ["new"], "data/member.now": ["old"], "log.now": ["old"]}
    assert start() == expected

    (tmp_path / "data" / "member").rename(tmp_path / "data" / "member.new")
    (tmp_path / "log").rename(tmp_path / "log.new")
    for directory in ("data/member", "log"):
        (tmp_path / directory).mkdir()
        (tmp_path / directory / "started meanwhile").touch()
    assert start() == expected
    assert (tmp_path / "data" / "member.started.now" / "started meanwhile").exists()
    assert (tmp_path / "log.started.now" / "started meanwhile").exists()


def test_a_disk_too_small_for_the_wal_leaves_the_host_unchanged(tmp_path: Path) -> None:
    host = MemberHost(
        name="m1", data_dir=f"{tmp_path}/data", wal_dir="/dev/full/log", stop="true", start="true", is_certain=True
    )
    write_script(host, str(tmp_path), "now")
    (tmp_path / "made" / "member" / "wal").mkdir(parents=True)
    pack(str(tmp_path / "made"), str(tmp_path / "m1.tar.gz"))
    (tmp_path / "data" / "member" / "old").mkdir(parents=True)

    done = subprocess.run(["sh", tmp_path / "m1.sh", "start"], capture_output=True)

    assert done.returncode != 0
    assert (tmp_path / "data" / "member" / "old").exists()


BUSYBOX = shutil.which("busybox")


@pytest.mark.skipif(not BUSYBOX, reason="busybox is not installed (package busybox-static)")
def test_a_host_needs_no_more_than_busybox(tmp_path: Path) -> None:
    """Alpine's `flock` knows no time limit; other builds have none at all."""
    tools = tmp_path / "tools"
    tools.mkdir()
    subprocess.run([BUSYBOX, "--install", "-s", tools], check=True)
    (tools / "flock").unlink(missing_ok=True)
    host = MemberHost(name="m1", data_dir=str(tmp_path / "data"), stop="true", start="true", is_certain=True)
    write_script(host, str(tmp_path), "now")
    db = tmp_path / "data" / "member" / "snap" / "db"
    db.parent.mkdir(parents=True)
    db.write_text("old")
    (tmp_path / "made" / "member" / "snap").mkdir(parents=True)
    pack(str(tmp_path / "made"), str(tmp_path / "m1.tar.gz"))
    with db.open() as held:
        command = [tools / "sh", tmp_path / "m1.sh", "stop"]
        stopping = subprocess.Popen(command, env={"PATH": str(tools)}, stdout=subprocess.PIPE, text=True)
        with pytest.raises(subprocess.TimeoutExpired):
            stopping.wait(1.5)
        held.close()
        assert "has stopped" in stopping.communicate(timeout=60)[0]

    done = subprocess.run([tools / "sh", tmp_path / "m1.sh", "start"], env={"PATH": str(tools)}, capture_output=True)

    assert (done.returncode, done.stderr) == (0, b"")
    assert (tmp_path / "data" / "member.now" / "snap" / "db").read_text() == "old"


def run_script(directory: Path, path: str, *verbs: str) -> subprocess.CompletedProcess[str]:
    """Run the script with new data that has a log, until a verb fails."""
    (directory / "made" / "member" / "wal").mkdir(parents=True)
    (directory / "made" / "member" / "wal" / "new").touch()
    pack(str(directory / "made"), str(directory / "m1.tar.gz"))
    command = " && ".join(f"sh m1.sh {verb}" for verb in verbs)
    return subprocess.run(command, shell=True, cwd=directory, env={"PATH": path}, capture_output=True, text=True)


@pytest.mark.parametrize(
    ("flags", "log"),
    [
        ("--data-dir={0}/data --wal-dir {0}/log", "log"),
        ("--data-dir={0}/data --wal-dir={0}/data/member/wal", "data/member/wal"),
        ("--config-file {0}/own.yaml", "log"),
    ],
)
def test_the_new_wal_is_placed_where_etcd_reads_it(flags: str, log: str, tmp_path: Path) -> None:
    """Else etcd would start on the old log and the new db, or on all of its old data."""
    path = script_of(tmp_path, flags)
    (tmp_path / "own.yaml").write_text(
        f"initial-advertise-peer-urls: {M1.peer_urls[0]}\ndata-dir: '{tmp_path}/data'\nwal-dir: {tmp_path}/log\n"
    )
    (tmp_path / log / "old").mkdir(parents=True)

    done = run_script(tmp_path, path, "stop", "start")

    assert (done.returncode, done.stderr) == (0, "")
    assert os.listdir(tmp_path / log) == ["new"]


def test_the_script_fails_unless_an_etcd_opens_the_new_data(tmp_path: Path) -> None:
    path = script_of(tmp_path, "--data-dir={0}/data")
    (tmp_path / "m1.sh").write_text((tmp_path / "m1.sh").read_text().replace("wait_s=120", "wait_s=0"))
    (tmp_path / "made/member/snap").mkdir(parents=True)
    (tmp_path / "made/member/snap/db").touch()

    done = run_script(tmp_path, path, "start")

    assert (done.returncode, f"{tmp_path}/data/member/snap/db" in done.stderr) == (1, True)


CONTAINER = """\
 --name m1 --data-dir /etcd/data --initial-advertise-peer-urls {url}
User=
- name: {mount}
mountPath: {mount}
hostPath:
path: {directory}
"""


@pytest.mark.parametrize("mount", ["/etcd", "/certificates"])
def test_the_container_of_the_member_is_found(mount: str, tmp_path: Path) -> None:
    """Beside one of another cluster, with the same name. Data that is in no volume cannot be replaced."""
    path = script_of(tmp_path, "")
    for id, url in (("a1", "http://127.0.0.1:2382"), ("b2", M1.peer_urls[0])):
        (tmp_path / f"volume {id}" / "data" / "member").mkdir(parents=True)
        (tmp_path / id).write_text(CONTAINER.format(url=url, mount=mount, directory=tmp_path / f"volume {id}"))
    for runtime in ("docker", "podman"):
        cases = f'ps) echo a1; echo b2 ;; inspect) cat "{tmp_path}/$4" ;; *) echo "$@" >> {tmp_path}/asked ;;'
        (tmp_path / "bin" / runtime).write_text(f"#!/bin/sh\ncase $1 in {cases} esac\n")
        (tmp_path / "bin" / runtime).chmod(0o755)

    done = run_script(tmp_path, path, "stop", "start")

    if mount == "/etcd":
        assert (done.returncode, done.stderr) == (0, "")
        assert (tmp_path / "asked").read_text() == "stop b2\nstart b2\n"
        assert (tmp_path / "volume b2" / "data" / "member" / "wal" / "new").exists()
    else:
        assert (done.returncode, (tmp_path / "asked").exists()) == (1, False)
    assert os.listdir(tmp_path / "volume a1" / "data") == ["member"]


@pytest.mark.skipif(os.geteuid() != 0, reason="gives files to another user, which only root can")
@pytest.mark.parametrize("owned", ["disk", "disk/member/snap"])
def test_new_data_belongs_to_the_owner_of_the_old(owned: str, tmp_path: Path) -> None:
    """The data dir is a link of root's to another disk."""
    path = script_of(tmp_path, "--data-dir={0}/data")
    (tmp_path / owned).mkdir(parents=True)
    shutil.chown(tmp_path / owned, "nobody")
    (tmp_path / "data").symlink_to(tmp_path / "disk")

    done = run_script(tmp_path, path, "start")

    assert (done.returncode, done.stderr) == (0, "")
    assert (tmp_path / "disk" / "member" / "wal" / "new").owner() == "nobody"


@contextmanager
def holding(data: Path, script: str) -> Iterator[subprocess.Popen]:
    """A process that has locked the db on its descriptor 9, and then runs the script."""
    db = data / "member" / "snap" / "db"
    db.parent.mkdir(parents=True)
    command = ["sh", "-ec", f'exec 9> "$0"; flock 9; echo; {script}', db]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        process.stdout.readline()
        yield process


@pytest.mark.long
@pytest.mark.skipif(not shutil.which("flock"), reason="flock is not installed")
@pytest.mark.parametrize(("killed_after_s", "code"), [(95, 0), (1000, 1)])
def test_stop_waits_until_a_hanging_etcd_is_killed(killed_after_s: int, code: int, tmp_path: Path) -> None:
    """`sleep` only counts fifths of a second here, and kills the process when they are over."""
    manifest = tmp_path / "already-moved.yaml"
    host = MemberHost(name="m1", data_dir=str(tmp_path / "data"), manifest=str(manifest), is_certain=True)

    with holding(tmp_path / "data", "read -r _") as etcd:
        kill = f'[ "$slept" -lt {5 * killed_after_s} ] || {{ kill {etcd.pid}; command sleep 0.2; }}'
        sleep = f"slept=0; sleep() {{ slept=$((slept + 1)); {kill}; }}\n"
        (tmp_path / "m1.sh").write_text(sleep + script(host, "now"))
        done = subprocess.run(["sh", tmp_path / "m1.sh", "stop"], capture_output=True, text=True)

    assert done.returncode == code, done.stderr
    assert ("kubelet" in done.stderr) == bool(code)


@pytest.mark.skipif(not shutil.which("flock"), reason="flock is not installed")
def test_stop_waits_for_the_exit_of_an_etcd_that_has_closed_its_db(tmp_path: Path) -> None:
    with holding(tmp_path / "data", "trap 'exec 9>&-' TERM; read -r _ || sleep 1") as etcd:
        host = MemberHost(
            name="m1", data_dir=str(tmp_path / "data"), stop=f"kill {etcd.pid}", start="true", is_certain=True
        )
        write_script(host, str(tmp_path), "now")

        subprocess.run(["sh", tmp_path / "m1.sh", "stop"], check=True)

        assert not Path(f"/proc/{etcd.pid}/cmdline").read_bytes()
