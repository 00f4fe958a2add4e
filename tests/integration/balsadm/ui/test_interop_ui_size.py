"""The web UI with 1,000,000 keys, in a real browser, on balsad and on real etcd."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from pathlib import Path

import pytest

from balsad.client import Client, put_request
from tests.kit.balsadm.pages import balsadm_ui
from tests.kit.clients.browser import CHROMIUM, Browser
from tests.kit.processes.servers import Program, balsad, real, start

KEYS = 1_000_000
AT_ONCE = 128

pytestmark = [
    pytest.mark.soak(release=False),
    pytest.mark.skipif(not CHROMIUM, reason="no Chromium: apt-get install chromium"),
]


def key_of(number: int) -> str:
    return f"/registry/{('pods', 'events', 'leases', 'secrets')[number % 4]}/ns-{number // 4 % 200:03}/obj-{number:07}"


async def fill(url: str) -> None:
    async with Client([url]) as client:

        async def put(first: int) -> None:
            for at in range(first * AT_ONCE, KEYS, 8 * AT_ONCE):
                numbers = range(at, min(KEYS, at + AT_ONCE))
                await client.kv.txn(success=[put_request(key_of(number), f"{number}") for number in numbers])

        await asyncio.gather(*map(put, range(8)))


@pytest.mark.timeout(3600)
@pytest.mark.parametrize("server", [balsad, real])
def test_ui_stays_usable_with_a_million_keys(server: Callable[[], Program], tmp_path: Path) -> None:
    with start(server(), tmp_path / "data", "--unsafe-no-fsync") as member:
        asyncio.run(fill(member.client_url))
        with balsadm_ui(tmp_path, "--endpoints", member.client_url) as pages, Browser() as browser:
            browser.set()
            browser.open(pages.login_url)
            browser.until("location.search === '' && !!document.querySelector('.cards')")

            for script in (True, False):
                browser.set(script=script)
                # Each time the list is read from the beginning.
                browser.open(f"{pages.address}keys?prefix=/registry/&since={int(time.time())}")
                browser.until("!!document.querySelector('tbody a')")
                browser.until("/: 1.000.000/.test(document.querySelector('main .sub')?.innerText)", 600)
                assert browser.texts("tbody a") == ["events/", "leases/", "pods/", "secrets/"]
                assert browser.texts("tbody td:nth-child(2)") == ["250\u202f000"] * 4
                browser.click("tbody tr:nth-child(3) a")
                assert len(browser.texts("tbody tr")) == 100
                browser.click("[rel=next]")
                browser.click("tbody tr:last-child a")
                assert browser.texts("tbody a")[0] == "obj-0000796"
                browser.click("tbody a")
                assert browser.text("pre.value") == "796"
