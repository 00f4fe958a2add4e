"""How long the Keys and Changes pages of `balsadm ui` take to open, in Chromium, for a cluster with many keys.

    python -m bench.web_ui    takes about a minute; needs Chromium and `make etcds`

A page is open once it shows its first rows. Each is opened for the first time, so nothing is cached. The CPU time is
that of the UI and the server together. The exit code is 0 if each page opens within 2 s.
"""

from __future__ import annotations

import argparse
import sys
import tempfile
from pathlib import Path
from typing import Final

from balsad.client import put_request
from balsad.client.sync import Client
from bench.harness.cpu import Meter
from tests.kit.balsadm.pages import balsadm_ui
from tests.kit.clients.browser import Browser
from tests.kit.processes.servers import balsad, real, start

LIMIT_S: Final = 2.0
KEYS_PER_REQUEST: Final = 128
PAGES: Final = ("keys", "changes")
_KINDS: Final = ("pods", "events", "leases", "secrets")


def fill(url: str, count: int) -> None:
    with Client([url], timeout=120) as client:
        for first in range(0, count, KEYS_PER_REQUEST):
            numbers = range(first, min(count, first + KEYS_PER_REQUEST))
            keys = (f"/registry/{_KINDS[number % 4]}/ns-{number // 4 % 200:03}/obj-{number:07}" for number in numbers)
            client.kv.txn(success=[put_request(key, "x" * 100) for key in keys])


def measure(browser: Browser, directory: Path, url: str, server_pid: int, page: str) -> Meter:
    """Open a page in a newly started UI."""
    with balsadm_ui(directory, "--endpoints", url) as pages:
        browser.open(pages.login_url)
        # Until the checks of the Overview have finished, it refreshes every second.
        browser.until("document.getElementById('main')?.dataset.refresh > 1")
        with Meter([server_pid, pages.pid]) as meter:
            browser.open(pages.address + page)
            browser.until("!!document.querySelector('tbody a')")
        browser.open("about:blank")
    return meter


def main() -> int:
    parser = argparse.ArgumentParser(
        prog="python -m bench.web_ui", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--keys", type=int, default=300_000, help="number of keys (default: %(default)s)")
    parser.add_argument("--server", choices=("etcd", "balsad"), default="etcd", help="default: %(default)s")
    arguments = parser.parse_args()
    program = real(recent=True) if arguments.server == "etcd" else balsad()
    slowest_s = 0.0
    with (
        tempfile.TemporaryDirectory() as scratch,
        start(program, Path(scratch) / "data", "--unsafe-no-fsync") as member,
        Browser() as browser,
    ):
        fill(member.client_url, arguments.keys)
        for page in PAGES:
            meter = measure(browser, Path(scratch), member.client_url, member.process.pid, page)
            slowest_s = max(slowest_s, meter.seconds)
            print(f"{page:8} {meter.seconds:.2f} s, CPU {meter.servers_s:.2f} s, others {meter.others:.2f} cores")
    return 0 if slowest_s <= LIMIT_S else 1


if __name__ == "__main__":
    sys.exit(main())
