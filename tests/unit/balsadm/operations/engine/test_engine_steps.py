"""Repair plans round-trip through the journal, including journals of earlier releases."""

from __future__ import annotations

import errno
import json
import os
from pathlib import Path

import pytest

from balsad.balsadm.base.journal import Journal, unfinished
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.operations.engine.steps import Step, facts_of, perform, plan_of
from balsad.balsadm.operations.rebuild.plan import ClusterPlan
from balsad.balsadm.operations.replacement.plan import MemberPlan

RELEASED = {  # by 0.1.0
    "kind": "member",
    "cluster": "prod",
    "member": "etcd03",
    "old_id": 7,
    "peer_urls": ["https://10.0.0.33:2380"],
    "is_learner": False,
    "is_new": False,
    "print": "",
    "old_hosts": [],
    "stamp": "20261218-153100",
    "host": {
        "name": "etcd03",
        "peer_urls": ["https://10.0.0.33:2380"],
        "data_dir": "/var/lib/etcd",
        "wal_dir": "",
        "service": "etcd.service",
        "stop": "",
        "start": "",
        "ssh": "10.0.0.33",
    },
}


def journal(directory: Path, facts: dict[str, object]) -> Journal:
    """One that was written and is read again."""
    path = directory / "20261218-153100-prod"
    path.mkdir()
    (path / "journal.jsonl").write_text(json.dumps({"at": 1, "step": "plan", "state": "done", "facts": facts}) + "\n")
    return Journal(str(path)).read()


def test_a_plan_round_trips_through_the_journal(tmp_path: Path) -> None:
    host = MemberHost(
        name="m1", peer_urls=("http://a:1",), manifest="/etc/kubernetes/manifests/etcd.yaml", is_certain=True
    )
    plan = ClusterPlan(hosts=(host,), members=("m1",), stamp="20261218-153100", token="t", survivor="m1")

    assert plan_of(ClusterPlan, journal(tmp_path, facts_of(plan))) == plan


def test_renamed_fields_keep_their_keys_in_the_journal(tmp_path: Path) -> None:
    rebuild = facts_of(ClusterPlan(hosts=(), members=(), stamp="", token=""))
    member = plan_of(MemberPlan, journal(tmp_path, RELEASED | {"print": "/scripts"}))

    assert rebuild.keys() >= {"cluster_id", "known", "reached", "source", "is_fixed", "tail"}
    assert rebuild.keys() >= {"made_id", "has_v2_keys", "keeps_v2", "new_cluster_id"}
    assert member.script_dir == facts_of(member)["print"] == "/scripts"


def test_a_repair_begun_by_an_earlier_release_resumes(tmp_path: Path) -> None:
    """The host's script finds out what that one did not write down."""
    plan = plan_of(MemberPlan, journal(tmp_path, RELEASED))

    assert (plan.old_id, plan.peer_urls) == (7, ("https://10.0.0.33:2380",))
    assert (plan.host.ssh, plan.host.data_dir, plan.host.is_certain) == ("10.0.0.33", "/var/lib/etcd", False)


def test_a_full_disk_interrupts_a_repair(tmp_path: Path) -> None:
    def fill() -> None:
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    (tmp_path / "repair").mkdir()
    begun = Journal(str(tmp_path / "repair"))
    begun.begin(cluster="prod")
    with pytest.raises(Problem) as caught:
        perform(begun, [Step("save-backup", fill)], lambda *_: None)
    begun.close()

    assert (caught.value.id, caught.value.facts["path"]) == ("system", begun.directory)
    assert unfinished(str(tmp_path), "prod")


def test_an_incomplete_journal_is_refused_with_a_remedy(tmp_path: Path) -> None:
    with pytest.raises(Problem) as caught:
        plan_of(MemberPlan, journal(tmp_path, {"kind": "member", "cluster": "prod"}))

    assert (caught.value.id, caught.value.code) == ("repair-of-earlier", 3)


def test_a_damaged_last_line_is_ignored_and_cut_off(tmp_path: Path) -> None:
    path = Path(journal(tmp_path, RELEASED).path("journal.jsonl"))
    intact = path.read_bytes()
    path.write_bytes(intact + bytes(24) + b'nd", "state": "done", "facts": {}}\n')

    (loaded,) = unfinished(str(tmp_path), "prod")
    loaded.resume()
    loaded.close()

    assert path.read_bytes() == intact


def test_a_journal_with_a_hole_is_listed_but_not_resumed(tmp_path: Path) -> None:
    path = Path(journal(tmp_path, RELEASED).path("journal.jsonl"))
    path.write_bytes(path.read_bytes() + b'[1]\n{"step": "exchange", "state": "done", "facts": {}}\n')

    (loaded,) = unfinished(str(tmp_path), "prod")
    with pytest.raises(Problem) as caught:
        loaded.resume()

    assert caught.value.id == "journal-damaged"
