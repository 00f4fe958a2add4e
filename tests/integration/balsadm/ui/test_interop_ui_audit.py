"""The audit log in a member's web UI: same results as `balsadm audit`, only for users who may read all keys."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from balsad.base.ports import HeldPort
from balsad.client import Client
from balsad.client.messages import Permission
from balsad.testing import Member
from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.balsadm.pages import Pages
from tests.kit.clients.browser import CHROMIUM, Browser
from tests.kit.waiting import wait_until

pytestmark = pytest.mark.slow
ODD = "/odd/<img src=x onerror=alert(1)>\u202e"


@pytest.fixture
def member(tmp_path: Path) -> Iterator[tuple[Member, Pages, Path]]:
    port = HeldPort()
    address = f"http://127.0.0.1:{port.number}"
    log = tmp_path / "audit.log"
    with Member(f"--listen-ui-urls={address}", f"--audit-log-path={log}", "--bcrypt-cost=4", name="m1") as started:
        for key in ("/app/1", "/app/10", ODD):
            started.put(key, "value")
        yield started, Pages(f"{address}/", ""), log
    port.release()


async def turn_on_users(client: Client) -> None:
    for name in ("root", "reader"):
        await client.auth.user_add(name, "secret")
    await client.auth.role_add("all-keys")
    await client.auth.role_grant_permission("all-keys", Permission.READWRITE, "/", prefix=True)
    await client.auth.user_grant_role("root", "root")
    await client.auth.user_grant_role("reader", "all-keys")
    await client.auth.enable()


def log_in(site: Pages, user: str) -> str:
    response = site.request("/", "POST", f"user={user}&password=secret", origin=site.address.rstrip("/"))
    return response.headers["set-cookie"].partition(";")[0]


def found(site: Pages, query: str, wanted: str) -> str:
    """The page, once the log has an entry: it is written some 30 ms after the response."""
    cookie = site.request("/").headers["set-cookie"].partition(";")[0]
    return wait_until(
        lambda: wanted in (text := site.request(f"/audit?{query}", cookie=cookie).text) and text, wanted, interval_s=0.1
    )


@pytest.mark.skipif(not CHROMIUM, reason="no Chromium: apt-get install chromium")
@pytest.mark.long
def test_ui_audit_in_a_browser_without_script(member: tuple[Member, Pages, Path]) -> None:
    site = member[1]
    found(site, "", "/odd/")
    with Browser() as browser:
        browser.set(script=False)
        browser.open(site.address)
        browser.until("!!document.querySelector('.cards')")
        browser.open(f"{site.address}audit")
        browser.until("document.querySelectorAll('tbody tr').length >= 3")
        assert browser.run("document.querySelectorAll('main img').length") == 0
        assert "\\u202e" in browser.text("tbody")
        browser.run("document.querySelector('input[name=key]').focus()")
        browser.type("/app/1")
        browser.press("Enter", loads=True)
        assert [row.split()[3:5] for row in browser.texts("tbody tr")] == [["Put", "/app/1"]]
        assert not browser.complaints()


@pytest.mark.long
def test_ui_audit_finds_what_balsadm_audit_finds(member: tuple[Member, Pages, Path]) -> None:
    _, site, log = member
    found(site, "", "/odd/")
    for name in ("/app/1", "/app/", "/app"):
        entries = balsadm("-w", "json", "audit", name, "--log", log).json["result"]["entries"]
        text = found(site, f"key={name}", "<main")
        assert text.count("<tr><td") == len(entries) == {"/app/1": 1, "/app/": 2, "/app": 0}[name]
    assert "/app/1" not in found(site, "call=delete", "No matching entries")
    assert "<code>soon</code> is not a valid time" in found(site, "since=soon", "is not a valid time")


def test_ui_audit_requires_root(member: tuple[Member, Pages, Path]) -> None:
    started, site, _ = member
    found(site, "", "/odd/")
    guest = site.request("/").headers["set-cookie"].partition(";")[0]
    started.call(turn_on_users)
    assert "Log in" in site.request("/audit", cookie=guest).text
    reader, root = log_in(site, "reader"), log_in(site, "root")
    refused = site.request("/audit", cookie=reader)
    assert "role root" in refused.text and "/app/1" not in refused.text
    assert "/audit" not in site.request("/key?key=/app/1", cookie=reader).text
    assert "/audit?key=/app/1" in site.request("/key?key=/app/1", cookie=root).text
    assert "/app/1" in site.request("/audit?user=", cookie=root).text


def test_ui_session_ends_when_the_password_changes(tmp_path: Path) -> None:
    port = HeldPort()
    address = f"http://127.0.0.1:{port.number}"
    flags = f"--listen-ui-urls={address}", f"--audit-log-path={tmp_path / 'audit.log'}"
    with Member(*flags, users={"root": "secret"}) as member:
        site = Pages(f"{address}/", "")
        cookie = log_in(site, "root")
        assert 'action="/audit"' in site.request("/audit", cookie=cookie).text

        member.call(lambda client: client.auth.user_change_password("root", "other"))

        assert 'class="login"' in site.request("/audit", cookie=cookie).text
    port.release()


def test_ui_session_ends_when_authentication_is_disabled() -> None:
    port = HeldPort()
    address = f"http://127.0.0.1:{port.number}"
    with Member(f"--listen-ui-urls={address}", users={"root": "secret"}) as member:
        site = Pages(f"{address}/", "")
        cookie = log_in(site, "root")

        member.call(lambda client: client.auth.disable())

        assert site.request("/keys", cookie=cookie).headers["x-session"] == "none"
    port.release()
