"""--listen-ui-urls: the web UI served by a member, with the visitor's own credentials."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from balsad.base.ports import HeldPort
from balsad.client import Client
from balsad.client.messages import Permission
from balsad.testing import Member
from tests.kit.balsadm.pages import Pages
from tests.kit.certs.authority import Authority
from tests.kit.clients.browser import CHROMIUM, Browser
from tests.kit.waiting import wait_until

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def pages() -> Iterator[tuple[Member, Pages]]:
    port = HeldPort()
    address = f"http://127.0.0.1:{port.number}"
    with Member(f"--listen-ui-urls={address}", name="m1") as member:
        member.put("/open/key", "1")
        member.put("/closed/key", "2")
        yield member, Pages(f"{address}/", "")
    port.release()


def cookie_of(pages: Pages, body: str) -> str:
    response = pages.request("/", "POST", body, origin=pages.address.rstrip("/"))
    return response.headers.get("set-cookie", "").partition(";")[0]


def test_ui_of_a_member_is_disabled_by_default() -> None:
    with Member() as member:
        assert Pages(f"{member.url}/", "").request("/keys").status == 404


def test_ui_of_a_member_applies_the_permissions_of_the_visitor(pages: tuple[Member, Pages]) -> None:
    member, site = pages
    guest = site.request("/").headers["set-cookie"].partition(";")[0]
    assert "closed/" in site.request("/keys?prefix=/", cookie=guest).text

    async def turn_on_users(client: Client) -> None:
        for name in ("root", "reader"):
            await client.auth.user_add(name, "secret")
        await client.auth.role_add("open")
        await client.auth.role_grant_permission("open", Permission.READ, "/open/", prefix=True)
        await client.auth.user_grant_role("root", "root")
        await client.auth.user_grant_role("reader", "open")
        await client.auth.enable()

    member.call(turn_on_users)

    assert "Log in" in site.request("/keys", cookie=guest).text, "a session without a user has ended"
    assert not cookie_of(site, "user=reader&password=guessed")
    reader = cookie_of(site, "user=reader&password=secret")
    assert "/key?key=/open/key" in site.request("/keys?prefix=/open/", cookie=reader).text
    closed = site.request("/key?key=/closed/key", cookie=reader)
    assert "permission denied" in closed.text
    root = cookie_of(site, "user=root&password=secret")
    assert "<pre" in site.request("/key?key=/closed/key", cookie=root).text
    assert "read-only" in site.request("/rollback?key=/open/key&to=2", cookie=root).text


def test_ui_of_a_member_does_not_bypass_client_certificates(tmp_path: Path) -> None:
    """As Kubernetes runs etcd: no users, and a certificate for each client."""
    ca = Authority()
    (tmp_path / "ca.pem").write_bytes(ca.pem)
    for name, data in zip(("cert", "key"), ca.issue_pem("m1"), strict=True):
        (tmp_path / name).write_bytes(data)
    port = HeldPort()
    address = f"http://127.0.0.1:{port.number}"
    files = [f"--cert-file={tmp_path}/cert", f"--key-file={tmp_path}/key", f"--trusted-ca-file={tmp_path}/ca.pem"]
    with Member(f"--listen-ui-urls={address}", "--client-cert-auth", *files):
        response = Pages(f"{address}/", "").request("/keys")
        assert "set-cookie" not in response.headers
        assert "requires client certificates" in response.text
    port.release()


def test_ui_of_a_member_refuses_unauthenticated_visitors_and_uses_the_browser_language(
    pages: tuple[Member, Pages],
) -> None:
    site = pages[1]
    assert site.request("/", host="example.com").status == 421
    assert site.request("/", origin="http://example.com").status == 403
    assert 'lang="zh"' in site.request("/", accept_language="fr, zh-CN;q=0.8, en;q=0.5").text


@pytest.mark.long
@pytest.mark.skipif(not CHROMIUM, reason="no Chromium: apt-get install chromium")
def test_ui_of_a_member_draws_its_last_hour(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("balsad.balsadm.ui.samples.INTERVAL_S", 0.5)
    port = HeldPort()
    address = f"http://127.0.0.1:{port.number}/"
    with Member(f"--listen-ui-urls={address[:-1]}") as member, Browser() as browser:
        browser.set()
        for number in range(50):
            member.put("/key", str(number))
        browser.open(address)
        browser.until("!!document.querySelector('.cards')")

        def has_sampled_writes() -> bool:
            """The line of the write rate is flat until it has both a sample with writes and one without."""
            browser.open(address + "charts")
            current, peak = browser.text(".card:nth-child(2) strong"), browser.text(".card:nth-child(2) p")
            return current == "0/s" and peak != "peak 0/s"

        wait_until(has_sampled_writes)
        assert browser.run("document.querySelectorAll('svg.line polyline').length") >= 3
        assert browser.run("document.querySelector('.card:nth-child(2) polyline').getBoundingClientRect().height") > 50
        assert not browser.complaints()
    port.release()
