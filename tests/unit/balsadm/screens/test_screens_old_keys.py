"""A merge, `restore --prefix` and `k8s undo`."""

from dataclasses import replace

import pytest

from balsad.balsadm.base.next_command import balsadm
from balsad.balsadm.cli.keys import write_reports as reports
from balsad.balsadm.cluster.paging import common_start
from balsad.balsadm.history.comparing.merge import MergePlan
from balsad.balsadm.history.kubernetes.object_layout import ObjectLayout
from balsad.balsadm.history.kubernetes.object_plan import ObjectPlan
from balsad.balsadm.history.writing.key_writer import Outcome
from balsad.balsadm.operations.old_keys import UndoRange
from balsad.balsadm.output.report import Report
from balsad.balsadm.texts import Note

COPY = "/var/lib/etcd.bak"
SOURCE = reports.SourceArguments(COPY, [COPY])
LAYOUT = ObjectLayout(("/registry",))
UNDO = UndoRange(name=b"/app/", is_prefix=True, before=214, until=215, is_exact=True)


def keys(prefix, count):
    return [f"{prefix}{number}".encode() for number in range(count)]


PLAN = MergePlan(
    guards={**dict.fromkeys(keys("/orders/", 12), 0), b"/config/db": 7},
    estimated=[],
    conflicts=keys("/status/", 4),
    undecided=[],
    absent=keys("/jobs/", 5),
    deletions=[],
    leased=[],
)


def merge(shown, plan):
    outcome, facts = Outcome(written=set(plan.guards)), {"count": len(plan.guards), "name": COPY}
    shown.show(reports.merge_report(LAYOUT, plan, SOURCE))
    shown.confirm(Note("merge.step-put", facts), Note("merge.step-settle", facts))
    name = common_start(list(plan.guards))
    undo = reports.undo_step(replace(UNDO, name=name), can_wait=name == b"/registry/")
    shown.show(reports.after_merge_report(LAYOUT, outcome)).show(Report(next_steps=[undo]))
    shown.show(reports.outcome_report(LAYOUT, outcome, Note("merge.done", facts))).check()


@pytest.mark.parametrize("flag", ["--yes", "-v", "--lang=zh"], ids=["brief", "verbose", "zh"])
def test_merge(screen, flag):
    merge(screen(f"balsadm restore {COPY} --merge {flag}"), PLAN)


def test_merge_of_a_compacted_copy(screen):
    plan = replace(PLAN, estimated=[b"/config/db"], undecided=[b"/config/limit"], absent=[], conflicts=[])
    merge(screen(f"balsadm restore {COPY} --merge"), plan)


def test_merge_of_objects(screen):
    objects = [*keys("/registry/configmaps/shop/c", 26), b"/registry/networkpolicies/shop/deny-all"]
    plan = replace(PLAN, guards=dict.fromkeys(objects, 0), absent=[], conflicts=[b"/registry/deployments/shop/web"])
    merge(screen(f"balsadm restore {COPY} --merge"), replace(plan, leased=keys("/registry/events/shop/", 90)))


def test_prefix(screen):
    shown = screen("balsadm restore latest --prefix /app/")
    shown.show(reports.rollback_report(LAYOUT, missing=keys("/app/", 2), changed=[b"/app/db"], kept=[b"/app/new"]))
    shown.confirm(Note("restore.step-put", {"count": 3}))
    shown.show(reports.outcome_report(LAYOUT, Outcome(), Note("rollback.done", {"count": 3})))
    shown.show(Report(next_steps=[reports.undo_step(UNDO)])).check()


def test_a_rollback_that_leaves_out_a_key_whose_lease_lives(screen):
    shown, key = screen("balsadm rollback /services/ --to 41"), b"/services/orders/10.0.0.1:80"
    shown.show(reports.leases_report(LAYOUT, [], [], [key]))
    shown.show(reports.unnoticed_report([key], balsadm("rollback", "/services/", "--to=41", "--restore-leases")))
    shown.show(Report(result=[Note("keys.none", {})])).check()


def test_a_rollback_that_is_cut_off(screen):
    shown = screen("balsadm rollback /app/ --to 2h")
    shown.show(reports.rollback_report(LAYOUT, missing=[], changed=keys("/app/", 1000)))
    shown.show(reports.leases_report(LAYOUT, [], [b"/app/leader"], []))
    shown.confirm(Note("restore.step-put", {"count": 1000}))
    outcome = Outcome(written=set(keys("/app/", 640)), unconfirmed=set(keys("/app/", 768)[640:]))
    shown.show(reports.cut_off_report(LAYOUT, outcome, 1000))
    shown.show(Report(next_steps=[reports.undo_step(replace(UNDO, until=None, is_exact=False))])).check()


def test_undo(screen):
    owner, claim = b"/registry/statefulsets/shop/db", b"/registry/persistentvolumeclaims/shop/data-db-0"
    plan = ObjectPlan(layout=LAYOUT, objects={}, stranded={claim: owner}, claim_owners={}, unchecked_count=100)
    shown = screen("balsadm k8s undo namespace shop --at 2h")
    shown.show(reports.rollback_report(LAYOUT, missing=keys("/registry/secrets/shop/s", 100), changed=[]))
    shown.show(reports.existing_report(LAYOUT, [owner], reports.SourceArguments("2h")))
    objects = reports.objects_report(plan, reports.SourceArguments())
    shown.show(objects).confirm(Note("restore.step-put", {"count": 100}))
    outcome = Outcome(replaced=[b"/registry/pods/shop/web-0"])
    shown.show(reports.outcome_report(LAYOUT, outcome, Note("k8s.undone", {"count": 100}))).check()


@pytest.mark.parametrize("others", [[], [b"/tasks/6"], keys("/tasks/", 4)])
def test_the_advice_for_one_deleted_key_matches_no_other_key(others):
    steps = reports.merge_report(LAYOUT, replace(PLAN, absent=[b"/jobs/5", *others]), SOURCE).next_steps

    assert [str(step.command) for step in steps if "/jobs/5" in str(step.command)] == [
        f"balsadm rollback /jobs/5 --to {COPY}"
    ]


def test_verbose_lists_every_key_that_a_plan_writes(screen):
    missing, changed, deleted = (keys(f"/{name}/", 1100) for name in "abc")
    guards = {**dict.fromkeys(missing, 0), **dict.fromkeys(changed, 7)}
    for report, written in (
        (reports.merge_report(LAYOUT, replace(PLAN, guards=guards), SOURCE), guards),
        (reports.rollback_report(LAYOUT, missing=missing, changed=changed, deleted=deleted), [*guards, *deleted]),
    ):
        lines = screen("balsadm restore -v").show(report).lines

        assert {line.strip().encode() for line in lines} >= set(written)
