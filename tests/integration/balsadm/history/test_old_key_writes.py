"""A merge, a rollback, `restore --prefix` and `k8s undo` do not damage the cluster that they write to."""

import json
import shlex

import pytest

from balsad.balsadm.history.object_writer import ObjectWriter
from balsad.balsadm.invocation.context import Context
from balsad.testing import Member
from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.balsadm.forks import forked, save_snapshot

REDIS = "/registry/example.com/redis/shop/db"
SET = "/registry/statefulsets/shop/db"
CLAIM = "/registry/persistentvolumeclaims/shop/data-db-0"
VOLUME = "/registry/persistentvolumes/disk"
POD = "/registry/pods/shop/db-0"
SECRET = "/registry/secrets/shop/password"
ENCRYPTED = "k8s:enc:aescbc:v1:key1:x"
VERSIONS = {"Redis": "example.com/v1", "StatefulSet": "apps/v1"}


def stored(kind, owner=None, uid=None, **spec):
    metadata = {"name": "db", "namespace": "shop", "uid": uid or kind}
    if owner:
        metadata["ownerReferences"] = [{"apiVersion": VERSIONS[owner], "kind": owner, "name": "db", "uid": owner}]
    return json.dumps({"apiVersion": VERSIONS.get(kind, "v1"), "kind": kind, "metadata": metadata, "spec": spec})


APPLICATION = {
    REDIS: stored("Redis"),
    SET: stored("StatefulSet", "Redis", volumeClaimTemplates=[{"metadata": {"name": "data"}}]),
    CLAIM: stored("PersistentVolumeClaim", "StatefulSet", "claim"),
    VOLUME: stored("PersistentVolume", claimRef={"namespace": "shop", "name": "data-db-0", "uid": "claim"}),
    POD: stored("Pod", "StatefulSet"),
    SECRET: ENCRYPTED,
}
COMMANDS = {
    "merge": "restore {copy} --merge --prefix=/",
    "prefix": "restore {copy} --prefix=/registry/",
    "rollback": "rollback /registry/ --to {copy}",
    "undo": "k8s undo namespace shop --at {copy}",
}


class Site:
    def __init__(self, member, copy):
        self.member, self.copy = member, copy

    def lose(self, writes):
        with forked(self.member.endpoint, self.copy) as other:
            for key, value in writes:
                other.put(key, value)

    def run(self, command):
        words = shlex.split(COMMANDS.get(command, command).format(copy=self.copy).removeprefix("balsadm "))
        return balsadm(*words, "--endpoints", self.member.endpoint, "--yes", "-w", "json").json

    def read(self, revision=0):
        return self.member.call(lambda client: client.kv.get("/", prefix=True, revision=revision))

    def values(self, revision=0):
        return {kv.key.decode(): kv.value.decode() for kv in self.read(revision).kvs}

    def states(self):
        return map(self.values, range(1, self.read().header.revision + 1))

    def delete(self, key):
        self.member.call(lambda client: client.kv.delete(key))


@pytest.fixture
def site(request, tmp_path, monkeypatch):
    monkeypatch.setenv("BALSAD_CONFIG", str(tmp_path / "clusters.toml"))
    monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path / "state"))
    with Member(*getattr(request, "param", "").split()) as member:
        member.put("shared", "1")
        yield Site(member, tmp_path / "copy.db")


def named(output, finding_id):
    return {finding["about"] for finding in output["findings"] if finding["id"] == finding_id}


@pytest.mark.parametrize(
    ("site", "command"), [*(("", command) for command in COMMANDS), ("--max-txn-ops=2", "merge")], indirect=["site"]
)
def test_no_revision_has_an_object_without_its_owner_or_claim(site, command):
    site.lose(APPLICATION.items())

    output = site.run(command)

    assert (output["code"], output["result"]["owners_unchecked"]) == (0, 1)
    assert site.values() == {key: value for key, value in APPLICATION.items() if (command, key) != ("undo", VOLUME)}
    for state in site.states():
        for key, owner in ((SET, REDIS), (CLAIM, SET), (POD, SET)):
            assert owner in state or "ownerReferences" not in state.get(key, "")
        assert CLAIM in state or state.keys().isdisjoint((REDIS, SET, VOLUME, POD))
        assert REDIS in state or SECRET not in state


def test_encrypted_objects_follow_the_kinds_that_usually_own_them(site):
    site.lose(dict.fromkeys(APPLICATION, ENCRYPTED).items())

    assert site.run("prefix")["result"]["owners_unchecked"] == len(APPLICATION)
    at = {kv.key.decode(): kv.create_revision for kv in site.read().kvs}
    assert at[REDIS] < at[SET] == at[CLAIM] < min(at[VOLUME], at[SECRET], at[POD])


@pytest.mark.parametrize("when", ["before the plan", "after the plan"])
def test_the_dependents_of_a_recreated_owner_are_left_out_with_their_volumes(site, monkeypatch, when):
    def recreate(*_):
        site.member.put(REDIS, stored("Redis", uid="new"))

    site.lose(APPLICATION.items())
    if when == "before the plan":
        recreate()
    else:
        monkeypatch.setattr(Context, "confirm", recreate)

    output = site.run("merge")

    assert site.values().keys() == {REDIS, SECRET}
    assert (named(output, "object-left-out") - {POD}, named(output, "volume-unclaimed")) == ({SET, CLAIM}, {"disk"})


def test_an_owner_that_is_deleted_after_the_plan_stops_its_dependents(site, monkeypatch):
    site.member.put(REDIS, APPLICATION[REDIS])
    site.lose(APPLICATION.items())
    monkeypatch.setattr(Context, "confirm", lambda *_: site.delete(REDIS))

    assert (site.run("prefix")["code"], site.values().keys()) == (4, {SECRET})


def test_a_statefulset_returns_only_with_its_claims(site):
    site.member.put(REDIS, APPLICATION[REDIS])
    site.lose(APPLICATION.items())

    for key in (SET, CLAIM):
        output = site.run(f"rollback {key} --to {site.copy}")
        assert (output["code"], named(output, "object-left-out")) == (4, {key})
    assert site.run("k8s undo statefulset db -n shop --at {copy}")["code"] == 0
    assert site.values().keys() == {REDIS, SET, CLAIM}


def test_a_rollback_does_not_take_the_owner_from_a_claim(site):
    revision = site.member.put(REDIS, stored("Redis", uid="earlier"))
    for key, value in APPLICATION.items():
        site.member.put(key, value)

    output = site.run(f"rollback {REDIS} --to {revision}")

    assert (output["code"], named(output, "owns-claim"), site.values()) == (4, {REDIS}, APPLICATION)


def test_a_rollback_does_not_take_the_claim_from_a_volume(site):
    revision = site.member.put(CLAIM, stored("PersistentVolumeClaim", uid="earlier"))
    site.member.put(CLAIM, stored("PersistentVolumeClaim", uid="claim", volumeName="disk"))
    site.member.put(VOLUME, APPLICATION[VOLUME])
    before = site.values()

    assert (site.run(f"rollback {CLAIM} --to {revision}")["code"], site.values()) == (4, before)


def test_objects_that_go_again_are_named_unless_controllers_replace_them(site, monkeypatch):
    verify = ObjectWriter.verify

    def collect_garbage(writer):
        site.delete(POD)
        site.delete(SECRET)
        site.member.put(CLAIM, APPLICATION[CLAIM].replace('"uid"', '"deletionTimestamp": "now", "uid"', 1))
        return verify(writer)

    site.lose(APPLICATION.items())
    monkeypatch.setattr(ObjectWriter, "verify", collect_garbage)

    output = site.run("undo")

    assert (output["code"], named(output, "object-vanished")) == (1, {CLAIM, SECRET})


@pytest.mark.parametrize("site", ["--quota-backend-bytes=500000"], indirect=True)
def test_a_plan_that_exceeds_the_quota_is_refused(site):
    site.lose((f"{SECRET}{number}", "x" * 100_000) for number in range(6))

    for command in COMMANDS:
        output = site.run(command)
        assert (output["code"], site.values()) == (3, {})
        assert "quota-backend-bytes=" in output["next"][-1]


@pytest.mark.parametrize("site", ["--max-request-bytes=200000"], indirect=True)
def test_only_a_value_above_the_request_limit_stops_a_merge(site):
    fitting = {f"/orders/{number}": "x" * 100_000 for number in range(30)}
    site.lose([*fitting.items(), ("/video", "x" * 300_000)])

    output = site.run("merge")

    assert (output["code"], site.values() == fitting) == (4, True)
    assert "max-request-bytes=" in output["next"][0]


def test_a_repeated_write_is_not_taken_for_shared_history(site):
    site.lose([("/db", "bad"), ("/version", "2"), ("/order", "1"), ("/version", "3")])
    for key, value in (("/db", "good"), ("/version", "2"), ("/db", "better")):
        site.member.put(key, value)

    assert site.run("merge")["code"] == 0
    assert site.values() == {"/db": "better", "/version": "2", "/order": "1"}


@pytest.mark.parametrize("is_compacted", [False, True])
def test_an_edit_is_merged_or_undecided_and_the_printed_command_takes_the_other_value(site, is_compacted):
    site.member.put("/config", "old")
    with forked(site.member.endpoint, site.copy) as other:
        revision = other.put("/config", "new")
        if is_compacted:
            other.call(lambda client: client.kv.compact(revision, physical=True))

    result = site.run("merge")["result"]
    values = [site.values()["/config"]]
    assert site.run(*result["commands"])["code"] == 0
    values.append(site.values()["/config"])

    assert (result["merge"]["conflicts"], result["merge"]["undecided"]) == ([], ["/config"] if is_compacted else [])
    assert values == (["old", "new"] if is_compacted else ["new", "old"])


def test_a_merge_names_deleted_keys_and_the_command_that_restores_them(site):
    for key in ("/orders/1", "/kept", "/orders/2"):
        site.member.put(key, "1")
    before = site.values()
    save_snapshot(site.member.endpoint, site.copy)
    site.delete("/orders/1")
    site.delete("/orders/2")

    result = site.run("merge")["result"]

    assert (result["merged"], result["merge"]["absent"]) == (0, ["/orders/1", "/orders/2"])
    assert (site.run(*result["commands"])["code"], site.values()) == (0, before)
