"""`recover` and `doctor` in the common situations. The real checks and rules judge each survey."""

from dataclasses import replace

import pytest

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.problem import REFUSED, ConsentMissing, Problem
from balsad.balsadm.base.stored_command import decode_command
from balsad.balsadm.cli.diagnosis.copy_report import note_copies
from balsad.balsadm.cli.diagnosis.doctor import doctor_report, needs_repair
from balsad.balsadm.cli.repair.recover_report import RecoverReport, errors_in
from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.doctor.checks import diagnose, with_way_out_first
from balsad.balsadm.history.wal_replay.salvage import BaseKind, Loss, Salvaged
from balsad.balsadm.invocation.repairs.damaged_data import describe_salvage
from balsad.balsadm.operations.engine.loss_report import describe_lost_writes, ways_back
from balsad.balsadm.output.report import Report
from balsad.balsadm.survey.logs.member_log import MemberDiagnosis
from balsad.balsadm.survey.readings.cluster import Unread
from balsad.balsadm.survey.readings.copies import CopyKind, Relation
from balsad.balsadm.survey.readings.host import RejectedClients
from balsad.balsadm.survey.situations import situations
from balsad.balsadm.survey.table.blockers import after_failed_start
from balsad.balsadm.survey.table.member_condition import Answers
from balsad.balsadm.survey.write_loss.lost_writes import LostWrites
from balsad.balsadm.texts import Note
from tests.kit.balsadm import scenes
from tests.kit.balsadm.key_histories import History
from tests.kit.balsadm.scenes import ASIDE, CURRENT, found, headline, site
from tests.kit.balsadm.screen import ONE_SCREEN
from tests.kit.balsadm.surveys import RIVAL, UNREAD

CHECKS = ("no-leader", "member-down", "data-elsewhere", "cluster-mismatch")
HEALTHY = site("up", "up", "up")
FORMS = pytest.mark.parametrize("flag", ["", " --lang=zh", " -v"], ids=["en", "zh", "verbose"])
FROM_SURVIVOR = "stop-all place-first join-all compare-all"


class Run:
    def __init__(self, screen, **answers):
        self.screen, self.report, self.answers = screen, RecoverReport(screen.texts), Answers(**answers)

    def survey(self, facts):
        situation, faults = situations(facts, self.answers)[0], errors_in(diagnose(facts, CHECKS))
        self.screen.show(self.report.diagnosis(headline(facts), facts, faults, situation))
        note_copies(self.screen.output, facts, situation.copies)
        return situation

    def plan(self, facts, lost, steps, *heading):
        situation = self.survey(facts)
        self.screen.show(self.report.repair(situation, situation.action, situation.action.line))
        return self.screen.show(Report(plan=heading, cost=describe_lost_writes(lost))).confirm(*steps)

    def hand_over(self, facts, has_failed=False):
        situation = after_failed_start(self.survey(facts), has_quorum=facts.has_quorum)
        return self.screen.show(self.report.hand_over(facts, situation, has_failed=has_failed))

    def conclude(self, facts=HEALTHY, has_changed=True):
        self.screen.show(self.report.conclusion(headline(facts), facts, (), has_changed=has_changed))
        note_copies(self.screen.output, facts, ())
        return self.screen


def with_diagnoses(facts, *diagnoses):
    by_name = {diagnosis.member: diagnosis for diagnosis in diagnoses}
    return replace(
        facts, members=tuple(replace(member, diagnosis=by_name.get(member.name)) for member in facts.members)
    )


def with_copies(*copies, states=("up", "up", "up")):
    return site(*states, copies=(CURRENT, *copies))


def set_back(data):
    best = found("/var/lib/etcd.bak/member", data.ours, data.theirs)
    names = ("10.0.0.2:/var/lib/etcd.bak/member", "/etc/kubernetes/tmp/kubeadm-backup-etcd-2027-01-02/etcd/member")
    return with_copies(best, *(replace(best, name=name, continued_by=best.name) for name in names))


def former(name, ours, theirs):
    return found(name, ours, theirs, CopyKind.UNLISTED, peer_url=f"https://10.0.0.{name[1]}:2380", is_running=True)


def four_histories():
    data = scenes.shop()
    servers = [former(f"m{at}", data.ours, data.base.fork().create(f"/jobs/{at}-", 3 * at)) for at in (2, 3)]
    second_clusters = tuple(replace(RIVAL, name=f"m{at}", endpoint=f"https://10.0.0.{at}:2379") for at in (2, 3))
    return replace(with_copies(*set_back(data).copies[1:], *servers, states=["up"]), second_clusters=second_clusters)


def emptied():
    old = found("/var/lib/etcd.old/member", History().beat(2), scenes.shop().theirs, relation=Relation.PREDECESSOR)
    return with_copies(old)


def only_snapshots():
    copy = replace(UNREAD, unknown=None, relation=Relation.AHEAD)
    copies = (
        replace(copy, name=f"/backup/etcd/snap-0{at}.db", revision=at, written_at=scenes.WRITTEN + 3600 * at)
        for at in range(1, 6)
    )
    return site("empty", "empty", "empty", copies=tuple(copies))


CHOICES = {
    "lost-host": lambda: site("up", "up", "off"),
    "lost-majority": lambda: site("up", "off", "off"),
    "reinstalled-host": lambda: site("up", "up", "blank"),
    "no-ssh": lambda: site("up", "denied", "denied"),
    "unmounted-disk": lambda: site("up", "up", "unmounted"),
    "partition": lambda: site("up", "up", "cut-off"),
    "no-data": lambda: site("empty", "empty", "empty"),
    "never-formed": lambda: site("forming", "new", "new"),
    "only-snapshots": only_snapshots,
    "emptied": emptied,
    "four-histories": four_histories,
    "kubernetes-set-back": lambda: set_back(scenes.kubernetes()),
    "unreadable-copy": lambda: with_copies(UNREAD),
}


@pytest.mark.parametrize("scene", CHOICES)
def test_choice(screen, scene):
    Run(screen("balsadm recover --yes")).hand_over(CHOICES[scene]()).check()


@FORMS
def test_set_back(screen, flag):
    Run(screen(f"balsadm recover --yes{flag}")).hand_over(set_back(scenes.shop(3 if flag == " -v" else 24))).check()


def test_healthy(screen):
    Run(screen("balsadm recover")).conclude(has_changed=False).check()


def test_only_a_member_that_balsadm_has_not_removed_is_offered_back(screen):
    servers = tuple(KnownMember(name=f"m{at}", peer_urls=(f"https://10.0.0.{at}:2380",)) for at in (4, 5))
    facts = replace(HEALTHY, installed=servers, retired=frozenset({"m4"}))
    Run(screen("balsadm recover")).conclude(facts, has_changed=False).check()


def test_a_returned_host_has_writes_that_the_rebuild_has_left_out(screen):
    data = scenes.shop()
    copy = replace(former("m4", data.ours, data.theirs), comparison=None, is_settled=True, is_beyond_rebuild=True)
    facts = replace(HEALTHY, copies=(replace(copy, relation=Relation.UNKNOWN, is_running=False),))
    Run(screen("balsadm recover")).conclude(facts, has_changed=False).check()


def test_missing_wal(screen):
    shown, command = screen("balsadm recover data --yes -v"), "balsadm recover data --yes --accept-loss"
    shown.output.retry_command = decode_command("balsadm recover data")
    counts = {"replayed": 0, "index": 782, "revision": 735, "uncommitted": 0, "stray_rows": 0}
    shown.show(
        describe_salvage("m1", Salvaged(base=BaseKind("db"), damage=(), loss=Loss(is_end_unknown=True), **counts))
    )
    shown.show(Report(cost=[Finding(id="lost-log-end", about="m1", remedy="", facts={"revision": 735})]))
    shown.output.fail(Problem("salvage-loss", code=REFUSED, member="m1", command=command))
    shown.check()


def test_possible_loss(screen):
    old = scenes.shop().base.create("/jobs/", 1)
    now = old.fork().write({b"/jobs/0": None}).beat(3)
    copy = found("/var/lib/etcd.bak/member", now, old, relation=Relation.CONTAINED)
    Run(screen("balsadm recover")).conclude(with_copies(copy), has_changed=False).check()


@FORMS
def test_lost_member(screen, flag):
    run = Run(screen(f"balsadm recover{flag}"))
    run.plan(site("up", "up", "empty"), LostWrites(), scenes.member_steps("m3"))
    run.screen.show(Report(result=scenes.member_done("m3")))
    run.conclude().check()


@FORMS
def test_rejected_setting(screen, flag):
    line = 'error verifying flags, unexpected TLS cipher suite "ECDHE-RSA-AES256-GCM-SHA384"'
    facts = site(*["misconfigured"] * 3, logged=line)
    diagnoses = (
        MemberDiagnosis(member=member.name, host=member.host.host, state="failed", log_line=member.host.reason)
        for member in facts.members
    )
    run = Run(screen(f"balsadm recover --yes{flag}"))
    run.survey(facts := with_diagnoses(facts, *diagnoses))
    starts = [Note("step.start-stopped", {"member": member.name, "host": member.host.host}) for member in facts.members]
    run.screen.show(Report(plan=[Note("recover.starts-again", {})])).confirm(*starts)
    run.hand_over(facts, has_failed=True).check()


@FORMS
def test_majority_gone(screen, flag):
    run = Run(screen(f"balsadm recover --gone m2,m3 --yes{flag}"), gone=frozenset({"m2", "m3"}))
    run.screen.show(Report(cost=[Note("rebuild.gone-majority", {"members": "m2, m3"})]))
    steps, heading = (
        scenes.rebuild_steps("stop-all place-all compare-all", "m1"),
        Note("rebuild.from-member", {"member": "m1"}),
    )
    run.plan(site("up", "off", "off"), LostWrites(unexamined=("m2", "m3")), steps, heading)
    run.screen.show(Report(result=scenes.rebuild_done(member_count=1)))
    run.screen.show(Report(later_steps=scenes.restart_advice(has_gone_back=False)))
    run.conclude(site("up")).check()


def test_loss_needs_consent(screen):
    run = Run(screen("balsadm recover --yes"))
    steps, heading = scenes.rebuild_steps(FROM_SURVIVOR), Note("rebuild.from-member", {"member": "m1"})
    output = run.plan(site("up", "empty", "empty"), LostWrites(unexamined=("m2", "m3")), steps, heading).output
    output.retry_command = decode_command("balsadm recover quorum")
    output.fail(ConsentMissing("loss-not-chosen", code=REFUSED))
    run.screen.check()


def test_split_with_two_repairs(screen):
    run, data = Run(screen("balsadm recover --from m1 --yes"), source="m1"), scenes.shop()
    for name, states in (("m2", ["up"]), ("m3", ["up", "up"])):
        facts = with_copies(replace(former(name, data.ours, data.theirs), is_running=False), states=states)
        run.plan(facts, scenes.lost_with((name,), data.ours, data.theirs), scenes.member_steps(name, rejoins=True))
        merge = ways_back(
            f"10.0.0.{name[1]}:{ASIDE}", None, Note("key-loss.merge", {"member": name}), data.theirs.keys().digest()
        )
        run.screen.show(Report(result=scenes.member_done(name), next_steps=merge))
    run.conclude().check(2 * ONE_SCREEN)


@pytest.mark.parametrize("scene", ["lost-majority", "kubernetes-set-back", "damaged"])
def test_doctor(screen, scene):
    facts = site("up", "up", "damaged") if scene == "damaged" else CHOICES[scene]()
    shown, situation = screen("balsadm doctor"), situations(facts)[0]
    findings = with_way_out_first(diagnose(facts, CHECKS), situation)
    if scene == "damaged":
        findings.append(
            Finding(id="not-enabled", about="m1", remedy="systemctl enable etcd", facts={"host": "10.0.0.1"})
        )
    state, only_repair = headline(facts, "prod"), needs_repair(findings)
    shown.show(doctor_report(shown.texts, state, facts, findings, situation, only_repair=only_repair)).check()


@pytest.mark.parametrize("digests", [(1, 2), (1, None), (None, None)])
def test_each_merge_is_advised_unless_the_data_is_identical(screen, digests):
    shown = screen("balsadm recover")
    for name, digest in zip(("m2", "m3"), digests, strict=True):
        shown.show(Report(next_steps=ways_back(f"/{name}", None, Note("key-loss.merge", {"member": name}), digest)))
    shown.output.finish()

    assert shown.lines[1::2] == ["    balsadm restore /m2 --merge", "    balsadm restore /m3 --merge"]


@pytest.mark.parametrize("flag", ["", " --lang=zh"], ids=["en", "zh"])
def test_unanswered_question_after_a_repair(screen, flag):
    run = Run(screen(f"balsadm recover{flag}"))
    shown = run.screen.show(Report(next_steps=ways_back(ASIDE, None, Note("key-loss.merge", {"member": "m1"}))))
    situation = run.survey(set_back(scenes.shop()))
    shown.output.show_choices(run.report.menu(situation))
    shown.output.note("question.history")
    shown.check()


def test_a_question_about_another_copy_has_a_headline(screen):
    run, data = Run(screen("balsadm recover")), scenes.shop()
    run.survey(set_back(data))
    run.screen.show(Report(result=scenes.member_done("m3")))
    run.hand_over(with_copies(found("/var/lib/etcd.old/member", data.ours, data.theirs))).check(2 * ONE_SCREEN)


def test_declining_a_possible_loss_claims_no_loss(screen):
    old = scenes.shop().base.create("/jobs/", 1)
    now = old.fork().write({b"/jobs/0": None}).beat(3)
    run = Run(screen("balsadm recover --from m1"), source="m1")
    run.survey(with_copies(found("/var/lib/etcd.bak/member", now, old, relation=Relation.CONTAINED)))
    run.screen.check()


@pytest.mark.parametrize("flag", ["", " --lang=zh"], ids=["en", "zh"])
def test_a_new_cluster_id_is_named_before_a_merge(screen, flag):
    facts = replace(set_back(scenes.shop()), recorded_id="8032b7add94605a8")
    Run(screen(f"balsadm recover{flag}")).hand_over(facts).check()


def with_hosts(facts, **fields):
    return replace(facts, members=tuple(replace(item, host=replace(item.host, **fields)) for item in facts.members))


@pytest.mark.parametrize("flag", ["", " --lang=zh"], ids=["en", "zh"])
@pytest.mark.parametrize("cause", ["expired", "early", "descriptors"])
def test_rejected_clients(screen, cause, flag):
    command = "ss -tnp state established" if cause == "descriptors" else "journalctl -n 50 -u etcd"
    facts = {"limit": 1024, "client": "10.0.0.7"}
    rejected = RejectedClients(cause=cause, command=command, clients=("10.0.0.7", "10.0.0.8"), facts=facts)
    Run(screen(f"balsadm recover{flag}")).hand_over(with_hosts(HEALTHY, rejected_clients=rejected)).check()


def test_an_unknown_fatal_line_comes_before_what_the_files_show(screen):
    death = MemberDiagnosis(member="m3", host="10.0.0.3", log_line="panic: something new", is_fatal=True)
    run = Run(screen("balsadm recover"))
    run.plan(with_diagnoses(site("up", "up", "empty"), death), LostWrites(), scenes.member_steps("m3"))
    run.screen.check()


def test_replaced_data_that_was_not_found(screen):
    unread = Unread(source="copies", about="", reason="", is_fault=False, is_replaced_data=True)
    Run(screen("balsadm recover")).conclude(replace(HEALTHY, unread=(unread,)), has_changed=False).check()
