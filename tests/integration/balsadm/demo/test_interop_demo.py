"""`balsadm demo`: every scenario is repaired by the command that it prints."""

import json
from contextlib import suppress
from pathlib import Path

import pytest

from balsad.balsadm.demo.directory import DemoDirectory
from tests.kit import judges
from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.balsadm.demo import BIN, running_demo
from tests.kit.processes.variants import soak
from tests.kit.waiting import wait_until

SCENARIOS = {
    "balsad": ("deleted-keys", "full-database", "lost-majority"),  # the README's test repairs a lost member
    "3.7": ("deleted-keys", "lost-member", "full-database", "lost-majority"),
}
MAKE_DEMO = ("make", "-s", "demo", f"VENV={BIN.parent}", f"--old-file={BIN.parent}/.installed")
"""Uses the tests' own environment, instead of installing another."""


@pytest.mark.slow
@pytest.mark.long
@pytest.mark.parametrize("server", ["balsad", *soak("3.7")])
def test_each_scenario_is_repaired_and_ctrl_c_removes_everything(tmp_path, monkeypatch, server):
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))
    command = MAKE_DEMO if server == "balsad" else [BIN / "balsadm", "demo", "--etcd", judges.judge(server)]
    with running_demo(tmp_path, *command) as demo:
        settings = demo.run("etcdctl get --prefix /app/config/")
        assert "web-2" in demo.run("balsadm k8s ls pods -A")
        repair = json.loads(demo.run("balsadm demo break slow-cluster -w json"))["result"]["repair"]
        # etcd logs the prefix only if the machine is slow.
        expected = '"about": "/app/reports/"' if server == "balsad" else '"id": "heavy-reader"'
        wait_until(lambda: expected in demo.shell("balsadm top -w json").stdout, lambda: demo.shell("balsadm top"))
        assert demo.run(repair).strip() == "8"
        for scenario in SCENARIOS[server]:
            repair = json.loads(demo.run(f"balsadm demo break {scenario} -w json"))["result"]["repair"]
            if scenario == "deleted-keys":
                assert demo.run("etcdctl get --prefix /app/config/") == ""
                assert demo.shell("balsadm demo break deleted-keys").returncode == 3
            else:
                wait_until(lambda: demo.shell("balsadm status").returncode == 1, f"status reports {scenario}")
            demo.run(f"{repair} --yes")
            wait_until(lambda: demo.shell("balsadm status").returncode == 0, lambda: demo.shell("balsadm status"))
            assert demo.run("etcdctl get --prefix /app/config/") == settings
        assert demo.shell("balsadm demo").returncode == 3
        members = [Path("/proc", path.read_text().strip(), "cmdline") for path in demo.directory.glob("*.pid")]
        assert_losing_the_leader_returns_after_the_election(demo)

    assert len(members) == 3
    assert [path for path in members if path.exists() and path.read_bytes()] == []
    assert not demo.directory.exists()
    assert not demo.user_config.exists()


def assert_losing_the_leader_returns_after_the_election(demo):
    with DemoDirectory().client() as client:
        members = {member.name: member for member in client.cluster.members().members}
        lost = members.pop("m3")
        demo.run(f"etcdctl move-leader {lost.ID:x}")
        result = balsadm("demo", "break", "lost-member")
        leaders = set()
        for member in members.values():
            with client.only(member.clientURLs[0]) as survivor:
                leaders.add(survivor.maintenance.status().leader)

    assert result.code == 0, result.error
    assert leaders in [{member.ID} for member in members.values()]


def processes_of(demo):
    """The processes that the demo has pointed at its cluster file: the guard and the web UI."""
    variable = f"BALSAD_CONFIG={demo.directory}/clusters.toml".encode()
    pids = []
    for path in Path("/proc").glob("[0-9]*/environ"):
        with suppress(OSError):
            if variable in path.read_bytes():
                pids.append(int(path.parent.name))
    return pids


@pytest.mark.slow
@pytest.mark.long
def test_a_killed_demo_leaves_no_guard_and_the_next_one_starts(tmp_path):
    with running_demo(tmp_path) as demo:
        assert len(processes_of(demo)) >= 2
        demo.process.kill()
        demo.process.wait()
    try:
        wait_until(lambda: not processes_of(demo), "the guard and the web UI exit")
    finally:
        with running_demo(tmp_path) as demo:  # It also stops the members that the killed demo left.
            assert "/app/config/" in demo.run("etcdctl get --prefix /app/config/")
    assert not demo.directory.exists()


@pytest.mark.parametrize(
    ("arguments", "code", "problem"),
    [
        (["break", "lost-member"], 3, "demo-not-running"),
        (["break", "lost-members"], 2, "demo-scenario-near"),
        (["--etcd", "no-such-etcd"], 2, "demo-no-etcd"),
        (["--etcd", "ls"], 1, "demo-start"),
    ],
)
def test_the_demo_refuses_invalid_arguments_and_leaves_no_files(tmp_path, monkeypatch, arguments, code, problem):
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))
    result = balsadm("demo", *arguments, "-w", "json")
    assert (result.code, result.json["findings"][0]["id"]) == (code, problem)
    assert list(tmp_path.iterdir()) == []
