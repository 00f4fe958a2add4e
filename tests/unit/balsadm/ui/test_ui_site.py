"""The site responds to errors, even if its error page cannot be rendered."""

import asyncio
from types import SimpleNamespace

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.texts import Texts
from balsad.balsadm.ui.site import Site


def missing_text(self, text_id, /, **fields):
    raise KeyError(text_id)


def test_a_request_gets_status_500_if_no_message_can_be_rendered(monkeypatch):
    monkeypatch.setattr(Texts, "__call__", missing_text)

    async def request_start_page():
        status = asyncio.get_running_loop().create_future()
        request = SimpleNamespace(method="GET", path="/", query="", headers={"host": "localhost"}, secure=False)
        responder = SimpleNamespace(closed=False, respond=lambda code, headers, body: status.set_result(code))
        Site(title="prod", cookie="session", tabs=()).handle(request, responder)
        return await asyncio.wait_for(status, 120)

    assert asyncio.run(request_start_page()) == 500


def test_a_suggested_command_selects_the_cluster_of_the_site():
    async def refuse(user, password):
        raise Problem("unreachable", endpoints="http://127.0.0.1:1", reason="connection refused")

    async def request_start_page():
        page = asyncio.get_running_loop().create_future()
        request = SimpleNamespace(method="GET", path="/", query="", headers={"host": "localhost"}, secure=False)
        responder = SimpleNamespace(closed=False, respond=lambda code, headers, body: page.set_result(body))
        Site(title="test", cookie="session", tabs=(), log_in=refuse, selection=["-C", "test"]).handle(
            request, responder
        )
        return await asyncio.wait_for(page, 120)

    assert b"balsadm -C test doctor" in asyncio.run(request_start_page())
