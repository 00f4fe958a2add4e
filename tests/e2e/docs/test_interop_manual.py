"""The commands and examples of the manual work as they are written."""

import json
import os
import re
import shlex
import shutil
import subprocess
import sys
from base64 import b64decode
from contextlib import ExitStack
from pathlib import Path

import pytest

from balsad.base.ports import HeldPort
from balsad.testing import Member
from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.balsadm.demo import BIN, running_demo
from tests.kit.hosts.recover_hosts import operated
from tests.kit.manual import DOCS, ROOT, commands, shell_blocks
from tests.kit.samples import KUBERNETES_OBJECTS

OBJECTS = KUBERNETES_OBJECTS
KUBERNETES = {item["kind"]: b64decode(item["value"]) for item in json.loads(OBJECTS.read_text())}
NEED_HOSTS = re.compile(r"balsadm (protect|recover|restore latest$|backup follow|backup schedule (?!.*--print))")
"""Commands that stop members, install services or run forever."""


def run_with_servers(script, directory):
    return subprocess.run(
        ["bash", "-ec", f"trap 'kill -9 $(jobs -p); wait' EXIT\n{script}"],
        cwd=directory,
        env={**os.environ, "PATH": f"{BIN}:{os.environ['PATH']}"},
        capture_output=True,
        text=True,
        timeout=300,
    )


def run_on_free_ports(script, documented_ports, directory):
    with ExitStack() as stack:
        ports = {str(documented): HeldPort() for documented in documented_ports}
        for port in ports.values():
            stack.callback(port.release)
        script = re.sub(rf":({'|'.join(ports)})\b", lambda match: f":{ports[match[1]].number}", script)
        return run_with_servers(script, directory)


def test_translations_show_the_same_commands():
    for chinese in DOCS.rglob("*.zh.md"):
        assert commands(chinese) == commands(str(chinese).replace(".zh.md", ".md")), chinese.name


@pytest.mark.long
@pytest.mark.slow
def test_the_site_builds_without_broken_links(tmp_path):
    command = [BIN / "mkdocs", "build", "--strict", "--site-dir", tmp_path]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    api = (tmp_path / "reference/python-api/index.html").read_text()
    for name in ("client.Client.put", "client.watch.Watcher.cancel", "testing.Member", "embed.open_member"):
        assert f'id="balsad.{name}"' in api


@pytest.mark.long
def test_the_tutorial_works(tmp_path):
    with running_demo(tmp_path) as demo:
        status, backup, delete, roll_back, *repair = shell_blocks("tutorial.md")
        output = demo.run(status + backup)
        revision = json.loads(demo.run("etcdctl get /app/orders -w json"))["header"]["revision"]
        done = demo.shell(delete + roll_back)
        if done.returncode == 3 and "--at REVISION" in done.stderr:
            # On a busy machine the guard falls behind, and a time is refused as the tutorial says.
            done = demo.shell(f"before={revision}\n{roll_back}")
        assert done.returncode == 0, done.stdout + done.stderr
        output += done.stdout + demo.run("".join(repair))
        shown = "".join(re.findall(r"```text\n(.*?)```", (DOCS / "tutorial.md").read_text(), re.DOTALL))
        for line in shown.splitlines():
            assert re.search(f"^{re.escape(line).replace(re.escape('...'), '.*')}$", output, re.MULTILINE), output
        assert len(demo.run("etcdctl get --prefix --keys-only /app/config/").split()) == 4


@pytest.mark.long
def test_three_members_start_on_one_machine(tmp_path):
    (script,) = shell_blocks("guides/run-cluster.md")
    with ExitStack() as stack:
        for name in (f"{number}{port}" for number in "123" for port in ("2379", "2380")):
            port = HeldPort()
            stack.callback(port.release)
            script = f"port_{name}={port.number}\n" + script.replace(f":{name}", f":$port_{name}")
        script = re.sub(r":\$\{n\}(\d+)", r":$((port_${n}\1))", script)
        done = run_with_servers(script, tmp_path)
    assert done.stdout.endswith("OK\ngreeting\nhello\n"), done.stderr


@pytest.mark.long
@pytest.mark.skipif(not shutil.which("openssl"), reason="openssl is not installed")
def test_tls_and_authentication_are_enabled_as_described(tmp_path):
    assert shell_blocks("guides/secure-server.md") == shell_blocks("guides/secure-server.zh.md")
    script = "".join(shell_blocks("guides/secure-server.md"))
    done = run_on_free_ports(script, (2379, 2380), tmp_path)
    assert done.stdout.endswith("Authentication Enabled\nOK\ndenied\n"), done.stderr
    assert "etcdserver: permission denied" in done.stderr


@pytest.mark.long
@pytest.mark.skipif(not shutil.which("openssl"), reason="openssl is not installed")
def test_the_changelogs_script_finds_a_refused_certificate(tmp_path):
    certificates = shell_blocks("guides/secure-server.md")[0]
    weaken = "openssl req -new -key app-key.pem -subj /CN=app |"
    weaken += " openssl x509 -req -sha224 -CA ca.pem -CAkey ca-key.pem -extfile app.ext -out app.pem\n"
    script = certificates + weaken + shell_blocks(ROOT / "CHANGELOG.md")[-1]
    done = run_on_free_ports(script, (32379, 32380), tmp_path)
    assert re.findall(r"refused: (\w+)", done.stdout) == ["app"], done.stderr
    assert "rejected connection" in (tmp_path / "trial.log").read_text()


@pytest.mark.slow
def test_the_commands_of_the_guides_work(tmp_path, monkeypatch):
    monkeypatch.setenv("BALSAD_CONFIG", str(tmp_path / "clusters.toml"))
    monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path / "state"))
    pages = (
        "backup",
        "../reference/health",
        "error-messages",
        "deleted-keys",
        "kubernetes-objects",
        "restore",
        "existing-snapshots",
    )
    lines = [line for page in pages for line in commands(f"guides/{page}.md") if not NEED_HOSTS.match(line)]
    with Member() as etcd:
        etcd.put("/app/config", "1")
        etcd.put("/registry/configmaps/a", "1")
        etcd.put("/registry/namespaces/test", KUBERNETES["Namespace"])
        etcd.put("/registry/pods/test/web-0", KUBERNETES["Pod"])
        assert balsadm("cluster", "add", "prod", "--endpoints", etcd.url).code == 0
        (tmp_path / "mnt" / "snapshots").mkdir(parents=True)
        for day in (17, 18):
            snapshot = tmp_path / "mnt" / "snapshots" / f"etcd-2026-12-{day}.db"
            subprocess.run([BIN / "etcdctl", "--endpoints", etcd.url, "snapshot", "save", snapshot], check=True)
        for line in dict.fromkeys(lines):
            # This test's own directories, revisions and times.
            own = re.sub(r" /(mnt|tmp)", rf" {tmp_path}/\1", line).replace("48211907", "2")
            own = re.sub(r"--(from|to) 2h", r"--\1 1ms", own)
            own = own.replace("--at 2h", "--at 5")
            for copy in sorted(tmp_path.glob("state/deleted/*")):
                own = own.replace("20261218-153100", copy.name)
            result = balsadm(*shlex.split(own)[1:], *(["--yes"] if re.match("balsadm (rollback|restore)", own) else []))
            assert result.code == 0, f"{line}: {result.code}\n{result.out}{result.error}"
        assert etcd.get("/registry/pods/test/web-0") == KUBERNETES["Pod"]
    assert (tmp_path / "mnt" / "hosts" / "default.sh").exists()


@pytest.mark.long
def test_the_repairs_of_the_guides_work(tmp_path, monkeypatch):
    """Each after its disaster. The guides' etcd03 is m3 here."""
    pages = ("reference/repairs.md", "guides/database-space.md")
    lines = [line.replace("etcd0", "m") for page in pages for line in commands(page) if "recover data" not in line]
    assert len(lines) >= 7
    with operated(tmp_path, "balsad", monkeypatch) as cluster:
        cluster.put("key", "value")
        lost = {"recover member": cluster.hosts[2:], "recover quorum": cluster.hosts[1:]}
        for line in lines:
            for host in lost.get(" ".join(line.split()[1:3]), []):
                host.kill()
                shutil.rmtree(host.data_dir / "member", ignore_errors=True)
            result = balsadm(*shlex.split(line)[1:], "--yes")
            assert result.code == 0, f"{line}: {result.code}\n{result.out}{result.error}{cluster.logs()}"
        cluster.wait()


@pytest.mark.long
def test_the_examples_of_testing_work(tmp_path: Path) -> None:
    blocks = re.findall(r"```python\n(.*?)```", (DOCS / "guides/python-tests.md").read_text(), re.DOTALL)
    with_tests = [block for block in blocks if "def test_" in block]
    (tmp_path / "test_example.py").write_text("\n\n".join(with_tests))
    done = subprocess.run(
        [sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", "test_example.py"],
        cwd=tmp_path,
        capture_output=True,
        text=True,
    )
    assert f"{''.join(with_tests).count('def test_')} passed" in done.stdout, done.stdout
    others = [block for block in blocks if block not in with_tests]
    assert others
    for block in others:
        done = subprocess.run([sys.executable, "-c", block], cwd=tmp_path, capture_output=True, text=True)
        assert (done.returncode, done.stdout) == (0, "b'1'\n"), done.stderr
