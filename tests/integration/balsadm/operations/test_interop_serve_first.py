"""A rebuild starts the survivor alone, and the other members join while it serves. Here it does so at any size."""

import hashlib
import itertools
import os
import shutil
import signal
from contextlib import ExitStack, closing

import pytest

from balsad.balsadm.base.journal import unfinished
from balsad.balsadm.base.state_dir import state_dir
from balsad.balsadm.base.timing import TIMING
from balsad.balsadm.hosts.data_transfer import HostWork
from balsad.balsadm.hosts.detection import configured_host
from balsad.balsadm.operations.rebuild.steps import joining as later_members
from balsad.balsadm.operations.rebuild.steps.operation import NewCluster
from balsad.balsadm.survey.member_files.positions import read_positions
from balsad.balsadm.survey.table.situation import RECOVER
from balsad.client import Client as AsyncClient
from balsad.client.login import LoginHistory
from balsad.client.loops import SmallLoop
from balsad.client.sync import Client
from balsad.errors import NoLeaderError, RequestError
from balsad.server.env.real import UnsyncedDisk
from balsad.server.storage import schema
from balsad.server.storage.backend import Backend
from tests.integration.balsadm.operations.test_interop_recover_quorum import wait_until_members_are_stored
from tests.integration.balsadm.operations.test_recover_v2_keys import v2
from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.clients.recover_load import Load, keys_of
from tests.kit.hosts.recover_hosts import operated
from tests.kit.hosts.ssh_hosts import HOST, ssh_hosts
from tests.kit.processes.balsadm_runs import run_until_killed
from tests.kit.processes.servers import HeldPort
from tests.kit.processes.variants import soak
from tests.kit.programs.killed_repair import MOMENTS
from tests.kit.waiting import TIMEOUT_S, wait_until

pytestmark = [pytest.mark.slow, pytest.mark.long, pytest.mark.usefixtures("no_data_is_small")]
STEPS = ["stage-all", "stop-all", "fetch-source", "apply-log", "make-all", "place-all", "join-all", "compare-all"]


@pytest.fixture
def no_copy(monkeypatch):
    monkeypatch.setattr(HostWork, "fetch_data_dir", lambda *_: pytest.fail("a whole data dir is copied"))


def lose(*hosts):
    for host in hosts:
        host.kill()
    for host in hosts:
        shutil.rmtree(host.data_dir / "member")


def interrupted_rebuild():
    (journal,) = unfinished(state_dir(os.environ, "repairs"))
    return NewCluster(None, journal)


def run(*command, code=0):
    done = balsadm(*command, "-w", "json")
    assert done.code == code, done.out + done.error
    return done.json


@pytest.mark.parametrize("kind", ["3.5", *soak("mixed", "balsad", "3.4", "3.6", "3.7")])
def test_no_acknowledged_write_is_lost_before_or_during_a_rebuild(kind, tmp_path, monkeypatch, no_copy):
    """The followers hear late of what is committed. balsadm runs on another machine than the members."""
    (tmp_path / "ssh").mkdir()
    with ssh_hosts(tmp_path / "ssh", monkeypatch), operated(tmp_path, kind, monkeypatch, ssh=HOST) as cluster:
        wait_until_members_are_stored(cluster)
        leader, load = cluster.leader(), Load(cluster)
        load.wait()
        for host in cluster.hosts:
            host.kill()
        lose(leader)
        plan = balsadm("recover", "quorum", "--dry-run", "-v").out
        assert "starts alone, which gives" in plan and "their number with the source" in plan

        result = run("recover", "quorum", "--yes")["result"]

        load.wait_for(1_000_000_000)
        load.end()
        assert (result["done"], len(result["plan"]), result["members"]) == (STEPS, 4, ["m1", "m2", "m3"])
        assert load.acknowledged <= keys_of(cluster)
        assert not load.went_back
        assert len(cluster.hashes()) == 1
        assert run("recover")["findings"] == []


@pytest.mark.parametrize("moments", [["after"], *soak(list(MOMENTS))])
def test_no_resume_returns_to_the_old_data_once_the_survivor_has_served(moments, tmp_path, monkeypatch):
    with operated(tmp_path, "3.6", monkeypatch, size=2) as cluster:
        wait_until_members_are_stored(cluster)
        load = Load(cluster, writers=2, on=1, pause_s=0.02)
        wait_until(lambda: len(load.acknowledged) > 20)
        lose(cluster[1])

        command = ["quorum", "--yes"]
        for number, moment in itertools.product(range(1, len(STEPS) + 1), moments):
            done = run_until_killed(number, moment, "recover", *command)
            assert done.returncode == -signal.SIGKILL, f"{number}, {moment}: {done.stderr}{cluster.logs()}"
            command = ["resume"]
            if (STEPS[number - 1], moment) == ("place-all", "after"):  # the journal does not yet say that it serves
                count = len(load.acknowledged)
                wait_until(lambda count=count: len(load.acknowledged) > count + 5)
                cluster[0].kill()
        result = run("recover", "resume")["result"]

        load.end()
        assert 1_000_000_000 < result["revision"] < 2_000_000_000
        assert load.acknowledged <= keys_of(cluster)
        assert sorted(cluster.listed()) == ["m1", "m2"]


def test_further_failures_while_the_members_join_lose_no_write(tmp_path, monkeypatch, no_copy):
    """m2 cannot start, and m3 joins nevertheless. Then both voters die during the second attempt."""
    monkeypatch.setattr(TIMING, "quiet_s", 0.5)
    with operated(tmp_path, "3.6", monkeypatch) as cluster:
        cluster.put("load/before", "kept")
        wait_until_members_are_stored(cluster)
        cluster.note_id()
        lose(cluster[1], cluster[2])
        monkeypatch.setattr(TIMING, "wait_s", 20)
        flags, cluster[1].flags = cluster[1].flags, ["--no-such-flag"]
        cluster[1].write_script(cluster.initial)

        failed = run("recover", "quorum", "--yes", code=4)

        problem = failed["findings"][-1]
        assert (problem["id"], problem["facts"]) == ("members-not-joined", {"members": "m2", "serving": "m1, m3"})
        assert interrupted_rebuild().way_forward() == [RECOVER]
        cluster.put("load/between", "kept", cluster[2])
        monkeypatch.setattr(TIMING, "wait_s", 120)
        cluster[1].flags = flags
        cluster[1].write_script(cluster.initial)

        def kill_the_voters(*_):
            cluster[0].kill()
            cluster[2].kill()
            raise KeyboardInterrupt

        with monkeypatch.context() as patch:
            patch.setattr(later_members, "await_data", kill_the_voters)
            run("recover", "resume", code=4)
        result = run("recover", "resume")["result"]

        assert keys_of(cluster) == {b"load/before", b"load/between"}
        assert len(cluster.hashes()) == 1
        assert result["cluster_id"] in cluster.config.read_text()


def test_a_member_whose_peer_port_is_closed_is_named_with_that_cause(tmp_path, monkeypatch):
    monkeypatch.setattr(TIMING, "quiet_s", 0.3)
    monkeypatch.setattr(later_members, "CRASH_S", 0)
    with operated(tmp_path, "3.6", monkeypatch, size=2) as cluster, ExitStack() as ports:
        other_port = HeldPort()
        ports.callback(other_port.release)
        wait_until_members_are_stored(cluster)
        lose(cluster[1])
        cluster[0].stop()
        cluster[1].flags = [f"--listen-peer-urls=http://127.0.0.1:{other_port.number}"]
        cluster[1].write_script(cluster.initial)

        done = balsadm("recover", "quorum", "--yes")

        assert done.code == 4
        assert f"cannot connect to {cluster[1].peer_url}" in done.error
        cluster.put("key", "served", cluster[0])


def assert_only_the_first_login_waits(survivor):
    loop = SmallLoop()
    client = AsyncClient([survivor.client_url], user="root", password="secret", dial_timeout_s=2, loop=loop)
    client.channel.login_history = LoginHistory()

    def is_refused_at_once():
        with pytest.raises(RequestError) as caught:
            loop.run(client.connect())
        return isinstance(caught.value, NoLeaderError) and client.channel.login_history.has_timed_out

    wait_until(is_refused_at_once)
    loop.run(client.close())


def test_users_and_v2_keys_are_kept_and_an_old_token_is_rejected_at_once(tmp_path, monkeypatch):
    with operated(tmp_path, "3.5", monkeypatch, "--enable-v2", "--bcrypt-cost=4", size=2) as cluster:
        survivor = cluster[0]
        v2(survivor, "PUT", "/service", value="kept")
        with Client([survivor.client_url], timeout=TIMEOUT_S) as client:
            for number in range(50):  # the token's index is above that of a new log
                client.put("key", str(number))
            client.auth.user_add("root", "secret")
            client.auth.role_add("root")
            client.auth.user_grant_role("root", "root")
            client.auth.enable()
        with Client([survivor.client_url], user="root", password="secret", timeout=TIMEOUT_S) as application:
            application.get("key")
            wait_until(lambda: b"authEnabled\x01" in (survivor.data_dir / "member/snap/db").read_bytes())
            lose(cluster[1])
            assert_only_the_first_login_waits(survivor)

            assert run("recover", "quorum", "--yes", "--user=root:secret")["result"]["done"] == STEPS

            assert application.get("key") == b"49"
        lose(cluster[1])
        survivor.stop()

        without_root = run("recover", "quorum", "--yes")

        assert "join-all" not in without_root["result"]["done"]
        assert "root-lacking" in [finding["id"] for finding in without_root["findings"]]
        assert v2(cluster[1], "GET", "/service?quorum=true")["value"] == "kept"


def drop_a_revision(db):
    with closing(Backend.open(UnsyncedDisk(), str(db))) as backend:
        backend.delete(schema.KEY, backend.scan(schema.KEY, b"", None)[10][0])
        backend.commit()


def zero_pages(db):
    with db.open("r+b") as file:
        file.seek(8192)
        file.write(bytes(db.stat().st_size - 8192))


@pytest.mark.parametrize("damage", [drop_a_revision, *soak(zero_pages)])
def test_a_damaged_db_is_salvaged_and_stays_as_it_was(damage, tmp_path, monkeypatch):
    with operated(tmp_path, "3.6", monkeypatch, size=1) as cluster:
        for number in range(20):
            cluster.put(f"load/{number}", "kept")
        cluster[0].stop()
        db = cluster[0].data_dir / "member/snap/db"
        damage(db)
        digest = hashlib.sha256(db.read_bytes()).digest()

        run("recover", "reset", "--from=m1", f"--members=m1={cluster[0].peer_url}", "--yes")

        (old,) = cluster[0].data_dir.glob("member.*/snap/db")
        assert hashlib.sha256(old.read_bytes()).digest() == digest
        assert len(keys_of(cluster)) == 20


def test_only_the_end_of_a_long_log_is_read(tmp_path, monkeypatch, no_copy):
    with operated(tmp_path, "3.5", monkeypatch, "--unsafe-no-fsync", size=1) as cluster:
        with Client([cluster[0].client_url], timeout=TIMEOUT_S) as client:
            for _ in range(70):
                client.put("large", bytes(1 << 20))
            for number in range(1200):
                client.put(f"load/{number}", "kept")
        cluster[0].stop()
        host = configured_host("m1", [], {"data-dir": str(cluster[0].data_dir)})
        (whole,) = read_positions([host], str(tmp_path / "work"), whole_log=True)
        with min(cluster[0].data_dir.glob("member/wal/*.wal")).open("r+b") as first_segment:
            first_segment.write(b"\xff" * 8192)

        (recent,) = read_positions([host], str(tmp_path / "work"))
        run("recover", "quorum", "--yes")

        assert (recent.end, recent.commit, recent.revision) == (whole.end, whole.commit, whole.revision)
        assert (whole.begins, recent.begins) == (0, recent.db_index - 1000)
        assert recent.checksums.items() < whole.checksums.items()
        assert len(keys_of(cluster)) == 1200
