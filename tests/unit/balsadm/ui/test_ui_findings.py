"""The findings page lists the guards' actions, escaped as text."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

from balsad.balsadm.texts import Texts
from balsad.balsadm.ui.findings import page
from balsad.balsadm.ui.visit import Checked


class DataSource:
    async def findings(self, standing: str = "") -> Checked:
        return Checked([], did=lambda texts: [texts("guard.why.full"), "<m2>"])


def test_the_page_lists_guard_actions() -> None:
    visit = SimpleNamespace(texts=Texts("zh"), source=DataSource())
    shown = str(asyncio.run(page(visit)).body)
    assert "<li>数据库已满。</li><li>&lt;m2&gt;</li>" in shown
