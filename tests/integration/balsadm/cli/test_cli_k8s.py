"""`balsadm k8s` lists, shows, deletes and restores Kubernetes objects byte for byte on a running member."""

from __future__ import annotations

import base64
import json
import os
import stat
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest

from balsad.client import Client, compare, put_request
from balsad.client.loops import sleep
from balsad.testing import Member
from tests.kit.balsadm.balsadm_kit import Answer, balsadm
from tests.kit.samples import KUBERNETES_OBJECTS

VALUES = {sample["kind"]: base64.b64decode(sample["value"]) for sample in json.loads(KUBERNETES_OBJECTS.read_text())}
ENCRYPTED = b"k8s:enc:aescbc:v1:key1:\x01\x02"
KEYS = {
    "/registry/minions/quay-1": VALUES["Node"],
    "/registry/namespaces/harbour": VALUES["Namespace"],
    "/registry/pods/harbour/lantern-0": VALUES["Pod"],
    "/registry/pods/other/lantern-0": VALUES["Pod"],
    "/registry/pods/other/lantern-1": VALUES["Pod"],
    "/registry/secrets/harbour/seal": ENCRYPTED,
    "/registry/services/specs/harbour/lantern": VALUES["Service"],
    "/registry/services/endpoints/harbour/lantern": VALUES["Endpoints"],
    "/registry/example.com/widgets/harbour/w1": VALUES["Widget"],
    "/registry/events/harbour/lantern-0.17f": VALUES["Event"],
}


@pytest.fixture(autouse=True)
def own_places(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("BALSAD_CONFIG", str(tmp_path / "clusters.toml"))
    monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path / "state"))
    monkeypatch.setenv("BALSAD_LANG", "en")


@pytest.fixture(scope="module")
def member() -> Iterator[Member]:
    with Member() as member:
        yield member


@pytest.fixture(autouse=True)
def filled(member: Member) -> None:
    async def fill(client: Client) -> None:
        await client.kv.delete("/", prefix=True)
        lease = (await client.lease.grant(600)).ID
        for key, value in KEYS.items():
            await client.kv.put(key, value, lease=lease if "/events/" in key else 0)

    member.call(fill)


def content(member: Member) -> dict[str, tuple[bytes, bool]]:
    """Each key with its value, and whether it has a lease."""

    async def read(client: Client) -> dict[str, tuple[bytes, bool]]:
        return {kv.key.decode(): (kv.value, bool(kv.lease)) for kv in (await client.kv.get("/", prefix=True)).kvs}

    return member.call(read)


def k8s(member: Member, *args: object) -> Answer:
    return balsadm("k8s", *args, "--endpoints", member.endpoint)


def names(answer: Answer) -> list[tuple[str, str, str]]:
    return [(obj["kind"], obj["namespace"], obj["name"]) for obj in answer.json["result"]["objects"]]


@pytest.mark.parametrize("kind", ["pod", "pods", "po", "Pod"])
def test_a_kind_is_found_by_any_of_its_names(member: Member, kind: str) -> None:
    expected = [("Pod", "harbour", "lantern-0"), ("Pod", "other", "lantern-0"), ("Pod", "other", "lantern-1")]

    assert names(k8s(member, "ls", kind, "-w", "json")) == expected
    assert names(k8s(member, "ls", kind, "-n", "harbour", "-w", "json")) == expected[:1]


@pytest.mark.parametrize(
    ("kind", "found"),
    [
        ("nodes", ("Node", "", "quay-1")),
        ("svc", ("Service", "harbour", "lantern")),
        ("endpoints", ("Endpoints", "harbour", "lantern")),
        ("widget", ("Widget", "harbour", "w1")),
        ("widgets.example.com", ("Widget", "harbour", "w1")),
        ("secret", ("secrets", "harbour", "seal")),
    ],
)
def test_objects_are_found_regardless_of_their_key_path(member: Member, kind: str, found: tuple[str, str, str]) -> None:
    assert names(k8s(member, "ls", kind, "-w", "json")) == [found]


def define(member: Member, kind: str, plural: str, group: str, *short: str) -> None:
    """A CustomResourceDefinition."""
    names = {"kind": kind, "plural": plural, "singular": kind.lower(), "shortNames": short}
    member.put(
        f"/registry/apiextensions.k8s.io/customresourcedefinitions/{plural}.{group}",
        json.dumps(
            {"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "spec": {"names": names}}
        ),
    )


def test_a_custom_kind_is_found_by_its_short_name(member: Member) -> None:
    define(member, "Widget", "widgets", "example.com", "wd")

    assert names(k8s(member, "ls", "wd", "-w", "json")) == [("Widget", "harbour", "w1")]
    assert k8s(member, "get", "wd", "w1", "-n", "harbour").code == 0


def test_a_crd_is_restored_with_its_objects(member: Member) -> None:
    """Kubernetes deletes all custom resources of a deleted CustomResourceDefinition."""
    define(member, "Widget", "widgets", "example.com")
    before = content(member)

    done = k8s(member, "delete", "crd", "widgets.example.com", "--yes", "-w", "json").json["result"]
    assert (done["deleted"], done["inside"]) == (2, 1)
    assert before.keys() - content(member).keys() == {
        "/registry/apiextensions.k8s.io/customresourcedefinitions/widgets.example.com",
        "/registry/example.com/widgets/harbour/w1",
    }

    assert k8s(member, "undo", done["copy"], "--yes").code == 0
    assert content(member) == before


@pytest.mark.parametrize("name", ["widgets", "widgets.example.com", "pods", "pods.v1", "services.example.com"])
def test_a_missing_crd_has_no_objects(member: Member, name: str) -> None:
    define(member, "Gear", "gears", "example.com")
    before = content(member)

    assert k8s(member, "delete", "crd", name, "--yes").code == 1
    assert content(member) == before


@pytest.mark.parametrize(
    ("args", "code", "said"),
    [
        (("ls", "podz"), 2, "Unknown kind podz. Did you mean pod?"),
        (("ls", "pods.apps"), 2, "Unknown kind pods.apps."),
        (("get", "gears", "w1"), 2, "Unknown kind gears."),
        (("delete", "podz", "lantern-0", "--yes"), 2, "Unknown kind podz."),
        (("ls", "jobs"), 0, "No objects found.\n"),
        (("ls", "pods", "-n", "harbor"), 0, "No objects found: namespace harbor does not exist."),
        (("ls", "--etcd-prefix", "/openshift"), 0, "No objects found: no key begins with /openshift/."),
        (("get", "pod", "lantern-9"), 1, "pod lantern-9 does not exist at revision "),
    ],
)
def test_an_unknown_name_is_reported(member: Member, args: tuple[str, ...], code: int, said: str) -> None:
    result = k8s(member, *args)

    assert (result.code, (result.out + result.error).startswith(said)) == (code, True), result


def test_kinds_of_the_same_name_are_told_apart(member: Member) -> None:
    """Some groups have a Namespace of their own, and it has no contents."""
    own = {"apiVersion": "bus.example.com/v1", "kind": "Namespace", "metadata": {"name": "harbour"}}
    key = "/registry/bus.example.com/namespaces/other/harbour"
    member.put(key, json.dumps(own))

    assert ["Namespace.bus.example.com", "1"] in [line.split() for line in k8s(member, "ls").out.splitlines()]
    before = content(member)
    what = ("namespace.bus.example.com", "harbour", "-n", "other")
    done = k8s(member, "delete", *what, "--yes", "-w", "json").json
    assert (done["code"], done["result"]["deleted"]) == (0, 1)
    assert before.keys() - content(member).keys() == {key}


def test_ls_alone_counts_by_kind(member: Member) -> None:
    lines = [line.split() for line in k8s(member, "ls").out.splitlines()]

    assert ["Pod", "3"] in lines
    assert ["Widget", "1"] in lines


def test_get_shows_a_past_version_of_an_object(member: Member) -> None:
    shown = k8s(member, "get", "pod", "lantern-0", "-n", "harbour")
    assert shown.out.startswith("apiVersion: v1\nkind: Pod\nmetadata:\n  annotations:\n")
    assert shown.out.count("\n") > 100

    as_json = json.loads(k8s(member, "get", "node", "quay-1", "-o", "json").out)
    assert as_json["spec"]["podCIDR"] == "10.244.0.0/24"

    elsewhere = k8s(member, "get", "pod", "lantern-1")
    assert (elsewhere.code, "other" in elsewhere.error) == (2, True)
    encrypted = k8s(member, "get", "secret", "seal", "-n", "harbour")
    assert (encrypted.code, "aescbc key1" in encrypted.error) == (1, True)


def test_a_namespace_is_deleted_with_its_contents_and_restored_byte_for_byte(member: Member, tmp_path: Path) -> None:
    before = content(member)
    assert k8s(member, "delete", "namespace", "harbour").code == 3
    assert content(member) == before

    done = k8s(member, "delete", "namespace", "harbour", "--yes", "-w", "json").json["result"]

    assert (done["deleted"], done["inside"]) == (7, 6)
    assert sorted(content(member)) == [
        "/registry/minions/quay-1",
        "/registry/pods/other/lantern-0",
        "/registry/pods/other/lantern-1",
    ]
    assert stat.S_IMODE(os.stat(done["path"]).st_mode) == 0o600

    assert k8s(member, "undo", done["copy"], "--yes").code == 0
    assert content(member) == before
    (namespace,) = member.call(lambda client: client.kv.get("/registry/namespaces/harbour")).kvs
    assert namespace.mod_revision == revision(member), "controllers would fill it before its contents are back"


def test_undo_skips_recreated_objects(member: Member) -> None:
    done = k8s(member, "delete", "widget", "w1", "-n", "harbour", "--yes", "-w", "json").json["result"]
    key = "/registry/example.com/widgets/harbour/w1"

    async def again(client: Client) -> None:
        await client.kv.put(key, "another")

    member.call(again)
    output = k8s(member, "undo", done["copy"], "--yes", "-w", "json").json

    assert (output["code"], output["result"]["changed_meanwhile"]) == (4, [key])
    assert content(member)[key] == (b"another", False)


def test_only_some_of_many_changed_objects_are_listed(member: Member) -> None:
    async def change(client: Client) -> int:
        keys = [f"/registry/pods/other/many-{number}" for number in range(30)]
        for key in keys:
            await client.kv.put(key, VALUES["Pod"])
        revision = (await client.kv.get("a")).header.revision
        for key in keys:
            await client.kv.put(key, VALUES["Service"])
        return revision

    what = ("undo", "namespace", "other", "--at", member.call(change), "--yes")
    # No namespace of that name is there: what is in it counts.
    result = k8s(member, *what)
    assert (result.code, result.out.count("pods/many-"), "and 20 more;" in result.out) == (4, 10, True)
    assert k8s(member, *what, "-v").out.count("pods/many-") == 30
    assert len(k8s(member, *what, "-w", "json").json["result"]["changed_meanwhile"]) == 30


def test_only_the_finalizers_of_an_object_can_be_removed(member: Member) -> None:
    metadata = {"name": "w2", "deletionTimestamp": "2026-12-18T15:09:00Z", "finalizers": ["example.com/cleanup"]}
    waiting = "/registry/example.com/widgets/harbour/w2"
    member.put(waiting, json.dumps({"apiVersion": "example.com/v1", "kind": "Widget", "metadata": metadata}))
    before = content(member)

    output = k8s(member, "delete", "ns", "harbour", "--finalizers-only", "--yes", "-w", "json").json
    result = output["result"]

    assert (result["freed"], result["deleted"]) == (3, 1)
    assert [(finding["id"], finding["facts"]) for finding in output["findings"]] == [("closed-values", {"count": 1})]
    assert before.keys() - content(member).keys() == {waiting}
    pod = json.loads(k8s(member, "get", "pod", "lantern-0", "-n", "harbour", "-o", "json").out)
    assert "finalizers" not in pod["metadata"]
    # Kubernetes gives up on a namespace whose own finalizer somebody else took off.
    namespace = json.loads(k8s(member, "get", "ns", "harbour", "-o", "json").out)
    assert namespace["spec"]["finalizers"] == ["kubernetes"]
    again = k8s(member, "delete", "ns", "harbour", "--finalizers-only").out
    assert "Kubernetes reports: Some resources are remaining: widgets.example.com has 1 resource instances\n" in again
    assert "should finish by itself." in again
    assert k8s(member, "delete", "pod", "lantern-0", "-n", "harbour", "--finalizers-only").out.endswith(
        "Nothing to do.\n"
    )

    undone = k8s(member, "undo", result["copy"], "--yes", "-w", "json").json
    assert (undone["code"], [finding["id"] for finding in undone["findings"]]) == (0, ["goes-again"])
    assert content(member) == before


def test_continuous_status_updates_do_not_block_a_delete(member: Member, tmp_path: Path) -> None:
    """Kubernetes updates the status like this while a namespace is terminating."""
    key = "/registry/namespaces/busy"
    over = threading.Event()

    def busy(number: int) -> str:
        namespace = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "busy"}}
        return json.dumps({**namespace, "status": {"conditions": [{"message": str(number)}]}})

    async def write(client: Client) -> None:
        # Between the look at the object, whose copy is kept, and its end.
        while not (tmp_path / "state" / "deleted").exists() and not over.is_set():
            await sleep(client.loop, 0.0001)
        for number in range(1, 10):
            kvs = (await client.kv.get(key)).kvs
            if not kvs:
                return
            guard = compare(key, "mod_revision", "=", kvs[0].mod_revision)
            await client.kv.txn([guard], [put_request(key, busy(number))])

    member.put(key, busy(0))
    writer = threading.Thread(target=member.call, args=(write,))
    writer.start()
    try:
        done = k8s(member, "delete", "ns", "busy", "--yes", "-w", "json").json
    finally:
        over.set()
        writer.join()

    assert (done["code"], done["result"]["deleted"], key in content(member)) == (0, 1, False)


def test_orphaned_objects_are_deleted_by_their_namespace_name(member: Member) -> None:
    async def lose(client: Client) -> None:
        await client.kv.delete("/registry/namespaces/other")

    member.call(lose)
    assert k8s(member, "delete", "ns", "other", "--yes", "-w", "json").json["result"]["deleted"] == 2
    assert not [key for key in content(member) if "/other/" in key]
    assert k8s(member, "delete", "ns", "other", "--yes").code == 1


def test_objects_deleted_by_other_clients_are_restored(member: Member) -> None:
    before = content(member)
    waiting = "/registry/example.com/widgets/harbour/w1"

    async def lose(client: Client) -> int:
        revision = (await client.kv.get("a")).header.revision
        await client.kv.delete("/registry/pods/harbour/lantern-0")
        await client.kv.delete("/registry/secrets/harbour/seal")
        await client.kv.put("/registry/services/specs/harbour/lantern", VALUES["Endpoints"])
        going = json.loads(VALUES["Widget"])
        going["metadata"]["deletionTimestamp"] = "2026-12-18T15:09:00Z"
        await client.kv.put(waiting, json.dumps(going))
        return revision

    revision = member.call(lose)
    assert k8s(member, "undo", "namespace", "never-deleted").code == 2
    output = k8s(member, "undo", "namespace", "harbour", "--at", revision, "--yes", "-w", "json").json

    changed = "/registry/services/specs/harbour/lantern"
    assert (output["result"]["missing"], output["result"]["changed_meanwhile"]) == (2, [changed])
    assert content(member) == {**before, changed: (VALUES["Endpoints"], False)}


def test_a_deleted_namespace_returns_as_it_was_before_it_became_terminating(member):
    key, namespace = "/registry/namespaces/shop", {"apiVersion": "v1", "kind": "Namespace"}
    member.put(key, json.dumps({**namespace, "metadata": {"name": "shop"}}))
    member.put("/registry/services/endpoints/shop/web", VALUES["Endpoints"])
    before = content(member)
    for second in range(2):
        metadata = {"name": "shop", "deletionTimestamp": f"2026-12-18T15:09:0{second}Z"}
        member.put(key, json.dumps({**namespace, "metadata": metadata}))
        member.call(lambda client: client.kv.delete("/registry/services/endpoints/shop/web"))
    last = member.call(lambda client: client.kv.delete(key)).header.revision

    rollback = balsadm("rollback", key, "--to", last - 4, "--yes", "--endpoints", member.endpoint)
    assert "k8s undo namespace shop" in rollback.out + rollback.error
    assert k8s(member, "undo", "namespace", "shop", "--yes").code == 0
    assert content(member) == before


def test_an_unknown_copy_error_lists_the_available_ones(member: Member) -> None:
    result = k8s(member, "undo", "yesterday")

    assert (result.code, result.error.startswith("There is no saved copy yesterday in ")) == (2, True)


@pytest.mark.parametrize("what", [("namespace", ""), ("namespace", " "), ("", "lantern-0")])
def test_an_empty_name_is_a_usage_error(member: Member, what: tuple[str, str]) -> None:
    """A script whose variable is unset must not delete the objects of all namespaces."""
    before = content(member)

    for command in (("get",), ("delete", "--yes"), ("undo", "--at", "now", "--yes")):
        assert k8s(member, command[0], *what, *command[1:]).code == 2
    assert content(member) == before


def revision(member: Member) -> int:
    return member.call(lambda client: client.kv.get("a")).header.revision


@pytest.mark.parametrize(
    ("args", "prefix"),
    [
        (["pods", "-A"], "/registry/pods/"),
        (["po", "-n", "other"], "/registry/pods/other/"),
        (["svc", "-A"], "/registry/services/specs/"),
        (["widget", "-A"], "/registry/example.com/widgets/"),
        (["secrets", "-A"], "/registry/secrets/"),
    ],
)
def test_a_kind_is_deleted_with_a_revision_for_each_object_and_restored(member: Member, args, prefix) -> None:
    before, first = content(member), revision(member)
    kept = {key: value for key, value in before.items() if not key.startswith(prefix)}

    assert k8s(member, "delete", *args, "--all", "--dry-run").code == 0
    deleted = k8s(member, "delete", *args, "--all", "--yes", "-w", "json")

    result = deleted.json["result"]
    assert (deleted.code, content(member)) == (0, kept)
    assert result["deleted"] == revision(member) - first == len(before) - len(kept)
    with open(result["path"], "a") as copy:
        copy.write('{"key": "L3Jl')  # as if balsadm had been killed while it copied another page
    assert k8s(member, "undo", result["copy"], "--yes").code == 0
    assert content(member) == before


@pytest.mark.parametrize(
    "args",
    [
        ["pods"],
        ["pods", "--all"],
        ["pods", "lantern-0", "--all"],
        ["", "--all"],
        ["pods", "--all", "-n", ""],
        ["pods", "--all", "-n", "other", "-A"],
        ["pods", "--all", "--finalizers-only"],
        ["namespaces", "--all"],
        ["pdos", "--all"],
        ["widgets", "--all"],
    ],
)
def test_an_unclear_deletion_of_a_kind_is_refused(member: Member, args) -> None:
    member.call(lambda client: client.kv.put("/registry/example.org/widgets/harbour/w1", VALUES["Widget"]))
    before = revision(member)

    assert k8s(member, "delete", *args, "--yes").code == 2
    assert revision(member) == before


def test_a_deletion_prints_the_command_that_undoes_it(member: Member) -> None:
    assert k8s(member, "delete", "pods", "--all", "-n", "other", "--yes").out.count(" k8s undo ") == 1


def stored(kind: str, name: str, **spec: object) -> bytes:
    metadata = {"name": name, "namespace": "harbour", "uid": "1"}
    return json.dumps({"apiVersion": "v1", "kind": kind, "metadata": metadata, "spec": spec}).encode()


def volume_of(uid: str) -> bytes:
    return stored("PersistentVolume", "disk", claimRef={"namespace": "harbour", "name": "orders", "uid": uid})


@pytest.mark.parametrize(
    ("volume", "code", "ids"),
    [
        (volume_of("1"), 0, []),
        (None, 1, ["claim-lost"]),
        (volume_of("2"), 1, ["claim-lost"]),
        (ENCRYPTED, 0, ["volumes-unchecked"]),
    ],
    ids=["retained", "deleted", "of another claim", "encrypted"],
)
def test_undo_checks_the_volume_of_a_claim(member: Member, volume: bytes | None, code: int, ids: list[str]) -> None:
    key, claim = (
        "/registry/persistentvolumeclaims/harbour/orders",
        stored("PersistentVolumeClaim", "orders", volumeName="disk"),
    )
    revision = member.call(lambda client: client.kv.put(key, claim)).header.revision
    member.call(lambda client: client.kv.delete(key))
    if volume is not None:
        member.call(lambda client: client.kv.put("/registry/persistentvolumes/disk", volume))

    output = k8s(member, "undo", "namespace", "harbour", "--at", revision, "--yes", "-w", "json").json

    assert (output["code"], [finding["id"] for finding in output["findings"]]) == (code, [*ids, "volume-contents"])
    assert key in content(member)


def test_undo_says_that_a_volume_without_its_claim_would_be_reclaimed(member: Member) -> None:
    key = "/registry/persistentvolumes/disk"
    revision = member.call(lambda client: client.kv.put(key, volume_of("1"))).header.revision
    member.call(lambda client: client.kv.delete(key))

    output = k8s(member, "undo", "pv", "disk", "--at", revision, "--dry-run", "-w", "json").json

    assert output["findings"][0]["id"] == "volume-unclaimed"
