"""A rebuild is interrupted while one member serves alone, and a machine without its journal continues."""

import shutil
from contextlib import contextmanager
from unittest.mock import Mock

import pytest

from balsad.balsadm.base.timing import TIMING
from balsad.balsadm.operations.rebuild.steps import joining as later_members
from balsad.balsadm.operations.replacement import operation as replacement
from balsad.client.sync import Client
from tests.integration.balsadm.operations.test_interop_recover_quorum import wait_until_members_are_stored
from tests.integration.balsadm.operations.test_interop_serve_first import lose, run
from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.clients.recover_load import keys_of
from tests.kit.hosts.recover_hosts import operated
from tests.kit.processes.variants import soak
from tests.kit.waiting import TIMEOUT_S, wait_until

pytestmark = [pytest.mark.slow, pytest.mark.long, pytest.mark.usefixtures("no_data_is_small")]


@contextmanager
def another_machine(cluster, monkeypatch):
    """It has the cluster file, but no journal."""
    with monkeypatch.context() as patch:
        patch.setenv("BALSAD_STATE_DIR", str(cluster.directory / "other-state"))
        yield


def interrupt_rebuild(monkeypatch, before, *flags, call=1, meanwhile=lambda: None):
    """Press Ctrl+C before that call of a function of the step JOIN."""
    original, calls = getattr(later_members, before), []

    def interrupt(*arguments, **options):
        calls.append(arguments)
        if len(calls) < call:
            return original(*arguments, **options)
        meanwhile()
        raise KeyboardInterrupt

    with monkeypatch.context() as patch:
        patch.setattr(later_members, before, interrupt)
        run("recover", "quorum", "--yes", *flags, code=4)


@contextmanager
def without_majority(tmp_path, monkeypatch, size=3):
    with operated(tmp_path, "3.6", monkeypatch, size=size) as cluster:
        cluster.put("load/before", "kept")
        wait_until_members_are_stored(cluster)
        cluster.note_id()
        lose(*cluster.hosts[1:])
        cluster[0].stop()
        yield cluster


def finding(output, finding_id):
    (found,) = (item for item in output["findings"] if item["id"] == finding_id)
    return found


def commands(output):
    return [step["command"].removeprefix("balsadm ").split(" --peer-url")[0] for step in output["result"]["steps"]]


@pytest.mark.parametrize("before", ["promote_learner", *soak("add_member", "write_empty_archive", "await_data")])
def test_another_machine_with_the_old_cluster_file_finishes_the_rebuild(before, tmp_path, monkeypatch):
    with without_majority(tmp_path, monkeypatch) as cluster:
        old_file = cluster.config.read_text()
        interrupt_rebuild(monkeypatch, before)
        cluster.put("load/alone", "kept", cluster[0])
        cluster.config.write_text(old_file)

        with another_machine(cluster, monkeypatch):
            for command in (["status"], ["doctor", "--skip-hosts"]):
                assert finding(run(*command, code=1), "rebuild-unfinished")["facts"]["members"] == "m2, m3"
            assert commands(run("recover", "--yes")) == ["recover member m2", "recover member m3"]

        returned = run("recover", "--yes")
        assert (commands(returned), returned.get("next")) == (["recover abandon"], None)
        assert keys_of(cluster) == {b"load/before", b"load/alone"}
        assert "rebuild-unfinished" not in str(run("status"))
        assert len(cluster.hashes()) == 1
        with Client([cluster[0].client_url], timeout=TIMEOUT_S) as client:
            assert [member.isLearner for member in client.cluster.members().members] == [False] * 3


def test_a_repair_that_another_machine_has_finished_is_not_advised_again(tmp_path, monkeypatch):
    with without_majority(tmp_path, monkeypatch, size=2) as cluster:
        interrupt_rebuild(monkeypatch, "add_member")
        with monkeypatch.context() as patch, another_machine(cluster, monkeypatch):
            patch.setattr(replacement, "add_member", Mock(side_effect=KeyboardInterrupt))
            run("recover", "--yes", code=4)

        assert balsadm("recover", "--yes").out.count("Restart clients") == 1

        with another_machine(cluster, monkeypatch):
            assert run("recover", "abandon", "--yes")["next"] == ["balsadm recover"]
        cluster[1].stop()
        (start,) = run("recover", "--yes")["result"]["steps"]
        assert start["action"] is None


def test_another_machine_that_finishes_a_restore_says_to_restart_the_applications(tmp_path, monkeypatch):
    with without_majority(tmp_path, monkeypatch, size=2) as cluster:
        snapshot = shutil.copy(cluster[0].data_dir / "member/snap/db", tmp_path / "saved.db")
        with monkeypatch.context() as patch:
            patch.setattr(later_members, "add_member", Mock(side_effect=KeyboardInterrupt))
            run("restore", str(snapshot), "--yes", code=4)

        with another_machine(cluster, monkeypatch):
            assert balsadm("recover", "--yes").out.count("Restart the applications") == 1


def test_another_machine_changes_nothing_while_the_rebuild_runs_or_a_record_is_edited(tmp_path, monkeypatch):
    monkeypatch.setattr(TIMING, "lock_ttl_s", 12)
    with without_majority(tmp_path, monkeypatch, size=2) as cluster:
        seen = []

        def recover_elsewhere():
            with another_machine(cluster, monkeypatch):
                seen.append(balsadm("recover", "--yes", "-w", "json"))

        interrupt_rebuild(monkeypatch, "add_member", meanwhile=recover_elsewhere)
        assert (seen[0].code, seen[0].json["result"]) == (3, {"situation": "operation-running", "steps": []})

        run("recover", "abandon", "--yes")
        record = cluster[1].data_dir / "member"
        record.write_text(record.read_text().replace('"revision": 1', '"revision": 2'))
        offer = run("recover", "--yes", code=3)
        assert (offer["result"], len(offer["next"])) == ({"situation": "unfinished-rebuild", "steps": []}, 2)

        run("member", "remove", "m2", "--yes")
        assert run("recover")["findings"] == []


def test_a_third_member_is_not_forgotten_if_the_second_is_lost_before_it_joins(tmp_path, monkeypatch):
    with without_majority(tmp_path, monkeypatch) as cluster:
        interrupt_rebuild(monkeypatch, "add_member", call=2, meanwhile=lambda: lose(cluster[1]))

        assert run("recover", "--yes", code=3)["findings"][-1]["id"] == "new-data-lost"
        run("recover", "abandon", "--yes")
        with another_machine(cluster, monkeypatch):
            (step,) = run("recover", "--gone=m2", "--yes")["result"]["steps"]

        assert step["result"]["members"] == ["m1", "m3"]
        assert step["result"]["revision"] > 2_000_000_000


@pytest.mark.parametrize("has_plan", [True, *soak(False)])
def test_a_restore_starts_above_the_rebuild_that_only_a_waiting_host_knows(has_plan, tmp_path, monkeypatch):
    with without_majority(tmp_path, monkeypatch, size=2) as cluster:
        snapshot = shutil.copy(cluster[0].data_dir / "member/snap/db", tmp_path / "saved.db")
        interrupt_rebuild(monkeypatch, "add_member")
        lose(cluster[0])
        if not has_plan:  # as 0.6.0 writes it
            record = cluster[1].data_dir / "member"
            record.write_text(record.read_text().splitlines()[0])

        with another_machine(cluster, monkeypatch):
            flag = "--gone=m1"
            if not has_plan:  # no record says that m2 belongs to the cluster
                assert finding(run("restore", str(snapshot), flag, "--yes", code=2), "no-members")
                flag = f"--members=m2={cluster[1].peer_url}"
            result = run("restore", str(snapshot), flag, "--yes")["result"]

        assert result["revision"] > 2_000_000_000


def test_a_resume_without_the_first_user_is_refused_at_once(tmp_path, monkeypatch):
    with operated(tmp_path, "3.6", monkeypatch, "--bcrypt-cost=4", size=2) as cluster:
        with Client([cluster[0].client_url], timeout=TIMEOUT_S) as client:
            client.auth.user_add("root", "secret")
            client.auth.role_add("root")
            client.auth.user_grant_role("root", "root")
            client.auth.enable()
        wait_until(lambda: b"authEnabled\x01" in (cluster[0].data_dir / "member/snap/db").read_bytes())
        lose(cluster[1])
        cluster[0].stop()
        interrupt_rebuild(monkeypatch, "add_member", "--user=root:secret")
        cluster[0].kill()

        refusal = run("recover", "--yes", code=2)

        assert refusal["findings"][-1]["id"] == "user-wanted"
        assert "--user root" in refusal["next"][0]
        run("recover", "--yes", "--user=root:secret")


def test_keys_that_were_deleted_since_a_rebuild_prove_no_lost_write(tmp_path, monkeypatch):
    with operated(tmp_path, "3.6", monkeypatch, size=2) as cluster:
        wait_until_members_are_stored(cluster)
        cluster.put("load/deleted", "later", cluster[1])
        cluster[1].stop()
        cluster[0].stop()
        run("recover", "quorum", "--gone=m2", "--yes")
        cluster.delete("load/")

        plan = run("recover", "member", "m2", f"--peer-url={cluster[1].peer_url}", "--dry-run")

        lost = plan["result"]["lost_writes"]
        assert (lost["state"], [keys["judgement"] for keys in lost["keys"]]) == ("unknown", ["possible"])
