"""A plan changes a member that its finding is about, and a repair that has failed is not advised as if it were new."""

import os
from dataclasses import replace

import pytest

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.cluster.failed_repairs import forget_failures, read_failures, record_failure
from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.doctor.checks import diagnose
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.operations.engine.intent import Intent, require_touched
from balsad.balsadm.output.failure import way_out
from balsad.balsadm.survey.situations import situations
from balsad.balsadm.survey.table.actions import RecoverMember
from balsad.balsadm.survey.table.repair_checks import failure_key, members_at_fault
from balsad.balsadm.texts import LANGUAGES, Texts
from tests.kit.balsadm.surveys import survey

DAMAGED = survey("up", "up", "damaged")
THIRD = DAMAGED.members[2]


def test_a_plan_that_changes_only_other_members_is_rejected():
    at_fault = members_at_fault(DAMAGED, situations(DAMAGED)[0])

    with pytest.raises(Problem) as raised:
        require_touched(Intent(hosts=(MemberHost(name="m1"), MemberHost(name="m2")), removed=(2,)), at_fault)

    assert (raised.value.id, raised.value.facts["members"]) == ("plan-misses-fault", "m3")


@pytest.mark.parametrize(
    "intent",
    [
        Intent(hosts=(MemberHost(name="m3"),)),
        Intent(removed=(int(THIRD.id, 16),)),
        Intent(joined=(KnownMember(name="renamed", peer_urls=THIRD.peer_urls),)),
        Intent(hosts=(MemberHost(name="m1"),), is_new_cluster=True),
        Intent(clears_alarm="NOSPACE"),
    ],
)
def test_a_plan_for_that_member_or_for_the_whole_cluster_is_accepted(intent):
    assert require_touched(intent, [THIRD]) is None


@pytest.mark.parametrize("language", LANGUAGES)
def test_the_advice_says_that_its_repair_has_failed(language, tmp_path, monkeypatch):
    monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path))
    texts = Texts(language)

    def advice(facts):
        (finding,) = diagnose(replace(facts, failed_repairs=read_failures()), ["member-down"])
        fields = finding.facts["situation"]
        return fields.get("failed_at"), way_out(texts, fields, finding.remedy)[0].condition.written(texts)

    first = advice(DAMAGED)
    record_failure(key := failure_key(DAMAGED, RecoverMember("m3")))

    failed_at, text = advice(DAMAGED)
    assert failed_at in text
    assert text.endswith(first[1])
    assert advice(replace(DAMAGED, title="other")) == first
    assert advice(survey("up", "damaged", "up"))[0] is None
    forget_failures([key])
    assert advice(DAMAGED) == first


def test_an_old_failure_does_not_count(tmp_path, monkeypatch):
    monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path))
    (tmp_path / "failed").mkdir()
    for name in ("old", "recent"):
        (tmp_path / "failed" / name).touch()
    os.utime(tmp_path / "failed/old", (0, 0))

    assert read_failures().keys() == {"recent"}
