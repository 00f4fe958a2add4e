"""Remote access to `balsadm ui` requires TLS and an etcd user, whose permissions limit what is shown.

This machine's hostname stands in for a remote address; the tests require that it is not actually reachable remotely.
"""

from __future__ import annotations

import socket
from pathlib import Path

import pytest

from balsad.client import Client
from balsad.client.messages import Permission
from balsad.client.sync import Client as SyncClient
from balsad.testing import Member
from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.balsadm.pages import balsadm_ui
from tests.kit.certs.authority import Authority

NAME = socket.gethostname()


def resolves_to_loopback() -> bool:
    try:
        return socket.gethostbyname(NAME).startswith("127.") and NAME != "localhost"
    except OSError:
        return False


pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(not resolves_to_loopback(), reason="the name of this machine is no loopback address"),
]


@pytest.fixture
def certificate(tmp_path: Path) -> list[str]:
    """The flags that name it."""
    flags = []
    for flag, data in zip(("--ui-cert", "--ui-key"), Authority().issue_pem(NAME), strict=True):
        path = tmp_path / f"{flag}.pem"
        path.write_bytes(data)
        flags += [flag, str(path)]
    return flags


@pytest.fixture(autouse=True)
def isolated_config(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("BALSAD_CONFIG", str(tmp_path / "clusters.toml"))
    monkeypatch.setenv("BALSAD_LANG", "en")


def test_ui_remote_access_needs_tls_and_users(certificate: list[str], tmp_path: Path) -> None:
    with Member() as member:
        ui = ("ui", "--listen", f"{NAME}:0", "--endpoints", member.endpoint)
        bare = balsadm(*ui)
        assert (bare.code, "--ui-cert" in bare.error) == (3, True)
        without_users = balsadm(*ui, *certificate)
        assert (without_users.code, "Authentication is disabled" in without_users.error) == (3, True)
        foreign = balsadm(*ui, "--ui-cert", tmp_path / "none", "--ui-key", tmp_path / "none")
        assert (foreign.code, "no such file" in foreign.error) == (2, True)


@pytest.mark.long
def test_ui_remote_access_applies_the_permissions_of_the_user(certificate: list[str], tmp_path: Path) -> None:
    with Member() as member:
        member.put("/open/key", "1")
        member.put("/closed/key", "2")

        async def turn_on_users(client: Client) -> None:
            for name in ("root", "reader"):
                await client.auth.user_add(name, "secret")
            await client.auth.role_add("open")
            await client.auth.role_grant_permission("open", Permission.READ, "/open/", prefix=True)
            await client.auth.user_grant_role("root", "root")
            await client.auth.user_grant_role("reader", "open")
            await client.auth.enable()

        member.call(turn_on_users)
        flags = ("--endpoints", member.endpoint, "--user", "root:secret", "--allow-changes", *certificate)
        flags += ("--command-timeout=60s",)  # Checking a password takes seconds on a busy machine.
        with balsadm_ui(tmp_path, *flags, listen=f"{NAME}:0") as pages:
            own = {"origin": pages.address.rstrip("/")}
            assert "set-cookie" not in pages.request("/", "POST", "user=reader&password=wrong", **own).headers
            login = pages.request("/", "POST", "user=reader&password=secret", **own)
            assert "Secure" in login.headers["set-cookie"].split("; ")
            own["cookie"] = login.headers["set-cookie"].partition(";")[0]

            assert "/key?key=/open/key" in pages.request("/keys?prefix=/open/", **own).text
            assert "permission denied" in pages.request("/keys?prefix=/closed/", **own).text
            for path in ("/backups", "/findings"):
                assert pages.request(path, **own).status == 404
            for when in ("backup:latest", f"file:{member.data_dir}"):
                assert "is not a valid revision" in pages.request(f"/key?key=/closed/key&at={when}", **own).text
            assert "set-cookie" in pages.request("/leave", "POST", "x=", **own).headers
            assert "Log in" in pages.request("/keys", **own).text

            login = pages.request("/", "POST", "user=reader&password=secret", **own)
            own["cookie"] = login.headers["set-cookie"].partition(";")[0]
            assert "/open/key" in pages.request("/keys?prefix=/open/", **own).text
            with SyncClient([member.url], user="root", password="secret", timeout=60) as root:
                root.auth.user_change_password("reader", "other")
            assert 'class="login"' in pages.request("/keys?prefix=/open/", **own).text, "the cached list is closed, too"
