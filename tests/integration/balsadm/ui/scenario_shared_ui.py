"""A shared `balsadm ui` in a real browser, in a sandbox: on an address that is not loopback, with a trusted CA."""

from __future__ import annotations

import json
import re
import sys
from pathlib import Path

from balsad.client.messages import Permission
from balsad.client.sync import Client
from balsad.testing import Member
from tests.kit.balsadm.pages import Pages, balsadm_ui
from tests.kit.certs.authority import Authority
from tests.kit.clients.browser import Browser
from tests.kit.hosts.network import SUBNET, command
from tests.kit.waiting import TIMEOUT_S, wait_until

ADDRESS = f"{SUBNET}.254"
LOGIN_FORM = "!!document.querySelector('form.login') && !document.getElementById('lost')"


def trust(ca: Authority) -> None:
    """Install a CA by Chromium's policy, which only this sandbox sees."""
    command("mount", "-t", "tmpfs", "tmpfs", "/etc/chromium")
    policies = Path("/etc/chromium/policies/managed")
    policies.mkdir(parents=True)
    (policies / "ca.json").write_text(json.dumps({"CACertificates": ["".join(ca.pem.decode().splitlines()[1:-1])]}))


def add_users(client: Client) -> None:
    for key in ("/app/config", "/app/Ключ", "/secret/config", "/shared/config"):
        client.put(key, "value")
    for name in ("root", "ann"):
        client.auth.user_add(name, "secret")
    client.auth.role_add("app")
    client.auth.role_grant_permission("app", Permission.READWRITE, "/app/", prefix=True)
    client.auth.role_grant_permission("app", Permission.READ, "/shared/config")
    client.auth.user_grant_role("root", "root")
    client.auth.user_grant_role("ann", "app")
    client.auth.enable()


def log_in(browser: Browser, user: str, password: str) -> None:
    browser.until(f"{LOGIN_FORM} && document.readyState === 'complete'")
    browser.fill("[name=user]", user)
    browser.fill("[name=password]", password)
    browser.click("form.login button")


def browse_without_denied_requests(browser: Browser, pages: Pages, root: Client, log: Path) -> None:
    browser.open(pages.address + "key?key=/app/config")
    log_in(browser, "ann", "secret")
    browser.shows("/app/config", "h1")
    browser.open(pages.address + "keys?prefix=CONFIG")
    browser.shows("/shared/config")
    assert browser.texts("tbody a") == ["/app/config", "/shared/config"]
    browser.open(pages.address + "keys?prefix=ключ")
    browser.shows("/app/Ключ")
    browser.open(pages.address + "keys")
    browser.shows("shared/")
    assert browser.texts("tbody a") == ["app/", "shared/"]
    for path in ("", "changes?prefix=/app/"):
        browser.open(pages.address + path)
    assert browser.run("fetch('/alive').then(response => response.status)") == 204

    root.put("/last", "")
    wait_until(lambda: "/last" in log.read_text())
    # Leaving a page cancels its requests.
    denied = [line for line in log.read_text().splitlines() if not re.search('"(OK|Canceled|DeadlineExceeded)"', line)]
    assert not denied, denied


def return_to_the_editor_after_a_new_password(browser: Browser, pages: Pages, root: Client) -> None:
    browser.open(pages.address + "edit?key=/app/config")
    browser.fill("textarea", "typed")
    root.auth.user_change_password("ann", "other")
    log_in(browser, "ann", "other")
    browser.until("document.querySelector('textarea')?.value === 'typed'")


def close_without_authentication(browser: Browser, pages: Pages, root: Client) -> None:
    browser.open(pages.address + "keys?prefix=/app/")
    root.auth.disable()
    browser.until(LOGIN_FORM)
    for user, password in (("anyone", "anything"), ("ann", "other")):
        browser.open(pages.address + "key?key=/secret/config")
        log_in(browser, user, password)
        assert "Authentication is disabled" in browser.text(".notice.bad")
    root.auth.enable()


def outlive_the_password_of_the_operator(browser: Browser, pages: Pages, root: Client) -> None:
    browser.open(pages.address + "key?key=/secret/config")
    log_in(browser, "root", "secret")
    browser.shows("value", "pre")
    root.auth.user_change_password("root", "changed")
    log_in(browser, "root", "changed")
    browser.shows("value", "pre")


def main(directory: Path) -> None:
    directory.mkdir(exist_ok=True)
    # A new device would configure itself later, and Chromium cancels its requests when the network changes.
    command("ip", "link", "set", "lo", "up")
    command("ip", "address", "add", f"{ADDRESS}/32", "dev", "lo")
    ca, log = Authority(directory), directory / "audit.log"
    trust(ca)
    cert, key = ca.issue("ui", [ADDRESS])
    with Member(f"--audit-log-path={log}", "--bcrypt-cost=4") as member:
        with Client([member.url], timeout=TIMEOUT_S) as client:
            add_users(client)
        flags = ("--endpoints", member.endpoint, "--user=root:secret", "--allow-changes")
        flags += ("--ui-cert", cert, "--ui-key", key, "--command-timeout=60s", "--dial-timeout=60s")
        with (
            Client([member.url], user="root", password="secret", timeout=TIMEOUT_S).connect() as root,
            balsadm_ui(directory, *flags, listen=f"{ADDRESS}:0") as pages,
            Browser("--no-proxy-server") as browser,
        ):
            browser.set()
            browse_without_denied_requests(browser, pages, root, log)
            return_to_the_editor_after_a_new_password(browser, pages, root)
            close_without_authentication(browser, pages, root)
            outlive_the_password_of_the_operator(browser, pages, root)


if __name__ == "__main__":
    main(Path(sys.argv[2]))
