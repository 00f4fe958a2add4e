"""The editor in a real browser, on real etcd: typed text stays with the revision from which it began."""

from __future__ import annotations

import signal
from collections.abc import Iterator
from dataclasses import dataclass

import pytest

from balsad.client.sync import Client
from tests.kit.balsadm.pages import balsadm_ui
from tests.kit.clients.browser import CHROMIUM, Browser
from tests.kit.processes.servers import Member, real, start
from tests.kit.waiting import TIMEOUT_S, wait_until

pytestmark = [
    pytest.mark.long,
    pytest.mark.slow,
    pytest.mark.real,
    pytest.mark.skipif(not CHROMIUM, reason="no Chromium: apt-get install chromium"),
]


@dataclass
class Editor:
    browser: Browser
    address: str
    member: Member
    client: Client

    def begin(self, key: str, text: str) -> None:
        self.client.put(key, "original")
        self.browser.open(f"{self.address}key?key={key}")
        self.browser.click(".actions a[href^='/edit']")
        self.browser.fill("textarea", text)

    def preview(self) -> None:
        self.browser.click("form.edit button")

    def confirm(self) -> None:
        self.browser.fill("[name=name]", self.member.client_url)
        self.browser.click("form.tools button")


@pytest.fixture(scope="module")
def editor(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Editor]:
    directory = tmp_path_factory.mktemp("ui")
    with (
        start(real(), directory / "data") as member,
        Client([member.client_url], timeout=TIMEOUT_S) as client,
        balsadm_ui(directory, "--endpoints", member.client_url, "--allow-changes") as pages,
        Browser() as browser,
    ):
        browser.open(pages.login_url)
        browser.until("!!document.querySelector('.cards')")
        yield Editor(browser, pages.address, member, client)


@pytest.mark.parametrize("script", [False, True])
def test_going_back_from_a_preview_does_not_overwrite_another_write(editor: Editor, script: bool) -> None:
    browser, key = editor.browser, f"/back/{script}"
    browser.set(script=script)
    editor.begin(key, "mine")
    editor.preview()
    editor.client.put(key, "theirs")

    browser.go(-1)
    assert browser.value("textarea") == "mine"
    editor.preview()

    assert (browser.value("textarea"), browser.value("[name=plan]")) == ("mine", None)
    assert "-theirs" in browser.text(".difference")

    editor.client.put(key, "third")
    browser.reload()
    editor.preview()
    assert ("-third" in browser.text(".difference"), browser.value("[name=plan]")) == (True, None)
    editor.preview()
    editor.confirm()
    assert editor.client.get(key) == b"mine"


def test_the_text_survives_a_reload_and_the_way_back_and_forward(editor: Editor) -> None:
    browser = editor.browser
    browser.set()
    editor.begin("/kept", "first")
    browser.reload()
    assert browser.value("textarea") == "first"

    editor.preview()
    browser.go(-1)
    browser.go(1)
    browser.reload()
    assert "+first" in browser.text(".difference")
    browser.click("main a.button")
    assert browser.value("textarea") == "first"
    browser.fill("textarea", "second")
    editor.preview()
    editor.client.delete("/kept")
    editor.confirm()

    assert (browser.value("textarea"), editor.client.get("/kept")) == ("second", None)


def test_the_text_and_the_form_for_a_time_survive_an_outage(editor: Editor) -> None:
    browser, process = editor.browser, editor.member.process
    browser.set(script=False)
    editor.begin("/outage", "typed")
    process.send_signal(signal.SIGSTOP)
    try:
        editor.preview()
        assert (bool(browser.text(".notice.bad")), browser.value("textarea")) == (True, "typed")
        browser.open(editor.address + "keys")
        assert (bool(browser.text(".notice.bad")), browser.value("[name=at]")) == (True, "")
    finally:
        process.send_signal(signal.SIGCONT)
    editor.member.wait_healthy()

    browser.go(-1)
    wait_until(lambda: browser.value("[name=plan]") or browser.reload())
    editor.confirm()
    assert editor.client.get("/outage") == b"typed"
