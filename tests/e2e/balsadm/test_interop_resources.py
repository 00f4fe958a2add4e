"""What uses the CPU, the memory and the disk, in situations from public reports, on real members."""

import gc
import os
import re
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.clients.gateway_load import encoded, posting, reopening_watches
from tests.kit.clients.v3 import connect
from tests.kit.clusters.clusters import cluster
from tests.kit.judges import judge
from tests.kit.processes import sandbox
from tests.kit.processes.cgroups import cpu_quota, memory_group
from tests.kit.processes.servers import (
    Program,
    clean_environment,
    fetch,
    finish,
    newest,
    program,
    programs,
    real,
    start,
)
from tests.kit.waiting import TIMEOUT_S, assert_eventually_equal, wait_until

pytestmark = [pytest.mark.slow, pytest.mark.long]
CULPRIT, BYSTANDER = "127.0.0.9", "127.0.0.5"


@pytest.fixture(autouse=True)
def environment(tmp_path, monkeypatch):
    monkeypatch.setenv("BALSAD_CONFIG", str(tmp_path / "clusters.toml"))
    monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path / "state"))
    monkeypatch.setenv("BALSAD_LANG", "en")


def run(member, *arguments):
    return balsadm(*arguments, f"--endpoints={member.client_url}", "-w", "json").json


def await_finding(member, command, id, is_complete=lambda facts: True):
    """Returns its facts, with each detail by its ID, and the command's result."""
    outputs = []

    def check():
        outputs.append(run(member, *command))
        for finding in outputs[-1]["findings"]:
            facts = finding["facts"] | {detail["id"]: detail for detail in finding["facts"].get("details", ())}
            if finding["id"] == id and is_complete(facts):
                return facts, outputs[-1]["result"]
        return None

    return wait_until(check, lambda: f"{id} in {outputs[-1]}")


def names_culprit(facts):
    return facts.get("address", {}).get("address") == CULPRIT


def test_reopened_watches_on_many_connections_are_named_without_a_limit(tmp_path):
    with start(real(), tmp_path / "data") as member, reopening_watches(CULPRIT, member, 1500, 200):
        facts, result = await_finding(member, ["top"], "many-connections", names_culprit)

    check_reopened_watches(facts, result, 1500)


def test_reopened_watches_are_named_when_balsad_nears_its_limit(tmp_path):
    """balsad needs little memory for them, so another process fills most of its cgroup."""
    filler = Program("filler", (sys.executable, "-c", "held = b'x' * (500 << 20); print(flush=True); input()"))
    with (
        memory_group(2 << 30) as group,
        start(group.confine(program("balsad")), tmp_path / "data") as member,
        subprocess.Popen(
            group.confine(filler).command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL
        ) as process,
        reopening_watches(CULPRIT, member, 1100, 50),
    ):
        assert process.stdout.readline()
        group.set_limit(round(group.anonymous_mib / 0.88) << 20)
        facts, result = await_finding(
            member, ["top"], "memory-short", lambda facts: names_culprit(facts) and facts["address"]["packets"]
        )

    check_reopened_watches(facts, result, 1100)


def check_reopened_watches(facts, result, count):
    assert facts["advice"]["id"] == "connections"
    assert facts["holdings"]["watches"] == pytest.approx(count, rel=0.2)
    assert result["members"][0]["new_watches_per_s"] > 0
    rows = {row["address"]: row for row in result["addresses"]}
    assert rows[CULPRIT]["connections"] == pytest.approx(count, rel=0.2)
    assert rows[CULPRIT]["new_connections_per_s"] > 0


@pytest.mark.parametrize("server", programs())
def test_a_login_before_each_request_is_named_with_its_client(server, tmp_path):
    with start(program(server), tmp_path / "data", "--bcrypt-cost=8") as member:
        member.etcdctl("user", "add", "root:secret")
        member.etcdctl("auth", "enable")
        with (
            posting(CULPRIT, member, "auth/authenticate", reconnects=True, name="root", password="secret"),
            posting(BYSTANDER, member, "kv/range", 2, key=encoded("a")),
            cpu_quota(member.process.pid, 0.1),
        ):
            doctor = ["doctor", "cpu-short", "--user=root:secret"]
            facts, _ = await_finding(
                member, doctor, "cpu-short", lambda f: names_culprit(f) and f["calls"]["logins"] > 1
            )

    assert (facts["limit"], facts["advice"]["id"]) == (0.1, "logins")


@pytest.mark.parametrize("server", programs())
def test_a_member_that_was_killed_for_memory_is_reported_after_its_restart(server, tmp_path):
    with memory_group(200 << 20) as group:
        confined = group.confine(program(server))
        with start(confined, tmp_path / "data") as first:
            healthy = run(first, "doctor", "memory-short")
            assert (healthy["findings"], healthy["result"]["not_checked"]) == ([], [])
            Path(f"/proc/{first.process.pid}/oom_score_adj").write_text("1000")
            finish(*group.confine(Program("hog", (sys.executable, "-c", "b'x' * (400 << 20)"))).command)
            first.process.wait(TIMEOUT_S)
        with start(confined, tmp_path / "data", like=first) as member:
            facts, _ = await_finding(member, ["doctor", "--skip-hosts"], "memory-short")

    assert (facts["state"], facts["limit"]) == ("killed", "210 MB")


def test_an_idle_member_has_no_client_although_it_is_probed(tmp_path):
    def load():
        gc.collect()  # closes the sockets of earlier commands in this process
        result = run(member, "top")["result"]
        return result["addresses"], result["methods"], result["members"][0].get("connections")

    with start(real(), tmp_path / "data") as member:
        assert_eventually_equal(load, ([], [], 0))


def test_clients_are_listed_although_the_first_reading_of_the_host_fills_the_window(tmp_path):
    with start(real(), tmp_path / "data") as member, posting(CULPRIT, member, "kv/range", 2, key=encoded("a")):
        result = run(member, "top", "--window=1s")["result"]

    assert CULPRIT in [row["address"] for row in result["addresses"]]


@pytest.mark.skipif(not shutil.which("tmux"), reason="tmux is not installed")
def test_the_first_screen_has_the_resource_and_the_client_of_causes_without_a_rule(tmp_path):
    variables = clean_environment() | {name: value for name, value in os.environ.items() if name.startswith("BALSAD_")}
    comparisons = [{"key": encoded(f"k{number}"), "version": 0} for number in range(100)]
    causes = {
        "127.0.0.11": ("lease/grant", {"TTL": 600}),
        "127.0.0.12": ("kv/txn", {"compare": comparisons}),
        "127.0.0.13": ("maintenance/status", {"reconnects": True}),
    }

    def tmux(*arguments):
        command = ["tmux", "-S", "socket", "-f", os.devnull, *arguments]
        return subprocess.run(command, cwd=tmp_path, env=variables, capture_output=True, text=True, check=True).stdout

    def screen():
        return " ".join(tmux("capture-pane", "-p").split())

    with (
        start(real(), tmp_path / "data") as member,
        posting(BYSTANDER, member, "kv/range", 1, key=encoded("a")),
        cpu_quota(member.process.pid, 0.05),
    ):
        top = [str(Path(sys.executable).with_name("balsadm")), "top", "--window=4s", f"--endpoints={member.client_url}"]
        tmux("new-session", "-d", "-x", "80", "-y", "24", shlex.join(top))
        try:
            for address, (path, fields) in causes.items():
                with posting(address, member, path, **fields):
                    pattern = f"default is short of CPU.* Busiest client: {re.escape(address)} "
                    wait_until(lambda: re.search(pattern, screen()), screen, interval_s=0.5)
                    print(tmux("capture-pane", "-p"))
        finally:
            tmux("kill-server")


@pytest.mark.parametrize("scenario", ["full_volume", "k3s"])
def test_in_a_sandbox(scenario, tmp_path):
    judge("3.6")
    sandbox.run(scenario, tmp_path, 600, "tests.e2e.balsadm.scenario_resources")


def test_v2_keys_are_shown_with_the_api_on_and_off_and_its_404_is_explained(tmp_path):
    form = {"Content-Type": "application/x-www-form-urlencoded"}
    expected = {"keys": 1, "size": len("/service/pg/leaderpg1"), "prefixes": ["/service"]}
    with start(newest("3.5"), tmp_path / "data", "--enable-v2") as first:
        assert "v2" not in run(first, "du")["result"]
        assert first.http("PUT", "/v2/keys/service/pg/leader", b"value=pg1", form)[0] == 201
        assert run(first, "du")["result"]["v2"] == expected
    with start(newest("3.5"), tmp_path / "data", like=first) as member:
        assert run(member, "du")["result"]["v2"] == expected
        assert "--set enable-v2=true" in balsadm("du", f"--endpoints={member.client_url}").out
        error = Exception(f"Bad response : {fetch(f'{member.client_url}/v2/machines')[1].decode()}")

    logged = f"ERROR: Failed to get list of machines from {member.client_url}/v2: Etcd{error!r}"
    assert [message["id"] for message in run(member, "explain", logged)["result"]["messages"]] == ["v2-api-off"]


def test_du_shows_each_size_after_one_member_was_defragmented(tmp_path):
    with cluster(tmp_path, dict.fromkeys(("m1", "m2", "m3"), real())) as running:
        first = running.members["m1"]
        with connect(first.address) as client:
            for _ in range(20):
                revision = client.put(b"a", bytes(200_000)).header.revision
            client.compact(revision)
            client.defragment()

        def sizes():
            result = run(first, "du")["result"]
            sizes = {member["name"]: member["size"] for member in result["members"]}
            assert result["file"]["size"] == max(sizes.values())
            return sizes

        wait_until(lambda: (found := sizes()).get("m1", 1e9) < 1e6 and found.get("m2", 0) > 4e6)
        assert re.search(r"(?m)^  m1 +\d+ kB", balsadm("du", f"--endpoints={first.client_url}").out)


@pytest.mark.parametrize("others", [1, 2])
def test_members_with_one_name_are_explained(others, tmp_path):
    urls = [f"http://127.0.0.{number}:1" for number in range(1, others + 2)]
    initial = ",".join(f"default={url}" for url in urls)
    flags = (f"--initial-cluster={initial}", f"--initial-advertise-peer-urls={urls[0]}")
    with start(real(), tmp_path / "data", *flags, healthy=False) as member:
        member.process.wait(TIMEOUT_S)

    messages = balsadm("explain", member.log_path, "-w", "json").json["result"]["messages"]
    assert messages[0]["id"] == "duplicate-name", member.logs()


def test_a_message_that_is_too_large_is_explained(tmp_path):
    with start(real(), tmp_path / "data", "--max-request-bytes=1000") as member:
        body = f'{{"key": "YQ==", "value": "{encoded(900_000 * "x")}"}}'.encode()
        error = member.http("POST", "/v3/kv/put", body)[1]["message"]

    assert balsadm("explain", error, "-w", "json").json["result"]["messages"][0]["id"] == "message-too-large"
