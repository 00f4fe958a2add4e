"""`balsadm k8s` for users with limited permissions: each command needs access only to the objects it shows."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path

import pytest

from balsad.balsadm.backup.targets.directory import DirectoryTarget
from balsad.client import Client
from balsad.client.messages import Permission
from balsad.testing import Member
from tests.kit.balsadm.backup_kit import Clock, back_up
from tests.kit.balsadm.balsadm_kit import Answer, balsadm

PERMISSIONS = {
    "pods": ("/registry/pods/", Permission.READWRITE),
    "harbour": ("/registry/pods/harbour/", Permission.READ),
    "widgets": ("/registry/example.com/widgets/", Permission.READ),
}
"""By user."""


def value(version: str, kind: str) -> str:
    return json.dumps({"apiVersion": version, "kind": kind, "metadata": {"finalizers": ["example.com/cleanup"]}})


@pytest.fixture(scope="module")
def endpoint() -> Iterator[str]:
    with Member("--bcrypt-cost=4") as member:

        async def fill(client: Client) -> None:
            await client.kv.put("/registry/namespaces/harbour", value("v1", "Namespace"))
            for namespace in ("default", "harbour"):
                await client.kv.put(f"/registry/pods/{namespace}/web-0", value("v1", "Pod"))
                await client.kv.put(f"/registry/example.com/widgets/{namespace}/w1", value("example.com/v1", "Widget"))
            await client.auth.user_add("root", "secret")
            await client.auth.user_grant_role("root", "root")
            for name, (prefix, kind) in PERMISSIONS.items():
                await client.auth.user_add(name, "secret")
                await client.auth.role_add(name)
                await client.auth.role_grant_permission(name, kind, prefix, prefix=True)
                await client.auth.user_grant_role(name, name)
            await client.auth.enable()

        member.call(fill)
        yield member.endpoint


@pytest.fixture(autouse=True)
def own_places(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("BALSAD_CONFIG", str(tmp_path / "clusters.toml"))
    monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path / "state"))
    monkeypatch.setenv("BALSAD_LANG", "en")


def k8s(endpoint: str, user: str, *args: str) -> Answer:
    return balsadm("k8s", *args, f"--endpoints={endpoint}", f"--user={user}:secret")


@pytest.mark.parametrize(
    ("user", "command"),
    [
        ("pods", "get pod web-0"),
        ("pods", "get po web-0 -n harbour"),
        ("pods", "ls pods"),
        ("pods", "ls pods -n harbour"),
        ("pods", "ls pods -n nowhere"),
        ("pods", "delete pod web-0 --finalizers-only --yes"),
        ("pods", "delete pod web-0 -n harbour --dry-run"),
        ("pods", "undo pod web-0 --at now --dry-run"),
        ("harbour", "get pod web-0 -n harbour"),
        ("harbour", "ls pods -n harbour"),
        ("widgets", "get widgets.example.com w1"),
        ("widgets", "ls widget.example.com"),
    ],
)
def test_a_command_needs_permission_only_for_the_objects_it_uses(endpoint: str, user: str, command: str) -> None:
    answer = k8s(endpoint, user, *command.split())

    assert (answer.code, answer.error) == (0, ""), answer.out


@pytest.mark.parametrize(
    ("user", "command", "prefix"),
    [
        ("pods", "ls", "/registry/"),
        ("pods", "get secret seal", "/registry/secrets/"),
        ("pods", "get node quay-1", "/registry/minions/"),
        ("pods", "get secret seal -n harbour", "/registry/secrets/harbour/"),
        ("pods", "get widgets.example.com w1", "/registry/example.com/widgets/"),
        ("pods", "delete namespace harbour --yes", "/registry/"),
        ("pods", "undo secret seal --at now --yes", "/registry/secrets/"),
        ("harbour", "get pod web-0", "/registry/pods/"),
        ("harbour", "delete pod web-0 -n harbour --yes", "/registry/pods/harbour/"),
    ],
)
def test_a_permission_error_names_the_prefix(endpoint: str, user: str, command: str, prefix: str) -> None:
    answer = k8s(endpoint, user, *command.split())

    assert (answer.code, answer.error.count("\n")) == (2, 1), answer.out + answer.error
    assert answer.error.startswith(f"User {user} needs ")
    etcdctl = f"ETCDCTL_ENDPOINTS={endpoint} ETCDCTL_USER=root etcdctl"
    assert f" permission for the prefix {prefix}: {etcdctl} role grant-permission ROLE read" in answer.error


@pytest.mark.parametrize("command", ["get widget w1", "ls widget", "delete widget w1 --yes"])
def test_a_user_who_cannot_read_crds_gets_a_hint_to_use_the_full_name(endpoint: str, command: str) -> None:
    answer = k8s(endpoint, "widgets", *command.split())

    assert (answer.code, answer.error.count("\n")) == (2, 1), answer.out + answer.error
    assert "as in widget.GROUP, or grant the permission: " in answer.error
    assert " read /registry/apiextensions.k8s.io/customresourcedefinitions/ --prefix" in answer.error


def test_a_user_who_cannot_read_leases_can_still_read_the_live_cluster(endpoint: str, tmp_path: Path) -> None:
    """At the revision that a backup noted with its time, as where there are no leases."""
    clock = Clock()
    clock.now = datetime(2020, 1, 2, 3, 4, 5, tzinfo=UTC)
    (tmp_path / "backups").mkdir()
    target = DirectoryTarget(str(tmp_path / "backups"))
    who = {"user": "root", "password": "secret"}

    async def cluster_id() -> str:
        async with Client([endpoint], **who) as client:
            return f"{(await client.kv.get('a')).header.cluster_id:x}"

    back_up([endpoint], target, tmp_path / "spool", clock, prove=False, cluster_id=asyncio.run(cluster_id()), **who)

    then = ("get", "pod", "web-0", "--at", "2020-01-02T04:00:00Z", "--target", str(tmp_path / "backups"))
    answer = k8s(endpoint, "pods", *then)

    assert (answer.code, answer.out.startswith("apiVersion: v1\nkind: Pod\n")) == (0, True), answer.error

    too_old = k8s(endpoint, "pods", *then, "--at", "2020-01-01T00:00:00Z")
    assert too_old.code == 2
    assert "User pods may not read the Kubernetes leases " in too_old.error


def test_a_missing_object_is_not_reported_as_a_permission_error(endpoint: str) -> None:
    answer = k8s(endpoint, "harbour", "get", "pod", "web-9", "-n", "harbour")

    assert (answer.code, answer.error.startswith("pod web-9 does not exist at revision ")) == (1, True), answer.error
