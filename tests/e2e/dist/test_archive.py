"""The archive runs on a bare system with the oldest supported glibc, from any directory, in any environment."""

from __future__ import annotations

import json
import os
import resource
import shutil
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager
from pathlib import Path

import pytest

from tests.e2e.dist import containers, files
from tests.e2e.dist.conftest import MEASURED
from tests.kit.balsadm import backup_places
from tests.kit.certs.authority import Authority
from tests.kit.hosts.recover_hosts import Hosts
from tests.kit.processes.servers import HeldPort, Program, clean_environment, start

COMMANDS = ("etcd", "etcdctl", "etcdutl", "balsadm")
RUNS = 50

# A root file system that this process enters, so that its CPU time counts here.
ENTER = 'mount -t proc proc "$0/proc" && exec chroot "$0" "$@"'

# Runs in etcdctl's place, after fast_start.pyc has installed its substitutes: imports all modules in random order.
EVERY_MODULE = """
import marshal, pkgutil, random, sys
from types import ModuleType

LEFT_OUT = ("balsad.balsadm", "balsad.testing", "balsad.server.api.tracing")

def main():
    global typing
    del sys.modules["balsad.ctl.etcdctl"]  # the stand-in that provided this function
    import balsad, dataclasses, importlib, re, socket, typing
    names = ["asyncio", "dns.query", "http.client", "jwt", "logging", "ssl", "subprocess", "yaml"]
    names += [one.name for one in pkgutil.walk_packages(balsad.__path__, "balsad.")]
    random.Random(1).shuffle(names)
    for name in names:
        if not name.startswith(LEFT_OUT) and not name.endswith("__main__"):
            importlib.import_module(name)

    @dataclasses.dataclass
    class Pair:
        one: int
        both: typing.ClassVar[int] = 2
        written: "typing.ClassVar[int]" = 3
        other: typing.Any | None = None

    assert [field.name for field in dataclasses.fields(Pair)] == ["one", "other"]
    assert typing.get_type_hints(Pair)["one"] is int
    assert re.sub("(A+)", r"<\\1>", "caat", flags=re.IGNORECASE) == "c<aa>t"
    with socket.socket() as one:
        assert one.family == socket.AF_INET
    print(len(names))

"""

# Runs in the place of the server or balsadm: prints the standard modules that are not the real ones.
SUBSTITUTED_MODULES = """
import marshal, sys
from importlib.machinery import SourceFileLoader
from types import ModuleType

def main():
    import dataclasses, enum, inspect, re, selectors, socket, typing
    modules = dataclasses, enum, inspect, re, selectors, socket, typing, dataclasses.inspect
    print([module.__name__ for module in modules if type(module.__loader__) is not SourceFileLoader])
"""

REPLACE_MAIN = """
sys.modules["{module}"] = ModuleType("{module}")
sys.modules["{module}"].main = main
sys.argv[1:] = ["{command}", "{command}"]
exec(marshal.loads(open(sys.prefix + "/start.pyc", "rb").read()[16:]))
"""


@pytest.fixture(scope="module")
def unpacked(tmp_path_factory: pytest.TempPathFactory) -> Path:
    archive = files.find("balsad-*-linux-amd64.tar.gz")
    directory = tmp_path_factory.mktemp("a directory with blanks")
    subprocess.run(["tar", "-xf", archive, "-C", directory], check=True)
    return directory / archive.name.removesuffix(".tar.gz")


@pytest.fixture
def old_system(tmp_path: Path, unpacked: Path) -> Iterator[Path]:
    """A container's root with glibc 2.17 and the archive in /opt."""
    if containers.why_not():
        pytest.skip(containers.why_not())
    root = containers.old_system(tmp_path / "root")
    (root / "opt").mkdir()
    subprocess.run(["cp", "-a", unpacked, root / "opt" / "balsad"], check=True)
    return root


def run(*command: str | Path, **variables: str) -> str:
    done = subprocess.run(
        [str(word) for word in command],
        capture_output=True, text=True, timeout=120, check=False, env={**clean_environment(), **variables},
    )  # fmt: skip
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def test_archives_match_their_checksums_and_size_limits() -> None:
    packed = [files.find("balsad-*-linux-amd64.tar.gz"), files.find("balsad-*-linux-amd64.tar.zst")]
    subprocess.run(["sha256sum", "--check", "--quiet", "SHA256SUMS"], cwd=files.directory(), check=True)
    assert max(path.stat().st_size for path in packed) < 60e6


def test_commands_start_through_symlinks_regardless_of_python_settings(unpacked: Path, tmp_path: Path) -> None:
    (tmp_path / "json.py").write_text("raise SystemExit('a stranger')")
    for name in COMMANDS:
        link = tmp_path / "links" / name
        link.parent.mkdir(exist_ok=True)
        link.symlink_to(os.path.relpath(unpacked / name, link.parent))
        arguments = ["--version"] if name == "etcd" else ["version"]
        plain = run(unpacked / name, *arguments)
        misled = run(link, *arguments, PYTHONHOME="/nowhere", PYTHONPATH=str(tmp_path), PYTHONSTARTUP="/nowhere")
        assert plain == misled != ""


def test_a_copied_command_says_what_to_do(unpacked: Path, tmp_path: Path) -> None:
    copy = tmp_path / "etcdctl"
    copy.write_bytes((unpacked / "etcdctl").read_bytes())
    copy.chmod(0o755)
    done = subprocess.run([copy, "version"], capture_output=True, text=True, check=False)
    assert done.returncode == 127
    assert "link to this command" in done.stderr


def test_first_put_on_a_system_with_nothing_but_an_old_glibc(old_system: Path, tmp_path: Path) -> None:
    program = Program("archive", containers.command(old_system, "/opt/balsad/etcd", mounts=(tmp_path,)))
    with start(program, tmp_path / "data") as member:
        put = containers.command(old_system, "/opt/balsad/etcdctl", f"--endpoints={member.client_url}", "put", "a", "b")
        assert containers.output(*put) == "OK\n"


def test_tls_with_client_certificates_on_the_old_system(old_system: Path, tmp_path: Path) -> None:
    authority = Authority()
    (tmp_path / "ca.pem").write_bytes(authority.pem)
    for name in ("server", "user"):
        certificate, key = authority.issue_pem(name)
        (tmp_path / f"{name}.pem").write_bytes(certificate)
        (tmp_path / f"{name}-key.pem").write_bytes(key)
    program = Program("archive", containers.command(old_system, "/opt/balsad/etcd", mounts=(tmp_path,)))
    port = HeldPort()
    flags = [f"--{name}-client-urls=https://127.0.0.1:{port.number}" for name in ("listen", "advertise")]
    flags += [f"--cert-file={tmp_path}/server.pem", f"--key-file={tmp_path}/server-key.pem"]
    flags += [f"--trusted-ca-file={tmp_path}/ca.pem", "--client-cert-auth"]
    trust = [f"--endpoints=https://127.0.0.1:{port.number}", f"--cacert={tmp_path}/ca.pem"]
    trust += [f"--cert={tmp_path}/user.pem", f"--key={tmp_path}/user-key.pem", "--command-timeout=60s"]
    with start(program, tmp_path / "data", *flags, healthy=False):
        put = containers.command(old_system, "/opt/balsad/etcdctl", *trust, "put", "a", "b", mounts=(tmp_path,))
        assert containers.output(*put) == "OK\n"


@pytest.mark.parametrize("place", [backup_places.s3, backup_places.sftp], ids=["s3", "sftp"])
def test_verified_backup_on_the_old_system(
    place: Callable[[Path], AbstractContextManager[backup_places.Place]], old_system: Path, tmp_path: Path
) -> None:
    server = Program("archive", containers.command(old_system, "/opt/balsad/etcd", mounts=(tmp_path,)))
    (tmp_path / "place").mkdir()
    with place(tmp_path / "place") as (url, settings), start(server, tmp_path / "data") as member:
        lines = ["[clusters.prod]", f"endpoints = [{json.dumps(member.client_url)}]", "[clusters.prod.backup]"]
        lines += [f"{name} = {json.dumps(value)}" for name, value in {"target": url, **settings}.items()]
        (tmp_path / "clusters.toml").write_text("\n".join(lines) + "\n")
        options = (f"--env=BALSAD_CONFIG={tmp_path}/clusters.toml", f"--env=BALSAD_STATE_DIR={tmp_path}/state")
        balsadm = containers.command(old_system, "/opt/balsad/balsadm", mounts=(tmp_path,), options=options)
        assert "verified" in containers.output(*balsadm, "backup", "run")
        assert json.loads(containers.output(*balsadm, "-w", "json", "backup", "list"))["result"]["backups"]


def test_a_dead_member_is_recovered(unpacked: Path, tmp_path: Path) -> None:
    cluster = Hosts(tmp_path, [Program("archive", (str(unpacked / "etcd"),))] * 3, ())
    variables = {"BALSAD_CONFIG": str(cluster.config), "BALSAD_STATE_DIR": str(cluster.state)}
    try:
        for host in cluster.hosts:
            host.start()
        cluster.wait()
        cluster[1].kill()
        shutil.rmtree(cluster[1].data_dir)
        run(unpacked / "balsadm", "recover", "member", cluster[1].name, "--yes", **variables)
        cluster.wait()
        assert len(cluster.hashes()) == 1
    finally:
        for host in cluster.hosts:
            host.kill()


def test_every_module_loads_beside_the_prepared_ones(unpacked: Path) -> None:
    python = unpacked / "lib" / "balsad" / "bin" / "python3"
    program = EVERY_MODULE + REPLACE_MAIN.format(module="balsad.ctl.etcdctl", command="etcdctl")
    assert int(run(python, "-I", "-S", "-B", "-c", program)) > 300


@pytest.mark.parametrize(("command", "module"), [("etcd", "balsad.__main__"), ("balsadm", "balsad.balsadm.cli")])
def test_the_server_and_balsadm_use_the_real_standard_library(unpacked: Path, command: str, module: str) -> None:
    python = unpacked / "lib" / "balsad" / "bin" / "python3"
    program = SUBSTITUTED_MODULES + REPLACE_MAIN.format(module=module, command=command)
    assert run(python, "-I", "-S", "-B", "-c", program).strip() == "[]"


def cpu_s() -> float:
    """CPU time of all processes that this one has started and seen end."""
    used = resource.getrusage(resource.RUSAGE_CHILDREN)
    return used.ru_utime + used.ru_stime


def test_time_from_the_archive_to_the_first_put(tmp_path: Path, record_property: Callable[[str, object], None]) -> None:
    """On a system with glibc 2.17 and nothing else."""
    if os.geteuid() != 0:
        pytest.skip("only root can enter another root file system")
    archive = files.find("balsad-*-linux-amd64.tar.gz")
    root = containers.old_system(tmp_path / "root")
    enter = ("unshare", "--mount", "sh", "-c", ENTER, str(root))
    if subprocess.run(["unshare", "--mount", "true"], capture_output=True, check=False).returncode != 0:
        pytest.skip("no file system can be mounted here")
    began, used = time.monotonic(), cpu_s()

    subprocess.run(["tar", "-xzf", archive, "-C", root], check=True)
    directory = archive.name.removesuffix(".tar.gz")
    program = Program("archive", (*enter, f"/{directory}/etcd"))
    with start(program, tmp_path / "member", "--data-dir=/tmp/member", healthy=False) as member:
        flags = (f"--endpoints={member.client_url}", "--command-timeout=60s")
        assert containers.output(*enter, f"/{directory}/etcdctl", *flags, "put", "a", "b") == "OK\n"
        took = time.monotonic() - began
    record_property(MEASURED, f"archive to first put: {took:.1f} s, {cpu_s() - used:.1f} s of CPU")


def test_cpu_time_of_the_commands(
    unpacked: Path, tmp_path: Path, record_property: Callable[[str, object], None]
) -> None:
    """The least of many runs, as other work on the machine only adds to it."""
    with start(Program("archive", (str(unpacked / "etcd"),)), tmp_path / "data") as member:
        asked = f"--endpoints={member.client_url}"
        for command in (("etcdctl", "version"), ("etcdctl", "get", "a", asked), ("balsadm", "status", asked)):
            times = []
            for _ in range(RUNS):
                before = cpu_s()
                run(unpacked / command[0], *command[1:])
                times.append(cpu_s() - before)
            record_property(MEASURED, f"{' '.join(command[:2])}: {min(times) * 1000:.0f} ms of CPU")


def test_pidof_finds_the_server(unpacked: Path, tmp_path: Path) -> None:
    if shutil.which("pidof") is None:
        pytest.skip("there is no pidof here")
    with start(Program("archive", (str(unpacked / "etcd"),)), tmp_path / "data") as member:
        assert str(member.process.pid) in run("pidof", "etcd").split()
