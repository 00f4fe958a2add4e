"""`balsadm ui` in a real browser: with and without JavaScript, light and dark, by keyboard, with malicious keys."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from balsad.client import Client
from balsad.testing import Member
from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.balsadm.pages import Pages, balsadm_ui
from tests.kit.clients.browser import CHROMIUM, Browser

pytestmark = [
    pytest.mark.long,
    pytest.mark.slow,
    pytest.mark.skipif(not CHROMIUM, reason="no Chromium: apt-get install chromium"),
]

HOSTILE = {
    b"<script>document.title='owned'</script>": b"<script>document.title='owned'</script>",
    b"\"'><img src=x onerror=document.title='owned'>": b"\"'><img src=x onerror=document.title='owned'>",
    b"javascript:document.title='owned'": b"</pre><svg onload=document.title='owned'>",
    b"&lt;b&gt;": b"&lt;b&gt; &amp;",
    "a\u202egnp.exe".encode(): "\u202ereversed\u2066".encode(),
    b"\xff\xfe": b"\xff\xfe\x00\x01",
    b"two\nlines\t\r": b"two\nlines",
    "ключ עברית 键".encode(): "значение שלום 值".encode(),
}
PAGES = (
    "",
    "keys",
    "keys?prefix=/odd/",
    "key?key=/app/config",
    "changes",
    "changes?prefix=/&from=1",
    "backups",
    "findings",
    "charts",
    "keys?prefix=config",
    "keys?at=3q",
    "edit?key=/app/config",
)


@pytest.fixture(scope="module")
def member() -> Iterator[Member]:
    with Member(name="m1") as member:

        async def fill(client: Client) -> None:
            for level in ("info", "debug", "info"):
                await client.kv.put("/app/config", json.dumps({"level": level, "port": 80}))
            for number in range(230):
                await client.kv.put(f"/services/s{number:03}/address", f"10.0.0.{number}")
            for key, value in HOSTILE.items():
                await client.kv.put(b"/odd/" + key, value)

        member.call(fill)
        yield member


@pytest.fixture(scope="module")
def pages(member: Member, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Pages]:
    with balsadm_ui(tmp_path_factory.mktemp("ui"), "--endpoints", member.endpoint, "--allow-changes") as pages:
        yield pages


@pytest.fixture(scope="module")
def browser(pages: Pages) -> Iterator[Browser]:
    with Browser() as browser:
        browser.open(pages.way_in)
        browser.until("location.search === '' && !!document.querySelector('.cards')")
        yield browser


@pytest.fixture(autouse=True)
def plain_look(browser: Browser) -> None:
    browser.set()


@pytest.mark.parametrize("script", [True, False])
def test_ui_every_page_works_with_and_without_script(browser: Browser, pages: Pages, script: bool) -> None:
    browser.set(script=script)
    for path in PAGES:
        browser.open(pages.address + path)
        assert browser.text("h1"), path
        assert browser.texts("header nav a") == ["Overview", "Keys", "Changes", "Charts", "Backups", "Findings"]
        assert not browser.complaints(), path
    browser.open(pages.address + "keys?prefix=/services/")
    assert len(browser.texts("tbody tr")) == 100
    browser.click("[rel=next]")
    browser.click("[rel=next]")
    assert browser.texts("tbody td:first-child")[-1] == "s229/"
    browser.click("tbody a")
    assert browser.text("tbody a") == "address"


@pytest.mark.parametrize("script", [True, False])
def test_ui_no_key_and_no_value_becomes_markup(browser: Browser, pages: Pages, script: bool) -> None:
    browser.set(script=script)
    for path in ("keys?prefix=/odd/", "changes?prefix=/odd/&from=1"):
        browser.open(pages.address + path)
        addresses = browser.run("[...document.querySelectorAll('tbody a')].map(one => one.href)")
        assert all(address.startswith(pages.address) for address in addresses)
        for address in addresses:
            browser.open(address)
            if "/keys" in address:  # a key with a slash in it
                browser.click("tbody a")
            assert browser.run("document.title") != "owned", address
            assert browser.run("document.querySelectorAll('main :is(script, img, b, [onload], [onerror])').length") == 0
            assert not browser.complaints()
    for value in ("/odd/&lt;b&gt;", "/odd/ключ עברית 键"):
        browser.open(f"{pages.address}key?key={browser.run(f'encodeURIComponent({json.dumps(value)})')}")
        assert browser.text("pre.value").encode() == HOSTILE[value.removeprefix("/odd/").encode()]
        assert browser.text("h1") == value


# How far text stands out from what is behind it, for all text of a page. Source: WCAG 2.2, 1.4.3.
FAINT = """(() => {
  const numbers = (text) => text.match(/[\\d.]+/g).map(Number);
  const light = (rgb) => {
    const [r, g, b] = rgb.map((one) => one / 255 <= 0.04045 ? one / 255 / 12.92 : ((one / 255 + 0.055) / 1.055) ** 2.4);
    return 0.2126 * r + 0.7152 * g + 0.0722 * b;
  };
  const behind = (one) => {
    for (; one; one = one.parentElement) {
      const found = numbers(getComputedStyle(one).backgroundColor);
      if (found.length < 4 || found[3] > 0) return found;
    }
    return [255, 255, 255];
  };
  const faint = [];
  for (const one of document.querySelectorAll("body *")) {
    const text = [...one.childNodes].filter((node) => node.nodeType === 3).map((node) => node.data.trim()).join("");
    if (!text || !one.checkVisibility()) continue;
    const [a, b] = [light(numbers(getComputedStyle(one).color)), light(behind(one))].sort((x, y) => y - x);
    if ((a + 0.05) / (b + 0.05) < 4.5) faint.push(`${text}: ${((a + 0.05) / (b + 0.05)).toFixed(1)}`);
  }
  return faint;
})()"""


@pytest.mark.parametrize("dark", [False, True])
def test_ui_text_has_contrast_in_light_and_dark_and_fits_a_phone(browser: Browser, pages: Pages, dark: bool) -> None:
    browser.set(dark=dark, width=360)
    for path in (*PAGES, "rollback?prefix=/app/&to=2"):
        browser.open(pages.address + path)
        assert browser.run(FAINT) == [], path
        assert browser.run("document.documentElement.scrollWidth") <= 360, path


def test_ui_is_usable_by_keyboard(browser: Browser, pages: Pages) -> None:
    browser.open(pages.address)
    browser.press("Tab")
    assert browser.run("document.activeElement.innerText") == "Skip to content"
    assert browser.run("document.activeElement.getBoundingClientRect().left") >= 0, "it is seen where it has the focus"
    for _ in range(2):
        browser.press("Tab")
    browser.press("Enter", loads=True)
    assert browser.text("h1") == "Keys"
    while browser.run("document.activeElement.name") != "prefix":
        browser.press("Tab")
    assert browser.run("parseFloat(getComputedStyle(document.activeElement).outlineWidth)") >= 2
    browser.type("/app/")
    browser.press("Enter", loads=True)
    assert browser.texts("tbody a") == ["config"]
    unlabelled = "[...document.querySelectorAll('input:not([type=hidden])')].filter(one => !one.labels.length).length"
    assert browser.run(unlabelled) == 0


def test_ui_shows_versions_with_differences(browser: Browser, pages: Pages) -> None:
    browser.open(pages.address + "key?key=/app/config")

    assert browser.text("pre.value") == json.dumps({"level": "info", "port": 80}, indent=2)
    assert len(browser.texts(".versions li")) == 3
    assert browser.run("document.querySelector('.versions .deleted').textContent").strip() == '-  "level": "debug",'
    assert browser.run("document.querySelector('.versions .added').textContent").strip() == '+  "level": "info",'
    browser.click(".versions li:nth-child(2) a")
    assert '"debug"' in browser.text("pre.value")


def test_ui_shows_changes_live(browser: Browser, pages: Pages, member: Member) -> None:
    browser.open(pages.address + "changes?prefix=/live/")
    browser.run("window.same = true")
    member.put("/live/one", "1")

    browser.until("document.querySelector('tbody')?.innerText.includes('/live/one')")
    assert browser.run("window.same"), "the page was renewed, not loaded again"


def test_ui_shows_since_when_the_cluster_is_unreachable(browser: Browser, pages: Pages) -> None:
    browser.open(pages.address)
    browser.run("window.fetch = () => Promise.reject(new Error('gone')), document.getElementById('main').dataset.renew")
    browser.until("document.getElementById('lost')?.innerText.startsWith('No response since ')")
    assert browser.run("document.getElementById('main').classList.contains('old')")


def test_ui_writes_a_value_after_confirmation_by_name(browser: Browser, pages: Pages, member: Member) -> None:
    member.put("/edited", "one\ntwo\n")
    browser.open(pages.address + "key?key=/edited")
    browser.click(".does a[href^='/edit']")
    browser.run("document.querySelector('textarea').value = 'one\\n2\\n'")
    browser.click("form.edit button")
    assert "+2" in browser.text(".difference")
    assert member.get("/edited") == b"one\ntwo\n"
    browser.run("document.querySelector('[name=name]').focus()")
    browser.type(member.endpoint)
    browser.press("Enter", loads=True)
    assert member.get("/edited") == b"one\n2\n"


def test_ui_rolls_back_after_showing_the_plan_and_confirmation_by_name(
    browser: Browser, pages: Pages, member: Member
) -> None:
    for value in ("good", "bad"):
        member.put("/put/back", value)
    browser.open(pages.address + "key?key=/put/back")
    browser.click(".versions .button")
    assert browser.text("form button") == "Write this key"
    assert "+good" in browser.text(".difference")

    for name in ("other", member.endpoint):
        assert member.get("/put/back") == b"bad"
        browser.run("document.querySelector('[name=name]').focus()")
        browser.type(name)
        browser.press("Enter", loads=True)
    assert "Restored /put/back" in browser.text(".notice")
    assert member.get("/put/back") == b"good"


# ---- who may look


def test_ui_refuses_foreign_hosts_foreign_origins_and_missing_tokens(pages: Pages) -> None:
    assert pages.ask("/keys").status == 403
    assert pages.ask("/?token=guessed").status == 403
    assert pages.ask("/keys", cookie="balsadm=guessed").status == 403
    assert pages.ask("/", host="example.com").status == 421
    assert pages.ask("/", origin="http://example.com").status == 403


def test_ui_of_one_cluster_is_read_only_by_default(member: Member, tmp_path: Path) -> None:
    with balsadm_ui(tmp_path, "--endpoints", member.endpoint) as pages:
        first = pages.ask(f"/?token={pages.token}")
        assert first.status == 200
        assert {"HttpOnly", "SameSite=Strict"} <= set(first.headers["set-cookie"].split("; "))
        assert pages.ask(f"/?token={pages.token}").status == 403, "it lets in once"

        cookie = first.headers["set-cookie"].partition(";")[0]
        response = pages.ask("/key?key=/app/config", cookie=cookie)
        assert response.status == 200
        assert "default-src 'none'" in response.headers["content-security-policy"]
        assert "/rollback" not in response.text
        own = {"cookie": cookie, "origin": pages.address.rstrip("/")}
        for path in ("/rollback?key=/app/config&to=2", "/rollback"):
            assert "read-only" in pages.ask(path, "POST", "plan=x", **own).text
        for headers in ({"cookie": cookie}, {**own, "origin": "http://example.com"}, {**own, "origin": "null"}):
            assert pages.ask("/rollback", "POST", "plan=x", **headers).status == 403


def test_ui_shows_backups_and_their_contents(member: Member, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("BALSAD_CONFIG", str(tmp_path / "clusters.toml"))
    monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path / "state"))
    for value in ("first", "second"):
        member.put("/kept/key", value)
    assert balsadm("backup", "run", "--endpoints", member.endpoint).code == 0
    member.put("/kept/key", "third")

    with balsadm_ui(tmp_path, "--endpoints", member.endpoint, "--allow-changes") as pages, Browser() as browser:
        browser.set()
        browser.open(pages.way_in)
        browser.until("location.search === '' && !!document.querySelector('.cards')")
        browser.open(pages.address + "backups")
        browser.until("!!document.querySelector('.square.good')")
        browser.click(".square")
        assert "backup:" in browser.run("document.querySelector('[name=at]').value")
        browser.open(pages.address + "key?key=/kept/key&at=backup:latest")
        assert browser.text("pre.value") == "second"
        browser.click(".versions li:nth-child(2) a")
        assert browser.text("pre.value") == "first"
        browser.click(".versions .button")
        browser.run("document.querySelector('[name=name]').focus()")
        browser.type(member.endpoint)
        browser.press("Enter", loads=True)
    assert member.get("/kept/key") == b"first"


def test_ui_changes_opens_with_earlier_changes(browser: Browser, pages: Pages) -> None:
    browser.open(pages.address + "changes?prefix=/app/config")

    browser.until("document.querySelectorAll('tbody tr').length === 3")
    assert browser.texts("tbody .badge") == ["changed", "changed", "added"]


def test_ui_gives_a_key_the_full_width_of_a_phone(browser: Browser, pages: Pages) -> None:
    browser.set(width=360)
    browser.open(pages.address + "keys?prefix=/odd/")

    assert browser.run("document.querySelector('tbody a').getBoundingClientRect().width") > 270
    assert browser.run("[...document.querySelectorAll('.wide')].every(box => box.scrollWidth <= box.clientWidth)")


def test_ui_keeps_a_leading_newline_of_a_value(browser: Browser, pages: Pages, member: Member) -> None:
    member.put("/newline", "\n first\n")
    browser.open(pages.address + "key?key=/newline")

    assert browser.run("document.querySelector('pre.value').textContent") == "\n first\n"
