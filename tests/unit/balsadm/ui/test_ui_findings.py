"""The findings page lists the guards' actions, escaped as text."""

from __future__ import annotations

import asyncio
from dataclasses import asdict
from types import SimpleNamespace

from balsad.balsadm.doctor.checks import diagnose
from balsad.balsadm.texts import Texts
from balsad.balsadm.ui.findings import page
from balsad.balsadm.ui.layout import finding_items, findings
from balsad.balsadm.ui.visit import CheckResults
from tests.kit.balsadm.scenes import site


class DataSource:
    async def findings(self, cluster_state: str = "") -> CheckResults:
        return CheckResults([], guard_actions=lambda texts: [texts("guard.why.full"), "<m2>"])


def test_the_page_lists_guard_actions() -> None:
    visit = SimpleNamespace(texts=Texts("zh"), source=DataSource())
    shown = str(asyncio.run(page(visit)).body)
    assert "<li>数据库已满。</li><li>&lt;m2&gt;</li>" in shown


def test_symptoms_do_not_repeat_the_situation_of_their_cause() -> None:
    facts = {"situation": {"id": "scaled-down", "members": "m2, m3"}}
    cause = {"id": "pod-not-member", "about": "m1", "severity": "error", "remedy": "", "facts": facts}
    symptom = {**cause, "about": "m2", "cause": {"id": "pod-not-member", "about": "m1"}}

    assert str(findings(Texts("en"), CheckResults([cause], symptoms=[symptom]))).count("m2, m3") == 1


def test_members_with_the_same_symptom_share_a_sentence() -> None:
    (cause,) = diagnose(site("up", "empty", "empty"), ("no-leader", "member-down"))
    symptoms = [{**asdict(symptom), "cause": {"id": cause.id, "about": cause.about}} for symptom in cause.symptoms]

    assert "m2 and m3 are stopped." in str(findings(Texts("en"), CheckResults([asdict(cause)], symptoms=symptoms)))


def test_members_with_the_same_fault_share_an_item_with_all_remedies() -> None:
    common = {"id": "not-enabled", "severity": "warning"}
    found = [{**common, "about": f"m{n}", "remedy": f"ssh h{n}", "facts": {"host": f"h{n}"}} for n in (1, 2)]

    (item,) = finding_items(Texts("en"), CheckResults(found))

    assert "m2 (h2)" in str(item)
    assert "<code>ssh h1</code><code>ssh h2</code>" in str(item)
