"""The history in a real browser and in `balsadm history`: true times, counts and sources."""

from __future__ import annotations

import json
import time
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import datetime
from pathlib import Path

import pytest

from balsad.balsadm.backup.targets import Target, open_target
from balsad.client import delete_request, put_request
from balsad.client.sync import Client
from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.balsadm.following import archiving
from tests.kit.balsadm.pages import balsadm_ui
from tests.kit.clients.browser import CHROMIUM, Browser
from tests.kit.fakes.object_store import Habits, object_store
from tests.kit.hosts.recover_hosts import operated
from tests.kit.processes.servers import real, start
from tests.kit.waiting import TIMEOUT_S, wait_until

pytestmark = [
    pytest.mark.long,
    pytest.mark.slow,
    pytest.mark.real,
    pytest.mark.skipif(not CHROMIUM, reason="no Chromium: apt-get install chromium"),
]


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    with Browser() as browser:
        browser.set()
        yield browser


@pytest.fixture
def client(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Client]:
    """A client of the cluster "prod"."""
    monkeypatch.setenv("BALSAD_CONFIG", str(tmp_path / "clusters.toml"))
    monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path / "state"))
    with (
        start(real(), tmp_path / "data", "--unsafe-no-fsync") as member,
        Client([member.client_url], timeout=TIMEOUT_S) as client,
    ):
        (tmp_path / "clusters.toml").write_text(f'[clusters.prod]\nendpoints = ["{member.client_url}"]\n')
        yield client


@contextmanager
def site(browser: Browser, directory: Path) -> Iterator[str]:
    with balsadm_ui(directory, "--allow-changes", "--command-timeout=60s") as pages:
        browser.open(pages.login_url.replace("?", "charts?"))
        browser.shows("Charts", "h1")
        yield pages.address
        browser.open("about:blank")


def set_target(cluster_file: Path, url: object, settings: dict[str, str] | None = None) -> None:
    with cluster_file.open("a") as file:
        file.write(f'\n[clusters.prod.backup]\ntarget = "{url}"\n')
        file.writelines(f"{name} = {json.dumps(value)}\n" for name, value in (settings or {}).items())


def directory_target(directory: Path) -> Target:
    (directory / "target").mkdir()
    set_target(directory / "clusters.toml", directory / "target")
    return open_target(str(directory / "target"), {}, {})


def history(name: str) -> dict:
    return balsadm("history", name, "-w", "json").json["result"]


def put_all(client: Client, prefix: str, count: int) -> None:
    for first in range(0, count, 100):
        client.kv.txn(
            success=[put_request(f"{prefix}{number}", "") for number in range(first, min(count, first + 100))]
        )


def undo(browser: Browser, row: int) -> None:
    browser.click(f"tbody tr:nth-child({row}) .undo")
    browser.fill("[name=name]", "prod")
    browser.click("form.tools button")


def test_each_deleting_request_is_one_row_with_its_count_and_prefix(browser, client, tmp_path):
    for prefix, count in {"/small/": 50, "/large/": 1000, "/swap/old": 10}.items():
        put_all(client, prefix, count)
    for key in ("/键/一", "/键/丁", "/one", "/two"):
        client.put(key, "")
    for _ in range(1100):  # The keys are counted at every second revision.
        client.put("/busy", "")
    for prefix in ("/small/", "/large/", "/键/", "/one", "/two"):
        client.delete_prefix(prefix)
    added = [put_request(f"/swap/new{number}", "") for number in range(50)]
    client.kv.txn(success=[delete_request("/swap/old", prefix=True), *added])
    expected = [("/swap/old", 10), ("/two", 1), ("/one", 1), ("/键/", 2), ("/large/", 1000), ("/small/", 50)]

    assert [(deletion["prefix"], deletion["count"]) for deletion in history("/")["deletions"]] == expected
    with site(browser, tmp_path) as address:
        browser.open(address + "changes?show=deletions")
        counts = [int(text.replace("\u202f", "")) for text in browser.texts("tbody td:nth-child(4)")]
        assert list(zip(browser.texts("tbody .key"), counts, strict=True)) == expected
        undo(browser, 6)
    assert (len(client.get_prefix("/small/")), client.get_prefix("/large/")) == (50, {})


def test_the_first_backup_appears_on_s3_and_has_the_value_of_a_compacted_key(browser, client, tmp_path):
    client.put("/gone", "backed up")
    with object_store(Habits()) as (url, settings), site(browser, tmp_path) as address:
        browser.open(address + "backups")
        browser.shows("There are no backups yet")
        set_target(tmp_path / "clusters.toml", url, settings)
        assert balsadm("backup", "run").code == 0
        browser.shows(f"Full backups in {url}: 1")
        client.kv.compact(client.kv.delete("/gone").header.revision)

        (version,) = history("/gone")["versions"]
        assert (version["value"], "time" in version, "time_before" in version) == ("backed up", False, True)
        assert balsadm("get", "/gone", "--at", version["point"]).out == "backed up\n"
        browser.open(address + "key?key=/gone")
        browser.click("a[href*=stored]")
        browser.click(".versions a")
        assert browser.text("pre.value") == "backed up"


def test_a_revision_in_a_gap_has_a_range_of_times(browser, client, tmp_path):
    target = directory_target(tmp_path)
    with archiving(client.endpoints, target, tmp_path / "first") as archiver:
        archiver.wait_until_stored(client.kv.put("/key", "early").header.revision)
        recorded = client.kv.put("/key", "recorded").header.revision
        archiver.wait_until_stored(recorded)
    in_gap = client.kv.put("/key", "in the gap").header.revision
    written_at = time.time()
    client.delete("/key")
    assert balsadm("backup", "run").code == 0
    client.kv.compact(client.kv.put("/other", "").header.revision)

    version = next(version for version in history("/key")["versions"] if version["revision"] == in_gap)
    after, before = (datetime.fromisoformat(version[name]).timestamp() for name in ("time_after", "time_before"))
    assert after <= written_at <= before
    with site(browser, tmp_path) as address:
        browser.open(f"{address}key?key=/key&stored=1")
        versions = browser.texts(".versions li > :first-child")
        browser.click(f".versions [data-id='{in_gap}'] a")
        assert (browser.text("pre.value"), "written between" in browser.text(".past")) == ("in the gap", True)
        assert browser.texts(".versions li > :first-child") == versions


def test_deletions_and_versions_from_before_a_restore_are_found(browser, tmp_path, monkeypatch):
    with operated(tmp_path, "3.5", monkeypatch, size=1) as cluster:
        endpoints = [host.client_url for host in cluster.hosts]
        target = directory_target(tmp_path)
        with Client(endpoints, timeout=TIMEOUT_S) as client, archiving(endpoints, target, tmp_path / "run") as archiver:
            archiver.wait_until_stored(client.kv.put("/other", "").header.revision)
            put_all(client, "/app/", 3)
            archiver.wait_until_stored(client.kv.delete("/app/", prefix=True).header.revision)
        with site(browser, tmp_path) as address:
            restored = balsadm("restore", "latest", "--yes")
            assert restored.code == 0, restored.error

            assert [(item["count"], item["timeline"]) for item in history("/app/")["deletions"]] == [(3, "1")]
            assert [version["deleted"] for version in history("/app/1")["versions"]] == [True, False]
            browser.open(address + "key?key=/app/1&stored=1")
            wait_until(lambda: len(browser.texts(".versions li")) == 2 or browser.reload())

            def is_undone() -> bool:
                """The UI drops a preview when it notices the cluster's new ID."""
                browser.open(address + "changes?show=deletions")
                undo(browser, 1)
                return browser.text("h1") == "Done"

            wait_until(is_undone, lambda: browser.text("main"))
        with Client(endpoints, timeout=TIMEOUT_S) as client:
            assert len(client.get_prefix("/app/")) == 3
