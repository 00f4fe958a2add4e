"""Journals that real runs wrote can still be resumed: their plans load, and yield the steps that they recorded."""

from __future__ import annotations

import json
import re
from pathlib import Path
from pkgutil import resolve_name

import pytest

from balsad.balsadm.backup.catalog.restores import RestoreOrigin
from balsad.balsadm.base.journal import END, FILE, PLAN, Journal
from balsad.balsadm.base.next_command import NextCommand
from balsad.balsadm.base.plain import of_plain, to_plain
from balsad.balsadm.base.stored_command import decode_advice
from balsad.balsadm.base.timing import TIMING
from balsad.balsadm.commands import operation_kinds
from balsad.balsadm.history.kubernetes.lost_objects import LostObjects
from balsad.balsadm.operations.engine.abandon import locked_hosts
from balsad.balsadm.operations.engine.intent import Baseline
from balsad.balsadm.operations.engine.loss_report import describe_lost_writes
from balsad.balsadm.operations.engine.runner import Runner, kind_of
from balsad.balsadm.operations.engine.steps import facts_of, plan_of, set_timeout
from balsad.balsadm.operations.membership.add import AddPlan
from balsad.balsadm.operations.membership.relocation import Relocation
from balsad.balsadm.operations.rebuild.plan import ClusterPlan, PossibleGap
from balsad.balsadm.operations.rebuild.result.goal import RebuildGoal
from balsad.balsadm.output.render import Renderer
from balsad.balsadm.survey.write_loss.lost_writes import Bound, KeyList, LossKind, LostWrites
from balsad.balsadm.survey.write_loss.snapshot_mark import SnapshotMark
from balsad.balsadm.texts import Texts
from tests.kit.balsadm import scenes
from tests.kit.samples import FORMAT_SAMPLES

SAMPLES = sorted((FORMAT_SAMPLES / "journals").glob("*.jsonl"))
FIELD_SAMPLES = FORMAT_SAMPLES / "engine"
RESUMED = SAMPLES[0].with_stem("member-add-resumed")
"""A `member add` on a host that already had a unit; it was killed, and resumed with --timeout=7m."""


@pytest.mark.parametrize("sample", SAMPLES, ids=lambda path: path.stem)
def test_a_recorded_plan_has_the_same_steps(sample: Path, tmp_path: Path) -> None:
    directory = tmp_path / "20261226-093000-prod"
    directory.mkdir()
    (directory / FILE).write_bytes(sample.read_bytes())
    entries = [json.loads(line) for line in sample.read_text().splitlines()]
    journal = Journal(str(directory)).read()

    steps = resolve_name(operation_kinds()[journal.facts["kind"]])(None, journal).steps()

    assert [PLAN, *(step.id for step in steps), END] == [entry["step"] for entry in entries if entry["state"] == "done"]


@pytest.mark.parametrize("name", ["certificates", "cluster-create", "member-add", "member-move", "restart", "upgrade"])
def test_another_timeout_changes_nothing_else_in_a_plan(name: str, tmp_path: Path) -> None:
    (tmp_path / FILE).write_bytes(SAMPLES[0].with_stem(name).read_bytes())
    journal = Journal(str(tmp_path))
    journal.resume()
    before, done = json.dumps(journal.facts), set(journal.done)

    set_timeout(journal, 777.0)
    journal.close()

    after = Journal(str(tmp_path)).read()
    assert json.dumps(after.facts) == re.sub(r'"timeout_s": [\d.]+', '"timeout_s": 777.0', before) != before
    assert after.done == done


def test_a_timeout_line_overrides_the_timeout_of_the_plan(tmp_path: Path) -> None:
    lines = RESUMED.read_text().splitlines(keepends=True)
    position = [json.loads(line)["step"] for line in lines].index("timeout")
    timeouts = []
    for count in (position, position + 1):
        (tmp_path / FILE).write_text("".join(lines[:count]))
        timeouts.append(plan_of(AddPlan, Journal(str(tmp_path)).read()).timeout_s)

    assert timeouts == [300, 420]


def test_a_plan_with_replaced_files_loads_completely(tmp_path: Path) -> None:
    (tmp_path / FILE).write_bytes(RESUMED.read_bytes())
    journal = Journal(str(tmp_path)).read()

    plan = plan_of(AddPlan, journal)

    assert not journal.is_damaged
    assert plan.installation.replaced == ("/etc/systemd/system/etcd.service",)
    stored, added = (
        journal.facts["installation"],
        {"dependents": [], "uses_sudo": False, "program_dir": "/opt", "side_dir": ""},
    )
    expected = stored | {name: stored[name] | added for name in ("host", "model")} | {"has_failed_start": False}
    assert json.loads(json.dumps(facts_of(plan)))["installation"] == expected


def test_the_plan_of_an_addition_says_whether_it_replaces_a_failed_start(tmp_path: Path) -> None:
    assert load(FIELD_SAMPLES / "failed-start.jsonl", tmp_path).plan.installation.has_failed_start


def test_the_plan_of_a_restore_has_its_origin_and_the_revision_to_exceed(tmp_path: Path) -> None:
    (tmp_path / FILE).write_bytes(RESUMED.with_stem("restore").read_bytes())

    plan = plan_of(ClusterPlan, Journal(str(tmp_path)).read())

    assert (plan.origin, plan.old_revision_min) == (RestoreOrigin(backup="20261227T060547Z", revision=3), 2_000_000_010)


def test_an_origin_keeps_the_options_of_its_target() -> None:
    stored = '{"target": "s3://b/p", "target_options": ["addressing=virtual"], "backup": "", "revision": 3}'

    assert of_plain(RestoreOrigin, json.loads(stored)).target_options == ("addressing=virtual",)


def test_a_source_mark_keeps_the_verdicts_on_earlier_members() -> None:
    stored = '{"revision": 9, "earlier": [["m1 a1 (2, 7) 4", "same"]]}'

    assert of_plain(SnapshotMark, json.loads(stored)).earlier == (("m1 a1 (2, 7) 4", "same"),)
    assert not of_plain(SnapshotMark, json.loads(stored)).is_edited
    assert of_plain(SnapshotMark, json.loads('{"revision": 3, "is_edited": true}')).is_edited


def test_a_rebuild_keeps_the_edits_that_remove_force_new_cluster() -> None:
    stored = '{"unforced": [{"host": {"name": "m1", "peer_urls": ["http://m1:2380"]}, "files": []}]}'

    (step,) = of_plain(Relocation, json.loads(stored)).steps_after_stop("stamp")

    assert (step.id, step.places) == ("unset-force", {"members": "m1"})


def test_a_renewal_within_an_interrupted_operation_names_that(tmp_path: Path) -> None:
    sample, added = tmp_path / "sample", '"within": "20261226-090000-prod", "lacks_quorum": true, "kind":'
    sample.write_text(RESUMED.with_stem("certificates").read_text().replace('"kind":', added, 1))

    renewal = load(sample, tmp_path)

    assert (renewal.journal.outer.id, renewal.plan.lacks_quorum) == ("20261226-090000-prod", True)


def test_an_abandoned_journal_has_its_baseline_locks_and_command(tmp_path: Path) -> None:
    (tmp_path / FILE).write_bytes((FORMAT_SAMPLES / "engine" / "abandoned.jsonl").read_bytes())
    journal = Journal(str(tmp_path)).read()

    baseline = of_plain(Baseline, journal.facts["baseline"])

    assert journal.is_abandoned
    assert baseline.healthy == (baseline.members[0].id,)
    assert [host.data_dir for host in locked_hosts(journal)] == ["/srv/m1"]
    assert kind_of(journal)(None, journal).way_forward() == [NextCommand("restart")]


def load(sample: Path, tmp_path: Path, line_count: int | None = None):
    """The operation of a journal that ends after this many lines."""
    directory = tmp_path / "20261226-093000-prod"
    directory.mkdir(exist_ok=True)
    (directory / FILE).write_text("".join(sample.read_text().splitlines(keepends=True)[:line_count]))
    journal = Journal(str(directory)).read()
    return kind_of(journal)(None, journal)


@pytest.mark.parametrize("sample", SAMPLES, ids=lambda path: path.stem)
def test_a_journal_that_ends_at_any_line_has_an_intent_and_a_next_command(sample: Path, tmp_path: Path) -> None:
    for line_count in range(1, len(sample.read_text().splitlines())):
        operation = load(sample, tmp_path, line_count)
        assert all(host.name for host in operation.intent().hosts)
        assert isinstance(operation.goal, operation.GOAL)
        assert isinstance(operation.way_forward()[0], NextCommand)


def test_plans_have_their_data_version_and_serving_endpoints(tmp_path: Path) -> None:
    assert load(FIELD_SAMPLES / "member.jsonl", tmp_path).intent().data_version == "3.6"
    assert load(FIELD_SAMPLES / "rebuild.jsonl", tmp_path).intent().data_version == "3.7.0"
    assert load(FIELD_SAMPLES / "certificates.jsonl", tmp_path).plan.serving == ("https://10.0.0.31:2379",)


def test_a_rebuild_records_that_it_goes_back_in_time(tmp_path: Path) -> None:
    plan, earlier = (load(FIELD_SAMPLES / f"{name}.jsonl", tmp_path).plan for name in ("possible-gap", "rebuild"))

    gap = PossibleGap(since_s=1798362900.5, is_present_served=True, may_lack_users=True)
    assert (plan.possible_gap, plan.has_closed_election) == (gap, True)
    assert (earlier.possible_gap, earlier.has_closed_election) == (None, False)


def test_a_step_that_is_begun_again_is_no_longer_done(tmp_path: Path) -> None:
    journals = [load(FIELD_SAMPLES / "rebuild.jsonl", tmp_path, line_count).journal for line_count in (4, 8)]
    assert [journal.state_of("stop-all") for journal in journals] == ["done", "begun"]


def test_a_defragmentation_records_each_member(tmp_path: Path) -> None:
    journal = load(FIELD_SAMPLES / "space.jsonl", tmp_path, 7).journal
    assert {step for step in journal.done if step.startswith("defragment")} == {"defragment:5f44000e312e72"}


def test_the_plan_of_an_addition_names_the_defragmentation(tmp_path: Path) -> None:
    step = load(RESUMED, tmp_path).steps()[-1]
    assert "defragment" in Texts("en")(step.text_id, **step.places)


@pytest.mark.parametrize(
    ("name", "flag_s", "expected_s"), [("observed", None, 77), ("observed", 0, 0), ("abandoned", None, 45)]
)
def test_the_stored_observation_period_applies_unless_another_is_given(name, flag_s, expected_s, tmp_path, monkeypatch):
    monkeypatch.setattr(TIMING, "observe_s", 45)
    runner = Runner(session=None, output=None, command=[], confirm=None, make_claim=None, observe_s=flag_s)

    assert runner.observation_s(load(FIELD_SAMPLES / f"{name}.jsonl", tmp_path).journal) == expected_s


def test_a_leadership_transfer_has_its_member(tmp_path: Path) -> None:
    assert load(RESUMED.with_stem("leader"), tmp_path).plan.member == "n2"


def test_a_restore_has_its_goal_its_source_and_the_confirmed_loss(tmp_path: Path) -> None:
    operation = load(FIELD_SAMPLES / "lost-writes.jsonl", tmp_path)

    (loss,) = of_plain(LostWrites, operation.journal.facts["lost_writes"]).members

    assert operation.goal == RebuildGoal() != operation.implied_goal()
    assert (operation.plan.source_mark.revision, len(operation.plan.source_digest)) == (2, 32)
    assert (loss.member, loss.first_revision, loss.last_revision, loss.last_write) == ("m1", 3, 3, (2, 7))


def test_a_restore_has_the_former_version_and_the_members_that_were_not_compared(tmp_path: Path) -> None:
    operation = load(FIELD_SAMPLES / "uncompared.jsonl", tmp_path)

    assert operation.intent().former_version == "3.6"
    assert of_plain(LostWrites, operation.journal.facts["lost_writes"]).as_result()["unexamined"] == ["m1"]


def test_a_confirmed_loss_has_its_bound_and_covers_users_and_leases(tmp_path: Path) -> None:
    lost = of_plain(LostWrites, load(FIELD_SAMPLES / "lost-state.jsonl", tmp_path).journal.facts["lost_writes"])

    assert [(loss.kind, loss.bound, loss.auth, loss.leases) for loss in lost.members] == [
        (LossKind.REVISIONS, Bound.EXACT, True, False),
        (LossKind.NO_KEYS, Bound.AT_MOST, False, True),
    ]
    assert lost.keys_only == ("m3",)


def test_a_rebuild_records_which_keys_of_both_apis_it_keeps_and_loses(tmp_path: Path) -> None:
    operation = load(FIELD_SAMPLES / "lost-v2.jsonl", tmp_path)
    lost = of_plain(LostWrites, operation.journal.facts["lost_writes"])
    (keys,) = lost.keys

    assert operation.plan.keeps_all_v2_keys
    assert [(loss.member, loss.count, loss.prefixes) for loss in lost.v2] == [("m1", 1, ("/later",))]
    assert of_plain(LostWrites, {"v2": [{"member": "m3", "count": None, "prefixes": []}]}).v2[0].count is None
    assert (keys.own.names, keys.deleted.names, keys.can_be_merged) == (("/orders/1",), ("/jobs/1",), True)
    assert keys.objects is None
    assert "/orders/" in "".join(Renderer(Texts("en")).lines(describe_lost_writes(lost)))


def test_a_resumed_operation_states_the_loss_that_was_stored() -> None:
    data = scenes.shop(3)
    lost = scenes.lost_with(("m2",), data.ours, data.theirs)

    resumed = of_plain(LostWrites, json.loads(json.dumps(to_plain(lost))))

    assert resumed.as_result() == lost.as_result()
    assert resumed.keys[0].judgement is lost.keys[0].judgement


def test_a_list_of_lost_keys_counts_those_without_a_lease() -> None:
    tally = {"count": 1, "groups": [["/a/", 1]]}
    stored = {"count": 2, "summary": "/a/ (1), /b/ (1)", "names": ["/a/1", "/b/1"], "tally": tally}

    assert of_plain(KeyList, stored) == KeyList.of([b"/a/1", b"/b/1"], {b"/b/1"})


def test_a_rebuild_records_the_kubernetes_objects_that_it_loses() -> None:
    stored = {"root": "/k", "missing": ["/k/secrets/shop/a"], "changed": [], "unnamed_count": 2}

    assert of_plain(LostObjects, stored).commands("/old") == {
        "objects.missing": [decode_advice("balsadm k8s undo secrets a -n shop --etcd-prefix /k --at /old")],
        "objects.unnamed": [decode_advice("balsadm diff /k/ --from /old")],
    }


def test_the_plan_of_a_defragmentation_has_its_hosts_and_the_size_of_the_copy(tmp_path: Path) -> None:
    plan = load(FIELD_SAMPLES / "space-hosts.jsonl", tmp_path).plan

    assert ([host.name for host in plan.hosts], plan.copy_bytes) == (["etcd01"], 2501262)


def test_a_renewal_has_the_added_names_and_the_health_checks_on_its_hosts(tmp_path: Path) -> None:
    plan = load(FIELD_SAMPLES / "certificates-added-names.jsonl", tmp_path).plan

    assert [item.add_names for item in plan.replacements] == [("10.0.0.31",)]
    assert [(check.member, check.url) for check in plan.health_checks] == [("etcd01", "https://10.0.0.31:2379")]
    assert plan.is_verified_on_hosts


@pytest.mark.parametrize(("name", "usages"), [("usages", ("clientAuth",)), ("names", ())])
def test_a_renewal_has_the_added_usages_if_it_has_recorded_any(name: str, usages: tuple, tmp_path: Path) -> None:
    plan = load(FIELD_SAMPLES / f"certificates-added-{name}.jsonl", tmp_path).plan

    assert [item.add_usages for item in plan.replacements] == [usages]


def test_the_revision_of_a_snapshot_file_is_derived_if_the_plan_has_no_source_mark() -> None:
    plan = ClusterPlan(hosts=(), members=(), stamp="", token="", origin=RestoreOrigin(), revision=1_000_000_004)

    assert plan.mark.revision == 4


@pytest.mark.parametrize("sample", SAMPLES, ids=lambda path: path.stem)
def test_a_goal_round_trips_through_the_journal(sample: Path, tmp_path: Path) -> None:
    operation = load(sample, tmp_path)
    goal = operation.goal

    operation.journal.facts |= {"goal": json.loads(json.dumps(facts_of(goal)))}

    assert operation.goal == goal


def test_plans_have_the_database_that_is_staged_on_the_hosts(tmp_path: Path) -> None:
    rebuild, member = (load(RESUMED.with_stem(f"{kind}-staged"), tmp_path).plan for kind in ("rebuild", "member"))

    assert (rebuild.db_id, rebuild.stages_first, rebuild.applied_log[0]) == ("16384-b230de1d", True, 4)
    assert (member.db_id, member.has_own_seed) == ("20512-04ff1a67", False)


def test_a_line_with_boot_ids_completes_no_step(tmp_path: Path) -> None:
    (tmp_path / FILE).write_bytes((FIELD_SAMPLES / "boot-ids.jsonl").read_bytes())

    journal = Journal(str(tmp_path)).read()

    assert (journal.facts, journal.done) == ({"boot_ids": {"m2": "5b0c2f0e-6d53-4c7b-9a41-0f3f6f1d8a27"}}, set())
