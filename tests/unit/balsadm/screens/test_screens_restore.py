"""`restore`, and how any operation ends early."""

import pytest

from balsad.balsadm.base.next_command import balsadm
from balsad.balsadm.base.problem import PARTLY, REFUSED, ConsentMissing, Problem
from balsad.balsadm.base.stored_command import decode_command
from balsad.balsadm.cli.repair.restore_report import restored_directory, restored_file, written_scripts
from balsad.balsadm.operations.engine.control_planes import ControlPlanes, advice_before_restore
from balsad.balsadm.operations.engine.loss_report import describe_lost_writes, ways_back
from balsad.balsadm.output.render import Renderer
from balsad.balsadm.output.report import Report
from balsad.balsadm.output.steps import StepProgress
from balsad.balsadm.survey.situations import situation_of
from balsad.balsadm.survey.write_loss.lost_writes import Bound, Loss, LossKind, LostWrites, V2Loss
from balsad.balsadm.texts import Note, Texts
from tests.kit.balsadm import scenes

MEMBERS = ("m1", "m2", "m3")
RESTART = scenes.restart_advice(has_gone_back=True)
LATEST = Note("restore.source-latest", {})


def plan(shown, source, lost, *, is_kubeadm=False):
    heading = Note("rebuild.snapshot", {"backup": source})
    advice = [] if is_kubeadm else advice_before_restore(ControlPlanes())
    return shown.show(Report(plan=[heading], cost=[*advice, *describe_lost_writes(lost)])).confirm(
        *scenes.rebuild_steps()
    )


def undoing(data):
    return scenes.lost_with(MEMBERS, data.base, data.theirs, LossKind.REVISIONS, serving=MEMBERS)


@pytest.mark.parametrize("flag", ["", " --lang=zh", " -v"], ids=["en", "zh", "verbose"])
def test_point_in_time(screen, flag):
    shown = screen(f"balsadm restore --at 13:32:51{flag}")
    source = shown.texts("restore.source-target", source="2027-01-02 13:32:51", url="/srv/backups")
    plan(shown, source, undoing(scenes.shop(3 if flag == " -v" else 24)))
    merge = ways_back(scenes.ASIDE, None, Note("key-loss.merge", {"member": "m1"}))
    shown.show(Report(result=scenes.rebuild_done("prod"), later_steps=RESTART, next_steps=merge)).check()


def test_kubernetes_dry_run(screen):
    shown = screen("balsadm restore /var/backups/etcd-1.db --dry-run")
    plan(shown, "/var/backups/etcd-1.db", undoing(scenes.kubernetes()), is_kubeadm=True)
    shown.show(Report(result=[Note("plan.dry-run", {})])).check()


def test_onto_empty_members(screen):
    shown = plan(screen("balsadm restore latest --yes"), LATEST, LostWrites(unexamined=MEMBERS))
    shown.show(Report(result=scenes.rebuild_done("prod"), later_steps=RESTART)).check()


def test_to_dir(screen):
    screen("balsadm restore latest --to-dir /tmp/old").show(restored_directory("/tmp/old", "default", 3919)).check()


def test_to_file(screen):
    screen("balsadm restore latest --to-file old.db").show(restored_file("/srv/old.db", 3919, 1000003919)).check()


def test_print(screen):
    files = [(name, f"https://10.0.0.{name[1]}:2380", scenes.DATA_DIR, f"{name}.sh, {name}.tar.gz") for name in MEMBERS]
    screen("balsadm restore latest --print /srv/new").show(written_scripts("/srv/new", files, 1000003919)).check()


def test_without_a_terminal(screen):
    shown = screen("balsadm restore /backup/snap.db </dev/null")
    shown.output.retry_command = decode_command("balsadm restore /backup/snap.db")
    plan(shown, "/backup/snap.db", undoing(scenes.shop())).output.fail(ConsentMissing("not-agreed", code=REFUSED))
    shown.check()


def test_refusal(screen):
    shown, situation = screen("balsadm recover member m3"), situation_of(scenes.site("up", "off", "off"))
    problem = Problem("quorum-would-be-lost", code=REFUSED, name="m3", silent="m2")
    problem.way_out, shown.output.retry_command = situation.fields, decode_command("balsadm recover member m3")
    shown.output.fail(problem.suggest(situation.command, situation.otherwise))
    shown.check()


@pytest.mark.parametrize(
    "problem",
    [Problem("interrupted", code=PARTLY), Problem("host-failed", host="10.0.0.2", reason="mv: Read-only file system")],
    ids=["interrupted", "failed"],
)
def test_unfinished_step(screen, problem):
    shown = plan(screen("balsadm restore latest --yes"), LATEST, LostWrites(unexamined=MEMBERS))
    shown.output.retry_command = balsadm("restore", "latest")
    progress = StepProgress(shown.output, 4)
    with progress.naming_failure():
        progress.begin(3, scenes.rebuild_steps()[2].written(shown.texts))
    shown.output.show_failure([Note("recover.partly", {})])
    shown.output.fail(problem.suggest(balsadm("recover resume"), balsadm("recover abandon")))
    shown.check()


@pytest.mark.parametrize(
    "fields",
    [
        *({name: ("m2",)} for name in ("unexamined", "uncompared", "serving")),
        *({"v2": (V2Loss(member="m2", count=count),)} for count in (None, 3)),
        *(
            {"members": (Loss(member="m2", kind=kind, cluster_id="c1", count=3, bound=bound),)}
            for kind in (LossKind.ENTRIES, LossKind.REVISIONS, LossKind.HISTORY)
            for bound in Bound
        ),
    ],
)
def test_the_brief_output_hides_no_loss(fields):
    lines = Renderer(Texts("en")).lines(describe_lost_writes(LostWrites(**fields)))

    assert "m2" in lines[0] and "write" in lines[0].lower()
