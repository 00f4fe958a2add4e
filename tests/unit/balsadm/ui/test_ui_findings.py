"""The findings page lists the guards' actions, escaped as text."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

from balsad.balsadm.texts import Texts
from balsad.balsadm.ui.findings import page
from balsad.balsadm.ui.layout import finding
from balsad.balsadm.ui.visit import Checked


class DataSource:
    async def findings(self, standing: str = "") -> Checked:
        return Checked([], did=lambda texts: [texts("guard.why.full"), "<m2>"])


def test_the_page_lists_guard_actions() -> None:
    visit = SimpleNamespace(texts=Texts("zh"), source=DataSource())
    shown = str(asyncio.run(page(visit)).body)
    assert "<li>数据库已满。</li><li>&lt;m2&gt;</li>" in shown


def test_symptoms_do_not_repeat_the_situation_of_their_cause() -> None:
    facts = {"situation": {"id": "scaled-down", "members": "m2, m3"}}
    cause = {"id": "pod-not-member", "about": "m1", "severity": "error", "remedy": "", "facts": facts}
    symptom = {**cause, "about": "m2", "cause": {"id": "pod-not-member", "about": "m1"}}

    assert str(finding(Texts("en"), cause, [symptom])).count("m2, m3") == 1
