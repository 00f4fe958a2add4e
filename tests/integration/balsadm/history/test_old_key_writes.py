"""A merge, a rollback, `restore --prefix` and `k8s undo` do not damage the cluster that they write to."""

import json
import shlex
import signal
from datetime import UTC, datetime, timedelta
from itertools import count

import pytest

from balsad.balsadm.history.kubernetes import doomed_objects, object_writer
from balsad.balsadm.history.kubernetes.object_writer import ObjectWriter
from balsad.balsadm.history.writing import deletion_log, key_writer
from balsad.balsadm.invocation.context import Context
from balsad.client.kv import KV
from balsad.client.loops import sleep
from balsad.client.messages import Permission
from balsad.errors import NoSpaceError, TimeoutDueToLeaderFailError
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


def delete_while_waiting(site, monkeypatch, keys):
    """Delete one of the keys in each of the waits that follow the writes."""
    pending = list(keys)

    async def wait(_, seconds):
        if seconds == object_writer._REACTION_S and pending:
            site.delete(pending.pop(0))

    monkeypatch.setattr(ObjectWriter, "_wait_for_controllers", wait)


@pytest.mark.parametrize("command", COMMANDS)
def test_dependents_that_the_garbage_collector_had_queued_are_restored_again(site, monkeypatch, command):
    site.lose(APPLICATION.items())
    delete_while_waiting(site, monkeypatch, [SECRET, SET, CLAIM])

    output = site.run(command)

    assert (output["code"], named(output, "object-vanished")) == (0, set())
    assert site.values() == {key: value for key, value in APPLICATION.items() if (command, key) != ("undo", VOLUME)}
    assert all(CLAIM in state or "ownerReferences" not in state.get(SET, "") for state in site.states())
    assert not site.member.call(lambda client: client.lease.list()).leases


def test_a_deletion_that_includes_an_owner_is_named_in_full_and_stays(site, monkeypatch):
    site.lose(APPLICATION.items())
    delete_while_waiting(site, monkeypatch, [SECRET, REDIS, SET])

    output = site.run("undo")

    assert (output["code"], named(output, "object-vanished")) == (1, {SECRET, REDIS, SET})
    assert site.values().keys() == {CLAIM, POD}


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


# ---- owners that Kubernetes cannot look up, and events

KUBE_SYSTEM = "/registry/namespaces/kube-system"
DEFINITION = "/registry/apiextensions.k8s.io/customresourcedefinitions/redis.example.com"


def definition(scope="Namespaced", is_served=True):
    versions = [{"name": "v1", "served": is_served}]
    return stored("CustomResourceDefinition", names={"kind": "Redis"}, scope=scope, versions=versions)


@pytest.mark.parametrize(
    ("key", "owner", "defined", "is_restored"),
    [
        ("/registry/clusterroles/db", "StatefulSet", None, True),
        ("/registry/clusterroles/db", "Redis", definition(), True),
        ("/registry/clusterroles/db", "Redis", definition("Cluster"), False),
        (SECRET, "Redis", None, True),
        (SECRET, "Redis", definition(is_served=False), True),
        (SECRET, "Redis", definition(), False),
        (SECRET, "Redis", ENCRYPTED, False),
        (SECRET, "StatefulSet", None, False),
    ],
)
def test_an_object_needs_only_an_owner_that_kubernetes_can_look_up(site, monkeypatch, key, owner, defined, is_restored):
    monkeypatch.setattr(object_writer, "sleep", lambda loop, _: sleep(loop, 0))  # no controller runs
    site.member.put(KUBE_SYSTEM, stored("Namespace"))
    if defined:
        site.member.put(DEFINITION, defined)
    revision = site.member.put(key, stored("Secret", owner))
    site.delete(key)

    output = site.run(f"rollback {key} --to {revision}")

    assert (output["code"], key in site.values()) == (0 if is_restored else 4, is_restored)
    owners = [finding["facts"]["owner"] for finding in output["findings"] if finding["id"] == "owner-not-served"]
    assert owners == (["Redis.example.com db"] if key == SECRET and is_restored else [])
    if is_restored:
        assert ("ownerReferences" in str(site.values()[key])) == (key != SECRET)


@pytest.mark.parametrize(("count", "code"), [(1, 0), (4, 3)])
def test_yes_alone_does_not_write_much_if_no_member_reports_its_quota(site, monkeypatch, count, code):
    monkeypatch.setattr("balsad.balsadm.cli.keys.writing.read_quota_bytes", lambda *_: None)
    revisions = [site.member.put(f"/large/{number}", b"v" * 400_000) for number in range(count)]
    site.member.call(lambda client: client.kv.delete("/large/", prefix=True))

    output = site.run(f"rollback /large/ --prefix --to {revisions[-1]}")

    assert (output["code"], "/large/0" in site.values()) == (code, not code)
    assert "quota-unchecked" in [finding["id"] for finding in output["findings"]]


def test_the_undo_of_a_definition_prints_the_commands_for_what_its_resources_owned(site):
    site.lose([(DEFINITION, definition()), *APPLICATION.items()])

    commands = site.run("k8s undo crd redis.example.com --at {copy}")["result"]["commands"]

    assert site.values().keys() == {DEFINITION, REDIS}
    assert site.run(commands[0])["code"] == 0
    assert site.values().keys() == {DEFINITION, REDIS, SET, CLAIM}


def test_the_hint_about_the_missing_point_keeps_the_namespace(site):
    done = balsadm("k8s", "undo", "secret", "password", "-n", "shop", "--endpoints", site.member.endpoint)

    assert (done.code, "undo secret password --namespace=shop --at " in done.error) == (2, True), done.error


def test_a_changed_event_does_not_make_the_undo_of_a_namespace_partial(site):
    namespace, event = "/registry/namespaces/shop", "/registry/events/shop/db.1"
    site.member.put(namespace, stored("Namespace"))
    site.member.put(event, stored("Event", count=1))
    revision = site.member.put(SECRET, stored("Secret"))
    site.member.put(namespace, stored("Namespace").replace('"uid"', '"deletionTimestamp": "now", "uid"'))
    site.member.put(event, stored("Event", count=2))
    site.delete(SECRET)

    output = site.run(f"k8s undo namespace shop --at {revision}")

    assert (output["code"], site.values()) == (0, site.values(revision) | {event: stored("Event", count=2)})


# ---- leases


@pytest.mark.parametrize("command", ["rollback /app/ --to {revision}", "restore {copy} --prefix /app/"])
def test_keys_with_leases_follow_their_table_unless_all_are_asked_for(site, command):
    def hold(key, value, ttl_s=None, lease=None):
        lease = lease or site.member.call(lambda client: client.lease.grant(ttl_s)).ID
        site.member.call(lambda client: client.kv.put(key, value, lease=lease))
        return lease

    ttls = {"/app/same": 60, "/app/moved": 3600, "/app/released": 60, "/app/cache": 3600}
    leases = {key: hold(key, "old", ttl_s) for key, ttl_s in ttls.items()}
    command = command.format(revision=site.read().header.revision, copy=site.copy)
    save_snapshot(site.member.endpoint, site.copy)
    hold("/app/same", "new", lease=leases["/app/same"])
    hold("/app/moved", "new", 3600)
    site.delete("/app/released")
    site.delete("/app/cache")

    output = site.run(command)

    assert (output["code"], output["result"]["leased"]) == (0, 2)
    findings = {finding["id"]: finding["facts"]["keys"] for finding in output["findings"]}
    assert findings == {
        "leases-held": "/app/moved",
        "leases-run-out": "/app/released",
        "leases-unnoticed": "/app/moved, /app/released",
        "leases-return": "/app/cache",
    }
    assert site.values() == {"/app/same": "old", "/app/moved": "new", "/app/cache": "old"}
    assert site.run(f"{command} --restore-leases")["code"] == 0
    assert {kv.key.decode(): kv.lease for kv in site.read().kvs} == leases


def put_leased(site, key):
    lease = site.member.call(lambda client: client.lease.grant(300)).ID
    return site.member.call(lambda client: client.kv.put(key, "held", lease=lease)).header.revision


@pytest.mark.parametrize(("flag", "warning"), [("", "leases-return"), ("--without-lease", "leases-stripped")])
def test_a_present_holder_keeps_its_keys_and_a_returning_lock_is_announced_and_undone(site, flag, warning):
    site.member.put("/app/owner", "none")
    revision = put_leased(site, "/app/lock/a")
    site.delete("/app/lock/a")
    for key in ("/app/lock/b", "/app/owner"):
        put_leased(site, key)
    before = site.values()

    output = site.run(f"rollback /app/ --to {revision} {flag}")

    assert (output["code"], output["result"]["leased"], site.values()) == (0, 2, before | {"/app/lock/a": "held"})
    assert [finding["id"] for finding in output["findings"]] == ["leases-held", warning]
    assert (site.run(output["result"]["undo"])["code"], site.values()) == (0, before)
    assert site.run(f"rollback /app/ --to {revision} --restore-leases")["code"] == 0
    assert site.values() == site.values(revision)


# ---- the advice of `history`, and the undo


def test_a_user_of_one_prefix_gets_no_key_back_that_was_deleted_again(site, monkeypatch):
    async def limit_user(client):
        for name in ("root", "app"):
            await client.auth.user_add(name, "secret")
            await client.auth.role_add(name)
            await client.auth.user_grant_role(name, name)
        await client.auth.role_grant_permission("app", Permission.READWRITE, "/app/", prefix=True)
        await client.auth.enable()

    site.member.put("/app/config", "old")
    revision = site.member.put("/app/job", "old")
    site.member.call(lambda client: client.kv.delete("/app/", prefix=True))
    site.member.put("/other", "1")
    site.member.put("/app/job", "again")
    site.delete("/app/job")
    site.member.call(limit_user)
    command = f"rollback /app/ --to {revision} --until {revision + 1} --deleted-only --user app:secret"

    with monkeypatch.context() as patch:
        patch.setattr(deletion_log, "PROBED_KEYS_MAX", 1)
        refused = site.run(command)
    result = site.run(command)["result"]

    assert (refused["code"], refused["findings"][-1]["id"]) == (3, "until-needs-all-keys")
    assert (result["written"], result["written_since"]) == (1, ["/app/job"])


def test_the_advice_for_a_deletion_and_its_undo_change_no_other_key(site):
    for key in ("/app/config/a", "/app/config/b", "/app/config/c", "/app/config/d", "/app/open", "/app/done"):
        site.member.put(key, "old")
    site.member.call(lambda client: client.kv.delete("/app/config/", prefix=True))
    for key in ("/app/config/c", "/app/config/d", "/app/open", "/app/order"):
        site.member.put(key, "new")
    site.delete("/app/config/d")
    site.delete("/app/done")
    before = site.values()

    advice = balsadm("history", "/app/", "--endpoints", site.member.endpoint).out.partition("balsadm ")[2]
    result = site.run(advice)["result"]

    assert site.values() == before | {"/app/config/a": "old", "/app/config/b": "old"}
    assert result["written_since"] == ["/app/config/c", "/app/config/d"]
    later = {"/app/config/b": "later", "/app/later": "later"}
    for key, value in later.items():
        site.member.put(key, value)
    assert (site.run(result["undo"])["code"], site.values()) == (0, before | later)


def test_until_must_be_the_later_point(site):
    revision = site.member.put("/app/a", "1")

    assert site.run(f"rollback /app/ --to {revision} --until {revision - 1}")["code"] == 2


# ---- writes that are cut off


def on_second_transaction(monkeypatch, action):
    """Call `action(send)` in place of the second transaction that writes. `send()` sends that transaction."""
    txn, numbers = KV.txn, count(1)

    async def intercept(kv, *arguments, **options):
        if arguments and next(numbers) == 2:
            return await action(lambda: txn(kv, *arguments, **options))
        return await txn(kv, *arguments, **options)

    monkeypatch.setattr(KV, "txn", intercept)


def test_the_undo_spares_concurrent_writes_outside_the_common_prefix_of_its_keys(site, monkeypatch):
    async def write_first(send):
        site.member.put("/app/order", "client")
        return await send()

    revision = [site.member.put(f"/app/config-{name}", "old") for name in "äöü"][-1]
    site.member.call(lambda client: client.kv.delete("/app/", prefix=True))
    on_second_transaction(monkeypatch, write_first)

    undo = site.run(f"rollback /app/ --to {revision} --max-txn-ops 2")["result"]["undo"]

    assert " /app/config- --prefix " in undo
    assert (site.run(undo)["code"], site.values()) == (0, {"/app/order": "client"})


def overwrite_six_keys(site):
    """Returns the rollback, which takes three transactions."""
    for value in ("old", "new"):
        revision = site.read().header.revision
        for number in range(6):
            site.member.put(f"/app/{number}", value)
    return f"rollback /app/ --to {revision} --max-txn-ops 2"


@pytest.mark.parametrize("is_applied", [False, True])
@pytest.mark.parametrize("deletes", [False, True])
def test_a_transaction_without_a_response_is_read_back(site, monkeypatch, is_applied, deletes):
    async def lose_response(send):
        if is_applied:
            await send()
            site.member.put("/app/2", "client")
        raise TimeoutDueToLeaderFailError

    command = overwrite_six_keys(site)
    on_second_transaction(monkeypatch, lose_response)

    output = site.run("rollback /app/ --to 2 --max-txn-ops 2 --prefix" if deletes else command)

    assert (output["code"], output["result"]["written"]) == (0, 6)
    wanted = {} if deletes else {f"/app/{number}": "old" for number in range(6)}
    assert site.values() == wanted | ({"/app/2": "client"} if is_applied else {})


@pytest.mark.parametrize("failure", ["interrupt", "no space", "no response"])
def test_a_rollback_that_is_cut_off_has_its_count_and_its_undo(site, monkeypatch, failure):
    async def fail(send):
        if failure == "interrupt":
            signal.raise_signal(signal.SIGINT)
            return await send()
        await send()
        raise NoSpaceError if failure == "no space" else TimeoutDueToLeaderFailError

    command, before = overwrite_six_keys(site), site.values()
    monkeypatch.setattr(key_writer, "RETRY_S", 0)
    on_second_transaction(monkeypatch, fail)

    output = site.run(command)

    result, is_known = output["result"], failure != "no response"
    assert (output["code"], list(site.values().values()).count("old")) == (4, 4)
    assert (result["written"], result["unconfirmed"]) == ((4, []) if is_known else (2, ["/app/2", "/app/3"]))
    assert (site.run(result["undo"])["code"], site.values()) == (0, before)


@pytest.mark.parametrize("site", ["--quota-backend-bytes=2000000"], indirect=True)
def test_the_quota_is_checked_again_after_the_confirmation(site, monkeypatch):
    def fill(*_):
        for number in range(8):
            site.member.put(f"filler{number}", "x" * 100_000)
        site.member.call(lambda client: client.maintenance.defragment())  # the size then includes all writes

    site.lose((f"/orders/{number}", "x" * 100_000) for number in range(6))
    monkeypatch.setattr(Context, "confirm", fill)

    assert (site.run("merge")["code"], site.values()) == (3, {})


def test_an_undo_names_what_the_deletion_has_taken_since_the_plan(site, monkeypatch):
    namespace = "/registry/namespaces/shop"
    before = {namespace: stored("Namespace"), SECRET: ENCRYPTED, POD: stored("Pod")}
    for key, value in before.items():
        site.member.put(key, value)
    site.member.put(namespace, stored("Namespace").replace('"uid"', '"deletionTimestamp": "now", "uid"'))

    with monkeypatch.context() as patched:
        patched.setattr(Context, "confirm", lambda *_: [site.delete(key) for key in (POD, SECRET, namespace)])
        output = site.run("k8s undo namespace shop")

    (finding,) = [finding for finding in output["findings"] if finding["id"] == "deletion-continued"]
    assert (output["code"], finding["facts"]["count"]) == (4, 1)
    assert (site.run(finding["remedy"])["code"], site.values()) == (0, before)


def renew_controller_lease(site, age_s=0):
    renewed = (datetime.now(UTC) - timedelta(seconds=age_s)).isoformat()
    return site.member.put("/registry/leases/kube-system/kube-controller-manager", stored("Lease", renewTime=renewed))


@pytest.mark.parametrize(
    "command", ["k8s undo statefulset db -n shop --at", "k8s undo namespace shop --at", f"rollback {SET} --to"]
)
def test_an_owner_returns_only_once_no_garbage_collector_would_delete_its_dependents(site, monkeypatch, command):
    async def renew(*_):
        renew_controller_lease(site)

    for key, value in {"/registry/namespaces/shop": stored("Namespace"), **APPLICATION}.items():
        site.member.put(key, value)
    revision = renew_controller_lease(site)
    site.delete(SET)

    with monkeypatch.context() as running:
        running.setattr(doomed_objects, "sleep", renew)
        output = site.run(f"{command} {revision}")
    assert (output["code"], SET in site.values(), CLAIM in str(output)) == (3, False, True)

    monkeypatch.setattr(doomed_objects, "_RENEWAL_S", 0.1)  # the operator has stopped it
    assert (site.run(f"{command} {revision}")["code"], SET in site.values()) == (0, True)


def test_advice_names_the_revision_of_a_duration(site):
    site.member.put(SECRET, stored("Secret"))
    revision = renew_controller_lease(site, 3600)
    renew_controller_lease(site)
    site.member.put(SECRET, stored("Secret", uid="new"))

    (advice,) = site.run("k8s undo secret password -n shop --at 30m")["result"]["commands"]

    assert advice.endswith(f"--to {revision}")
