"""The content of the pages of `balsadm ui`, requested over HTTP because no script is involved."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from html import unescape
from pathlib import Path

import pytest

from balsad.base.ports import HeldPort
from balsad.client import Client
from balsad.client.messages import Permission
from balsad.testing import Member
from tests.kit.balsadm.pages import Pages, balsadm_ui
from tests.kit.waiting import wait_until

pytestmark = pytest.mark.slow

SHORT_LIVES = 12
BETWEEN = 400


def page_text(pages: Pages, path: str, cookie: str, **headers: str) -> str:
    """The text of a page, as it is read."""
    text = pages.request(path, cookie=cookie, **headers).text
    return " ".join(unescape(re.sub(r"<[^>]+>", " ", text)).split())


def until(pages: Pages, path: str, cookie: str, wanted: str) -> str:
    """The text of a page, once it has what takes a moment to be found."""
    return wait_until(
        lambda: re.search(wanted, text := page_text(pages, path, cookie)) and text,
        lambda: page_text(pages, path, cookie),
        interval_s=0.2,
    )


@pytest.fixture(scope="module")
def session(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[Member, Pages, str]]:
    with Member(name="m1") as member:
        member.put("/app/database/url", "x" * 40)
        member.put("/other", "1")
        directory = tmp_path_factory.mktemp("ui")
        with balsadm_ui(directory, "--endpoints", member.endpoint, "--allow-changes") as pages:
            yield member, pages, pages.log_in()


def test_ui_shows_quota_usage(session: tuple[Member, Pages, str]) -> None:
    until(session[1], "/", session[2], r"Space used \d+ kB of the 2\.1 GB quota \(< 1%\)")


@pytest.mark.parametrize("path", ["/edit?key=/missing", "/value?key=/missing", "/rollback?key=/other"])
def test_ui_explains_a_missing_key_or_time(session: tuple[Member, Pages, str], path: str) -> None:
    response = session[1].request(path, cookie=session[2])

    assert response.status == 400
    assert re.search(r"balsadm --endpoints=\S+ history /", response.text)


def test_ui_lists_skipped_checks(session: tuple[Member, Pages, str]) -> None:
    """Endpoints alone name no place for backups."""
    until(session[1], "/", session[2], "Not checked: [^:]*backups")


def test_ui_finds_names_that_contain_a_word_with_their_sizes(session: tuple[Member, Pages, str]) -> None:
    text = page_text(session[1], "/keys?prefix=DataBase", session[2])
    assert "/app/database/url 40 B" in text
    assert "/other" not in text


def test_ui_accepts_its_own_number_format_and_shows_errors_at_the_field(
    session: tuple[Member, Pages, str],
) -> None:
    member, pages, cookie = session
    revision = member.put("/grouped", "old")
    member.put("/grouped", "new")
    spaced = f"{revision:04}"[:1] + "%E2%80%AF" + f"{revision:04}"[1:]
    assert "Historical view: revision" in page_text(pages, f"/key?key=/grouped&at={spaced}", cookie)
    for path in ("/keys?at=3q", "/key?key=/grouped&at=3q", "/changes?from=3q"):
        page = pages.request(path, cookie=cookie).text
        assert re.search(r'<label class="time wrong">.*value="3q".*role="alert"', page), path


@pytest.mark.long
def test_ui_shows_the_version_of_a_short_lived_key(session: tuple[Member, Pages, str]) -> None:
    member, pages, cookie = session

    async def fill(client: Client) -> list[int]:
        revisions = []
        for number in range(SHORT_LIVES):
            revisions.append((await client.kv.put(f"/short/{number}", "alive")).header.revision)
            await client.kv.delete(f"/short/{number}")
            for _ in range(BETWEEN):
                await client.kv.put("/filler", "")
        return revisions

    for number, revision in enumerate(member.call(fill)):
        text = page_text(pages, f"/key?key=/short/{number}&at={revision}", cookie)
        assert text.count("added") == 1


def test_ui_restores_an_object_from_before_its_deletion_began(session: tuple[Member, Pages, str]) -> None:
    member, pages, cookie = session
    key = "/registry/configmaps/test/a"

    def value(**metadata: object) -> str:
        named = {"name": "a", "namespace": "test", **metadata}
        return json.dumps({"kind": "ConfigMap", "apiVersion": "v1", "metadata": named})

    whole = member.put(key, value())
    marked = member.put(key, value(deletionTimestamp="2026-12-18T15:00:00Z"))

    async def delete(client: Client) -> None:
        await client.kv.delete(key)

    member.call(delete)
    text = page_text(pages, f"/rollback?key={key}&to={marked}", cookie)
    assert f"Roll back to revision {f'{whole:,}'.replace(',', ' ')} " in text
    assert "was already being deleted" in text


def test_ui_shows_the_rollback_summary_above_the_key_list(session: tuple[Member, Pages, str]) -> None:
    member, pages, cookie = session
    revision = member.put("/many/0", "old")
    for number in range(12):
        member.put(f"/many/{number}", "new")
    path = f"/rollback?prefix=/many/&to={revision}"
    page = pages.request(path, cookie=cookie).text
    plan = re.search(r'name="plan" value="([^"]+)"', page)
    assert plan is not None
    assert ">Write 1 and delete 11 keys</button>" in page
    assert page.index("<form") < page.index("<table") < page.index('<span class="added">+old')

    own = {"cookie": cookie, "origin": pages.address.rstrip("/")}
    refused = pages.request("/rollback", "POST", f"plan={plan[1]}&name=other", **own).text
    assert 0 < refused.index('role="alert"') < refused.index("<table")
    assert member.get("/many/0") == b"new"


def test_ui_compares_from_the_earlier_time_to_the_later(session: tuple[Member, Pages, str]) -> None:
    member, pages, cookie = session
    revision = member.put("/order/a", "1")
    member.call(lambda client: client.kv.delete("/order/a"))

    for times in (f"to={revision}", f"from={revision + 1}&to={revision}"):
        assert "added: 0, changed: 0, deleted: 1" in page_text(pages, f"/changes?prefix=/order/&{times}", cookie)


def test_ui_pages_through_all_versions_of_a_key(session: tuple[Member, Pages, str]) -> None:
    member, pages, cookie = session
    revisions = [member.put("/busy", str(number)) for number in range(103)]

    first = pages.request("/key?key=/busy&versions=100&stored=1", cookie=cookie).text
    next_url = unescape(re.search(r'href="([^"]+)" rel="next"', first)[1])
    second = pages.request(next_url, cookie=cookie).text

    assert "100 of the 103 versions" in first
    assert "stored=1" in next_url
    assert [int(number) for number in re.findall(r'<li data-id="(\d+)"', first + second)] == revisions[::-1]


def test_ui_shows_whole_names_below_a_partial_prefix(session: tuple[Member, Pages, str]) -> None:
    assert " database/ " in page_text(session[1], "/keys?prefix=/app/da", session[2])


def test_ui_opens_while_no_member_responds_in_the_browser_s_language(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    port = HeldPort()
    monkeypatch.delenv("BALSAD_LANG", raising=False)
    with balsadm_ui(tmp_path, "--endpoints", f"http://127.0.0.1:{port.number}", language="") as pages:
        cookie = pages.log_in()
        assert "No member is responding" in page_text(pages, "/", cookie)
        assert "没有成员响应" in page_text(pages, "/", cookie, accept_language="zh-CN,zh;q=0.9,en;q=0.8")
    port.release()


def test_ui_shows_a_user_what_they_may_read(tmp_path: Path) -> None:
    with Member("--bcrypt-cost=4") as member:
        member.put("/app/a", "1")

        async def turn_on_users(client: Client) -> None:
            for name in ("root", "reader"):
                await client.auth.user_add(name, "secret")
            await client.auth.role_add("app")
            await client.auth.role_grant_permission("app", Permission.READ, "/app/", prefix=True)
            await client.auth.user_grant_role("root", "root")
            await client.auth.user_grant_role("reader", "app")
            await client.auth.enable()

        member.call(turn_on_users)
        with balsadm_ui(tmp_path, "--endpoints", member.endpoint, "--user", "reader:secret") as pages:
            cookie = pages.log_in()
            page = pages.request("/keys", cookie=cookie).text
            assert 'name="prefix"' in page
            assert 'href="/keys?prefix=/app/"' in page
            assert "/key?key=/app/a" in pages.request("/keys?prefix=/app/", cookie=cookie).text
