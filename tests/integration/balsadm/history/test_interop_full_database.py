"""A database that current keys have filled: the responsible prefix is found, and the printed commands lead out."""

import json
import re
import shlex

import pytest

from balsad.client.messages import Permission
from balsad.client.sync import Client
from balsad.errors import NoSpaceError
from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.processes.servers import balsad, real, start

QUOTA = "--quota-backend-bytes=2000000"
SERVERS = {"balsad": balsad, "etcd": real}
"""Without Go, etcd is 3.5.1, which fails all transactions while it is full."""
WIDGET = json.dumps({"apiVersion": "example.com/v1", "kind": "Widget", "spec": "x" * 20_000})

pytestmark = [pytest.mark.real, pytest.mark.long]


@pytest.fixture(params=SERVERS)
def url(request, tmp_path, monkeypatch):
    monkeypatch.setenv("BALSAD_CONFIG", str(tmp_path / "clusters.toml"))
    monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path / "state"))
    monkeypatch.setenv("BALSAD_LANG", "en")
    with start(SERVERS[request.param](), tmp_path / "data", QUOTA, "--auto-compaction-retention=10h") as member:
        yield member.client_url


def fill(url, key):
    with Client([url]) as client, pytest.raises(NoSpaceError):
        for number in range(10_000):
            client.put(key.format(number), WIDGET)


def test_a_kind_is_found_and_deleted_under_the_alarm(url):
    fill(url, "/registry/example.com/widgets/default/w{}")

    (command,) = re.findall(r"balsadm (.*) --dry-run", balsadm("du", "--endpoints", url).out)
    deleted = balsadm(*shlex.split(command), "--yes")
    (copy,) = re.findall(r"Saving the copy as (.*)\.", deleted.out)
    assert balsadm("k8s", "undo", copy, "--endpoints", url, "--dry-run").code == 0
    freed = balsadm("recover", "space", "--endpoints", url, "--yes")

    assert (deleted.code, freed.code) == (0, 0), deleted.error + freed.error
    with Client([url]) as client:
        client.put("/registry/pods/default/new", WIDGET)
        assert client.kv.get("/registry/", prefix=True).count == 1


def test_a_deep_prefix_is_named(url):
    fill(url, "by-dev/meta/datacoord-meta/s/{}/1")

    for command in (["du"], ["recover", "space", "--dry-run"]):
        result = balsadm(*command, "--endpoints", url, "-w", "json").json["result"]
        assert result["responsible"]["prefix"] == "by-dev/meta/datacoord-meta/s/"


def test_a_retention_that_is_too_long_is_named(url):
    fill(url, "app/state/leader")

    result = balsadm("recover", "space", "--dry-run", "--endpoints", url, "-w", "json").json["result"]

    assert (result["responsible"]["prefix"], result["auto_compaction_retention"]) == ("app/state/", "10h")


def test_a_user_measures_the_prefix_that_it_may_read(url):
    with Client([url]) as client:
        client.put("app/a", "12345")
        client.put("other/a", "1")
        for name in ("root", "app"):
            client.auth.user_add(name, "secret")
            client.auth.role_add(name)
            client.auth.user_grant_role(name, name)
        client.auth.role_grant_permission("app", Permission.READ, "app/", prefix=True)
        client.auth.enable()

    result = balsadm("du", "app/", "--endpoints", url, "--user", "app:secret", "-w", "json").json["result"]

    assert result["prefixes"] == [{"prefix": "app/", "keys": 1, "size": 10, "written": 10}]
    assert result["complete"]


def test_a_prefix_without_recent_writes_is_measured_after_a_compaction(url):
    with Client([url]) as client:
        for key in ("app/a", "other/a", "other/b", "other/c"):
            client.put(key, "1")
        client.kv.compact(3)

    result = balsadm("du", "app/", "--endpoints", url, "-w", "json").json["result"]

    assert (result["keys"], result["recent_revisions"], result["complete"]) == (1, 2, True)
