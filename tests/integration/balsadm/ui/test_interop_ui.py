"""`balsadm ui` in a real browser: with and without JavaScript, light and dark, by keyboard, with malicious keys."""

from __future__ import annotations

import json
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from balsad.client import Client, put_request
from balsad.testing import Member
from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.balsadm.forks import save_snapshot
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
        browser.open(pages.login_url)
        browser.until("location.search === '' && !!document.querySelector('.cards')")
        yield browser


@pytest.fixture(autouse=True)
def default_display(browser: Browser) -> None:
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
        addresses = browser.run("[...document.querySelectorAll('tbody a')].map(element => element.href)")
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
    unlabelled = (
        "[...document.querySelectorAll('input:not([type=hidden])')].filter(input => !input.labels.length).length"
    )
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
    assert browser.run("window.same"), "the page was refreshed, not loaded again"


def test_ui_shows_since_when_the_cluster_is_unreachable(browser: Browser, pages: Pages) -> None:
    browser.open(pages.address)
    browser.run("window.fetch = () => Promise.reject(new Error('gone')), true")
    browser.until("document.getElementById('lost')?.innerText.startsWith('No response since ')")
    assert browser.run("document.getElementById('main').classList.contains('old')")


def test_ui_writes_a_value_after_confirmation_by_name(browser: Browser, pages: Pages, member: Member) -> None:
    member.put("/edited", "one\ntwo\n")
    browser.open(pages.address + "key?key=/edited")
    browser.click(".actions a[href^='/edit']")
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


# ---- refreshing


def test_ui_refreshes_while_text_is_selected(browser: Browser, pages: Pages, member: Member) -> None:
    browser.open(pages.address)
    browser.click("tbody td:last-child", loads=False, count=3)
    selected = browser.run("getSelection().toString()")
    assert member.endpoint in selected

    revision = member.put("/refreshed", "1")

    browser.until(f"[...document.querySelectorAll('.card strong')].some(value => value.innerText === '{revision}')")
    assert browser.run("getSelection().toString()") == selected


def test_ui_refreshes_while_typing_and_keeps_input_and_focus(browser: Browser, pages: Pages, member: Member) -> None:
    def write_and_wait(key: str) -> None:
        member.put(key, "1")
        browser.until(f"document.querySelector('tbody').innerText.includes('{key}')")

    member.put("/typing/first", "1")
    browser.open(pages.address + "changes?prefix=/typing/")
    browser.until("!!document.querySelector('tbody a')")
    browser.click("[name=from]", loads=False)
    browser.type("2h")
    write_and_wait("/typing/second")
    assert browser.run("[document.activeElement.name, document.activeElement.value]") == ["from", "2h"]

    while browser.run("document.activeElement.innerText") != "/typing/second":
        browser.press("Tab")
    write_and_wait("/typing/third")
    assert browser.run("document.activeElement.innerText") == "/typing/second"
    assert browser.run("document.querySelector('[name=from]').value") == "2h"


# ---- writing


def confirm(browser: Browser, member: Member, *, clicks: int = 1) -> None:
    browser.click("[name=name]", loads=False)
    browser.type(member.endpoint)
    browser.click("form.tools button", count=clicks)


def test_ui_undoes_one_deletion_from_changes_and_writes_once(browser: Browser, pages: Pages, member: Member) -> None:
    keys = [f"/undo/orders/{number:03}" for number in range(120)]
    member.put("/undo/other", "old")
    member.call(lambda client: client.kv.txn(success=[put_request(key, key) for key in keys]))
    member.call(lambda client: client.kv.delete("/undo/orders/", prefix=True))
    member.call(lambda client: client.kv.delete("/undo/other"))
    revision = member.put(keys[0], "recreated")

    browser.open(pages.address + "changes?prefix=/undo/")
    browser.until("document.querySelectorAll('tbody tr').length === 5")
    assert browser.texts("tbody td:nth-child(4)") == ["1", "1", "120", "120", "1"]
    browser.click("tbody tr:nth-child(3) .undo")
    assert browser.text(".steps span") == "Rows 1 to 100 of 119"
    browser.click("[rel=next]")
    assert browser.texts("tbody td:first-child") == keys[101:]
    plan_id = browser.run("document.querySelector('[name=plan]').value")
    confirm(browser, member, clicks=2)

    browser.until("document.querySelector('h1').innerText === 'Done'")
    undo = browser.run("document.querySelector('main a[href^=\"/rollback\"]').getAttribute('href')")
    repeated = f"fetch('/rollback', {{method: 'POST', body: 'plan={plan_id}'}}).then(response => response.text())"
    assert undo.replace("&", "&amp;") in browser.run(repeated)
    assert [member.get(key) for key in keys] == [b"recreated", *(key.encode() for key in keys[1:])]
    assert member.get("/undo/other") is None
    assert member.put("/undo/end", "") == revision + 2, "the keys were written by one transaction"


def test_ui_lists_earlier_deletions_with_undo(browser: Browser, pages: Pages, member: Member) -> None:
    for name in "ab":
        member.put(f"/earlier/{name}", name)
    member.call(lambda client: client.kv.delete("/earlier/", prefix=True))

    browser.open(pages.address + "changes?prefix=/earlier/&show=deletions")
    browser.click(".undo")

    assert browser.texts("tbody td:first-child") == ["/earlier/a", "/earlier/b"]


def test_ui_rolls_back_to_a_file_as_it_is_now(browser: Browser, pages: Pages, member: Member, tmp_path: Path) -> None:
    snapshot, older = tmp_path / "snap.db", tmp_path / "older.db"
    member.put("/file/a", "old")
    save_snapshot(member.endpoint, older)
    shutil.copy(older, snapshot)
    browser.open(f"{pages.address}keys?prefix=/file/&at=file:{snapshot}")
    for key in ("/file/a", "/file/b"):
        member.put(key, "new")
    browser.click("a.button")
    save_snapshot(member.endpoint, snapshot)
    member.put("/file/a", "broken")

    confirm(browser, member)
    assert browser.text("h1") == "Nothing was written"
    browser.click("a.button")
    confirm(browser, member)

    assert [member.get("/file/a"), member.get("/file/b")] == [b"new", b"new"]


def test_ui_keeps_the_typed_text_after_a_conflict(browser: Browser, pages: Pages, member: Member) -> None:
    original = "wide\u3000space\r\nno\u00a0break\r\n"
    member.put("/conflict", original)
    browser.open(pages.address + "key?key=/conflict")
    assert json.loads(browser.run("document.querySelector('[data-copy]').dataset.copy")) == original
    browser.click(".actions a[href^='/edit']")
    browser.click("textarea", loads=False)
    browser.type("typed\n")
    browser.click("form.edit button")
    member.put("/conflict", "other\r\n")

    confirm(browser, member)
    assert browser.text(".notice").startswith("Nothing was written")
    assert member.get("/conflict") == b"other\r\n"
    browser.click("form.edit button")
    confirm(browser, member)

    assert member.get("/conflict") == f"{original}typed\r\n".encode()


# ---- access control


def test_ui_refuses_foreign_hosts_foreign_origins_and_missing_tokens(pages: Pages) -> None:
    assert pages.request("/keys").status == 403
    assert pages.request("/?token=guessed").status == 403
    assert pages.request("/keys", cookie="balsadm=guessed").status == 403
    assert pages.request("/", host="example.com").status == 421
    assert pages.request("/", origin="http://example.com").status == 403


def test_ui_of_one_cluster_is_read_only_by_default(member: Member, tmp_path: Path) -> None:
    with balsadm_ui(tmp_path, "--endpoints", member.endpoint) as pages:
        first = pages.request(f"/?token={pages.token}")
        assert first.status == 200
        assert {"HttpOnly", "SameSite=Strict"} <= set(first.headers["set-cookie"].split("; "))
        assert pages.request(f"/?token={pages.token}").status == 403, "the token is single-use"

        cookie = first.headers["set-cookie"].partition(";")[0]
        response = pages.request("/key?key=/app/config", cookie=cookie)
        assert response.status == 200
        assert "default-src 'none'" in response.headers["content-security-policy"]
        assert "/rollback" not in response.text
        own = {"cookie": cookie, "origin": pages.address.rstrip("/")}
        for path in ("/rollback?key=/app/config&to=2", "/rollback"):
            assert "read-only" in pages.request(path, "POST", "plan=x", **own).text
        for headers in ({"cookie": cookie}, {**own, "origin": "http://example.com"}, {**own, "origin": "null"}):
            assert pages.request("/rollback", "POST", "plan=x", **headers).status == 403


def test_ui_shows_backups_and_their_contents(member: Member, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("BALSAD_CONFIG", str(tmp_path / "clusters.toml"))
    monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path / "state"))
    for value in ("first", "second"):
        member.put("/kept/key", value)
    assert balsadm("backup", "run", "--endpoints", member.endpoint).code == 0
    member.put("/kept/key", "third")

    with balsadm_ui(tmp_path, "--endpoints", member.endpoint, "--allow-changes") as pages, Browser() as browser:
        browser.set()
        browser.open(pages.login_url)
        browser.until("location.search === '' && !!document.querySelector('.cards')")
        browser.open(pages.address + "backups")
        browser.until("!!document.querySelector('.square.good')")
        browser.click(".square")
        assert "backup:" in browser.run("document.querySelector('[name=at]').value")
        browser.open(pages.address + "key?key=/kept/key&at=backup:latest")
        assert browser.text("pre.value") == "second"
        browser.click(".versions li:nth-child(2) a")
        assert browser.text("pre.value") == "first"
        browser.click(".versions li:nth-child(2) .button")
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
