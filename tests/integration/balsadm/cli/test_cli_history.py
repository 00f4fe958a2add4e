"""`balsadm get|ls|diff|history`: the same results from a running member and from its stopped data dir."""

from __future__ import annotations

import json
import shlex
import shutil
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from balsad.balsadm.backup.targets.directory import DirectoryTarget
from balsad.client import Client
from balsad.client.sync import Client as Blocking
from balsad.testing import Member
from tests.kit.balsadm.backup_kit import Clock, back_up
from tests.kit.balsadm.balsadm_kit import balsadm

Revisions = dict[str, int]


@pytest.fixture(scope="module")
def revisions() -> Revisions:
    return {}


@pytest.fixture(scope="module", params=["live", "file"])
def source(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory, revisions: Revisions) -> Iterator:
    """The flags by which a command finds the cluster at a revision: one value, changed, deleted and made again."""
    with Member() as member:

        async def work(client: Client) -> None:
            revisions["one"] = (await client.kv.put("/app/a", "one")).header.revision
            await client.kv.put("/app/b", b"\xff\x00")
            revisions["two"] = (await client.kv.put("/app/a", "two")).header.revision
            revisions["deleted"] = (await client.kv.delete("/app/a")).header.revision
            for number in range(300):
                await client.kv.put("/other", str(number))
            revisions["again"] = (await client.kv.put("/app/a", "three\nlines")).header.revision
            revisions["now"] = (await client.kv.put("/app/c", "new")).header.revision
            path = tmp_path_factory.mktemp("past") / "snapshot.db"
            with open(path, "wb") as file:
                async for part in client.maintenance.snapshot():
                    file.write(part.blob)
            revisions["path"] = path

        member.call(work)
        if request.param == "live":
            yield lambda revision: ["--endpoints", member.endpoint, revision]
        else:
            yield lambda revision: [f"file:{revisions['path']}" + (f"@{revision}" if revision else "")]


@pytest.fixture(autouse=True)
def own_places(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("BALSAD_CONFIG", str(tmp_path / "clusters.toml"))
    monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path / "state"))
    monkeypatch.setenv("BALSAD_LANG", "en")


def at(source, revision: object = "", flag: str = "--at") -> list[object]:
    *connection, when = source(revision)
    return [*connection, flag, when]


def test_get_returns_a_past_value(source, revisions: Revisions) -> None:
    assert balsadm("get", "/app/a", *at(source, revisions["one"])).out == "one\n"
    assert balsadm("get", "/app/a", *at(source, revisions["two"])).out == "two\n"
    assert balsadm("get", "/app/a", *at(source)).out == "three\nlines\n"
    assert balsadm("get", "/app/b", "--hex", *at(source)).out == "ff00\n"
    assert balsadm("get", "/app/b", "-w", "json", *at(source)).json["result"]["value"] == {"base64": "/wA="}

    gone = balsadm("get", "/app/a", *at(source, revisions["deleted"]))
    assert (gone.code, gone.out) == (1, "")
    assert gone.error.startswith(f"Key /app/a does not exist at revision {revisions['deleted']}.")


def test_ls_lists_past_keys(source, revisions: Revisions) -> None:
    assert balsadm("ls", "/app/", *at(source, revisions["deleted"])).out == "/app/b\n"
    assert balsadm("ls", "/app/", *at(source)).out == "/app/a\n/app/b\n/app/c\n"
    assert balsadm("ls", *at(source)).out == "/app/a\n/app/b\n/app/c\n/other\n"
    assert balsadm("ls", "/app/", "--limit=1", "-w", "json", *at(source)).json["result"] == {
        "prefix": "/app/",
        "revision": revisions["now"],
        "count": 3,
        "keys": [{"key": "/app/a", "mod_revision": revisions["again"]}],
    }


def test_history_lists_versions_and_deletions_across_key_generations(source, revisions: Revisions) -> None:
    result = balsadm("history", "/app/a", "-w", "json", *at(source)).json["result"]

    told = [(one["revision"], one.get("value"), one.get("version")) for one in result["versions"]]
    assert told == [
        (revisions["again"], "three\nlines", 1),
        (revisions["deleted"], None, None),
        (revisions["two"], "two", 2),
        (revisions["one"], "one", 1),
    ]
    assert not result["more"]
    assert balsadm("history", "/app/a", "--limit=2", "-w", "json", *at(source)).json["result"]["more"]
    assert balsadm("history", "/nothing", *at(source)).code == 1


def test_history_lists_the_deletions_below_a_prefix(source, revisions):
    result = balsadm("history", "/app/", "-w", "json", *at(source)).json["result"]

    deleted = revisions["deleted"]
    assert result["deletions"] == [
        {"first_revision": deleted, "last_revision": deleted, "count": 1, "prefix": "/app/a", "estimated": False}
    ]


@pytest.mark.parametrize("is_one_request", [True, False])
def test_history_prints_the_command_that_restores_a_deleted_prefix(is_one_request):
    keys = [f"/app/{number:02}" for number in range(30)]

    async def write_and_delete(client):
        for key in keys:
            await client.kv.put(key, "value")
        for key in ["/app/"] if is_one_request else keys:
            await client.kv.delete(key, prefix=True)
            await client.kv.put("/other", "")

    with Member() as member:
        member.call(write_and_delete)
        command = balsadm("history", "/app/", "--endpoints", member.endpoint).out.rpartition(": balsadm ")[2]

        assert member.endpoint in command
        assert balsadm(*shlex.split(command), "--yes").code == 0
        assert balsadm("ls", "/app/", "--endpoints", member.endpoint).out.split() == keys


def test_a_prefix_given_as_a_key_gets_a_hint_on_how_to_list_it(source, revisions: Revisions) -> None:
    answer = balsadm("get", "/app/", *at(source))

    assert answer.code == 1
    command = answer.error.splitlines()[0].rpartition(": balsadm ")[2]
    assert balsadm(*shlex.split(command)).out.split() == ["/app/a", "/app/b", "/app/c"]


def test_the_advice_for_a_prefix_whose_deletion_was_compacted_leads_to_its_keys(tmp_path: Path) -> None:
    with Member() as member:
        flags = ("--endpoints", member.endpoint, "--target", tmp_path)
        with Blocking([member.endpoint]) as client:
            client.put("/app/a", "one")
            assert balsadm("backup", "run", *flags).code == 0
            client.delete_prefix("/app/")
            client.kv.compact(client.kv.put("/other", "").header.revision, physical=True)

        for point in ((), ("--at", "backup:latest")):
            answer = balsadm("history", "/app/", *point, *flags)
            commands = [line.rpartition(": balsadm ")[2] for line in answer.error.splitlines() if ": balsadm " in line]

            assert (answer.code, len(commands)) == (1, 2 if point else 1)
            for command in commands:
                assert "/app/a" in balsadm(*shlex.split(command)).out


def test_diff_reports_the_change_of_each_key(source, revisions: Revisions) -> None:
    answer = balsadm("diff", "/app/", "-w", "json", *at(source, revisions["two"], "--from"), *at(source, "", "--to"))

    result = answer.json["result"]
    assert [(one["key"], one["state"]) for one in result["keys"]] == [("/app/a", "changed"), ("/app/c", "added")]
    assert (result["added"], result["changed"], result["deleted"]) == (1, 1, 0)


def test_diff_of_one_key_shows_its_lines(source, revisions: Revisions) -> None:
    answer = balsadm("diff", "/app/a", *at(source, revisions["two"], "--from"), *at(source, "", "--to"))

    assert answer.out.splitlines()[-4:] == ["@@ -1 +1,2 @@", "-two", "+three", "+lines"]


def test_a_name_is_a_key_unless_it_ends_with_a_slash_or_is_called_a_prefix(source, revisions: Revisions) -> None:
    since = [*at(source, revisions["two"], "--from"), *at(source, "", "--to")]
    for verb, flags in (("ls", at(source)), ("diff", since)):
        refused = balsadm(verb, "/app", *flags)
        assert refused.code == 2
        assert refused.error == "Key /app does not exist, but 3 keys have this prefix. To select them, pass --prefix\n"
        assert balsadm(verb, "/app", "--prefix", *flags).out == balsadm(verb, "/app/", *flags).out


def test_an_unavailable_revision_error_names_an_available_one(source, revisions: Revisions) -> None:
    answer = balsadm("get", "/app/a", *at(source, 99999))

    assert answer.code == 2
    assert answer.error == f"Revision 99999 does not exist yet: the newest is {revisions['now']}.\n"


def test_a_restored_data_dir_is_read_by_the_command_that_restore_prints(source, revisions, tmp_path: Path) -> None:
    restored = balsadm("restore", revisions["path"], "--to-dir", tmp_path / "a look")

    _, *words = shlex.split(restored.out.splitlines()[-1])

    assert words == ["ls", "--at", f"file:{tmp_path}/a look"]
    assert balsadm(*words).out.splitlines() == ["/app/a", "/app/b", "/app/c", "/other"]


@pytest.mark.parametrize(
    "words",
    [
        ("get", ""),
        ("get", "/a", "--at=file:"),
        ("history", ""),
        ("history", "/a", "--limit=-1"),
        ("ls", "--limit=-1"),
        ("diff", "/a"),
        ("backup", "prune", "--keep-hourly=-1"),
        ("cluster", "add", "../x"),
        ("restore", __file__, "--to-dir=/nowhere"),
    ],
)
def test_invalid_arguments_are_refused_before_connecting(words: tuple[str, ...]) -> None:
    answer = balsadm(*words, "--endpoints", "http://127.0.0.1:1")

    assert (answer.code, answer.error.count("\n")) == (2, 1)


@pytest.fixture
def own(revisions: Revisions) -> Iterator[tuple[Member, int]]:
    """A member of its own, and the revision before a bad night: one key changed, one deleted, one new, one leased."""
    with Member() as member:

        async def work(client: Client) -> int:
            lease = (await client.lease.grant(600)).ID
            for key in ("/app/a", "/app/b", "/apple"):
                await client.kv.put(key, "good")
            good = (await client.kv.put("/app/leased", "good", lease=lease)).header.revision
            await client.kv.put("/app/a", "bad")
            await client.kv.delete("/app/b")
            await client.lease.revoke(lease)
            await client.kv.put("/app/new", "bad")
            await client.kv.put("/apple", "bad")
            return good

        yield member, member.call(work)


def test_rollback_shows_its_plan_and_restores_the_old_values(own: tuple[Member, int]) -> None:
    member, good = own
    connection = ["--endpoints", member.endpoint]

    asked = balsadm("rollback", "/app/", "--to", good, *connection)
    assert (asked.code, balsadm("get", "/app/a", *connection).out) == (3, "bad\n")
    assert balsadm("rollback", "/app/", "--to", good, "--dry-run", *connection).code == 0

    done = balsadm("rollback", "/app/", "--to", good, "--yes", *connection, "-w", "json").json
    assert done["code"] == 0
    counts = {name: done["result"][name] for name in ("missing", "changed", "added", "leased")}
    assert counts == {"missing": 1, "changed": 1, "added": 1, "leased": 1}
    assert [one["id"] for one in done["findings"]] == ["leased-keys"]
    assert balsadm("ls", *connection).out == "/app/a\n/app/b\n/apple\n"
    assert balsadm("get", "/app/a", *connection).out == "good\n"
    assert balsadm("get", "/apple", *connection).out == "bad\n"


@pytest.mark.parametrize("source", ["cluster", "backup", "compacted"])
def test_the_undo_of_a_loop_returns_the_keys_as_they_were_when_it_deleted_them(source: str, tmp_path: Path) -> None:
    def pod(**metadata: str) -> str:
        return json.dumps({"kind": "Pod", "apiVersion": "v1", "metadata": {"name": "a", **metadata}})

    async def work(client: Client) -> int:
        for number in range(12):
            await client.kv.put(f"/app/{number}", "old")
        for number in range(10):
            await client.kv.delete(f"/app/{number}")
        for _ in range(2):
            await client.kv.put("/app/lock", "")
            await client.kv.delete("/app/lock")
        await client.kv.put("/app/10", "rewritten")
        await client.kv.put("/app/11", pod(uid="intact"))
        await client.kv.put("/app/11", pod(deletionTimestamp="2026-12-18T15:00:00Z"))
        middle = (await client.kv.put("/app/new", "created")).header.revision
        for key in ("/app/10", "/app/11", "/app/new"):
            await client.kv.delete(key)
        return middle

    with Member() as member:
        middle, connection = member.call(work), ("--endpoints", member.endpoint)
        listed = balsadm("history", "/app/", *connection).out
        advice = listed[listed.index("balsadm ") :].splitlines()[0].split()[1:]
        if source != "cluster":
            advice += ["--target", str(tmp_path / "target")]
            name = balsadm("backup", "run", *advice[-2:], *connection, "-w", "json").json["result"]["name"]
            member.call(lambda client: client.kv.compact(middle))
            for flag in ("--to", "--until") if source == "backup" else ("--to",):
                advice[advice.index(flag) + 1] = f"backup:{name}@{advice[advice.index(flag) + 1]}"

        done = balsadm(*advice, "--yes", "-w", "json").json
        kvs = member.call(lambda client: client.kv.get("/app/", prefix=True)).kvs

    values = {kv.key.decode().removeprefix("/app/"): kv.value.decode() for kv in kvs}
    if source == "compacted":
        assert (done["code"], done["findings"][-1]["id"], values) == (3, "undelete-without-history", {})
    else:
        old = dict.fromkeys(map(str, range(10)), "old")
        assert values == {**old, "10": "rewritten", "11": pod(uid="intact"), "new": "created"}, done


def test_rollback_names_the_version_from_before_an_object_was_being_deleted(own: tuple[Member, int]) -> None:
    member, _ = own
    key = "/registry/configmaps/test/a"
    metadata = {"name": "a", "namespace": "test"}
    for facts in (metadata, metadata | {"deletionTimestamp": "2026-12-18T15:00:00Z"}):
        revision = member.put(key, json.dumps({"kind": "ConfigMap", "apiVersion": "v1", "metadata": facts}))
    member.put(key, "other")

    flags = ("--endpoints", member.endpoint, "--dry-run")
    answer = balsadm("-w", "json", "rollback", key, "--to", revision, *flags)

    found = {one["id"]: one["remedy"] for one in answer.json["findings"]}
    # Copied, it must not act on the default cluster.
    again = f"balsadm --endpoints={member.endpoint} rollback {key} --to {revision - 1}"
    assert found == {"was-going": again}


def test_rollback_of_a_name_without_a_slash_affects_only_that_key(own: tuple[Member, int]) -> None:
    member, good = own
    flags = ["--to", good, "--yes", "--endpoints", member.endpoint]

    done = balsadm("rollback", "/app/b", *flags)
    assert done.code == 0
    assert f"To undo this:\n    balsadm --endpoints={member.endpoint} rollback /app/b --to " in done.out
    assert balsadm("ls", "/app/", "--endpoints", member.endpoint).out == "/app/a\n/app/b\n/app/new\n"
    refused = balsadm("rollback", "/app", *flags)
    assert (refused.code, refused.error) == (
        2,
        "Key /app does not exist, but 5 keys have this prefix. To select them, pass --prefix\n",
    )
    assert balsadm("rollback", "/app", "--prefix", *flags).code == 0
    assert balsadm("get", "/apple", "--endpoints", member.endpoint).out == "good\n"


def test_a_key_that_is_a_prefix_of_others_selects_only_itself(own: tuple[Member, int]) -> None:
    member, revision = own
    member.put("/app/a1", "another")
    member.put("/app/a", "now")
    connection = ["--endpoints", member.endpoint]

    assert balsadm("ls", "/app/a", *connection).out == "/app/a\n"
    found = balsadm("diff", "/app/a", "--from", revision, "-w", "json", *connection).json["result"]["keys"]
    assert [one["key"] for one in found] == ["/app/a"]


def test_restore_of_a_prefix_keeps_newer_keys_by_default(own: tuple[Member, int], tmp_path: Path) -> None:
    member, _ = own
    connection = ["--endpoints", member.endpoint, "--yes"]

    async def save(client: Client) -> None:
        with open(tmp_path / "snapshot.db", "wb") as file:
            async for part in client.maintenance.snapshot():
                file.write(part.blob)
        await client.kv.put("/app/newer", "x")
        await client.kv.delete("/app/a")

    member.call(save)
    assert balsadm("restore", tmp_path / "snapshot.db", "--prefix", "/app/", *connection).code == 0
    assert balsadm("ls", "/app/", *connection[:2]).out == "/app/a\n/app/new\n/app/newer\n"
    assert balsadm("restore", tmp_path / "snapshot.db", "--prefix", "/app/", "--delete-new", *connection).code == 0
    assert balsadm("ls", "/app/", *connection[:2]).out == "/app/a\n/app/new\n"


def test_a_stopped_data_dir_is_read_and_one_in_use_is_refused(tmp_path: Path) -> None:
    with Member(data_dir=str(tmp_path / "data")) as member:
        for number in range(50):
            member.put("/app", str(number))
        used = balsadm("get", "/app", "--at", f"file:{tmp_path / 'data'}")
        # As a power cut would leave it.
        shutil.copytree(tmp_path / "data", tmp_path / "killed")
    stopped = balsadm("get", "/app", "--at", f"file:{tmp_path / 'data'}")
    killed = balsadm("get", "/app", "--at", f"file:{tmp_path / 'killed'}")

    assert (used.code, used.error) == (
        3,
        f"A running etcd is using {tmp_path / 'data'}. Stop it first, or use a snapshot of it: "
        "ETCDCTL_ENDPOINTS=URL etcdctl snapshot save FILE\n",
    )
    assert (stopped.out, stopped.error) == ("49\n", "")
    assert killed.out == "49\n"


def lease(at: datetime) -> str:
    """A Lease of Kubernetes that was renewed at this time; JSON will do."""
    spec = {"holderIdentity": "quay-1", "renewTime": at.isoformat(timespec="microseconds")}
    return json.dumps({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": {}, "spec": spec})


def test_a_time_resolves_to_a_revision_through_kubernetes_leases() -> None:
    now = datetime.now(UTC)
    with Member() as member:

        async def live_on(client: Client) -> None:
            for minutes in range(30, 0, -1):
                await client.kv.put("/registry/leases/kube-system/a", lease(now - timedelta(minutes=minutes)))
                await client.kv.put("/app", f"{minutes} minutes ago")

        member.put("/steady", "same")
        member.call(live_on)
        connection = ["--endpoints", member.endpoint]
        half = balsadm("get", "/app", "--at", "12m30s", *connection)
        accepted = balsadm(*shlex.split(half.error.splitlines()[-1])[1:])
        unchanged = balsadm("get", "/steady", "--at", "12m30s", *connection)
        exact = balsadm("get", "/app", "--at", (now - timedelta(minutes=20)).isoformat(), *connection)
        too_old = balsadm("get", "/app", "--at", "2h", *connection)

    assert (half.code, accepted.out, unchanged.out) == (3, "14 minutes ago\n", "same\n")
    # The lease of that minute is written just before the key.
    assert exact.out in ("21 minutes ago\n", "20 minutes ago\n")
    assert (too_old.code, too_old.error.startswith("The revision at ")) == (2, True)


def test_without_kubernetes_leases_a_time_after_a_backup_is_refused(tmp_path: Path) -> None:
    clock = Clock()
    clock.now = datetime(2020, 1, 2, 3, 4, 5, tzinfo=UTC)
    (tmp_path / "backups").mkdir()
    with Member() as member:
        connection = ["--endpoints", member.endpoint, "--target", tmp_path / "backups"]
        member.put("/app", "saved")
        target = DirectoryTarget(str(tmp_path / "backups"))
        cluster_id = member.call(lambda client: client.maintenance.status()).header.cluster_id
        back_up([member.endpoint], target, tmp_path / "spool", clock, prove=False, cluster_id=f"{cluster_id:x}")
        member.put("/app", "later")

        then = balsadm("get", "/app", "--at", "2020-01-02T04:00:00Z", *connection)
        before = balsadm("get", "/app", "--at", "2020-01-02T02:00:00Z", *connection)
        latest = balsadm("get", "/app", "--at", "backup:latest", *connection)

    assert (then.code, latest.out) == (3, "saved\n"), then.error + latest.error
    assert before.code == 2


def test_show_prints_a_backup_and_its_verification(tmp_path: Path) -> None:
    (tmp_path / "backups").mkdir()
    with Member() as member:
        member.put("/app", "saved")
        back_up([member.endpoint], DirectoryTarget(str(tmp_path / "backups")), tmp_path / "spool")
        shown = balsadm("backup", "show", "latest", "--endpoints", member.endpoint, "--target", tmp_path / "backups")

    rows = [line.split() for line in shown.out.splitlines()]
    assert rows.count(["keys", "1"]) == 2, shown.out + shown.error  # of the backup, and of its proof
    assert "{" not in shown.out


def test_latest_selects_a_backup_of_the_selected_cluster(tmp_path: Path) -> None:
    (tmp_path / "backups").mkdir()
    with Member() as one, Member() as other:
        for member, value in ((one, "1"), (other, "2")):
            member.put("/app", value)
            connection = ["--endpoints", member.endpoint, "--target", tmp_path / "backups"]
            assert balsadm("backup", "run", "--no-restore-test", *connection).code == 0
        found = balsadm(
            "get", "/app", "--at=backup:latest", "--target", tmp_path / "backups", "--endpoints", one.endpoint
        )

    assert found.out == "1\n"


@pytest.mark.parametrize("when", ["yesterday", "-5", "2026-13-01", "25:00", "5", "0h", "9999999w", "2099-01-01"])
def test_an_invalid_time_is_refused(when: str) -> None:
    with Member() as member:
        answer = balsadm("get", "/a", f"--at={when}", "--endpoints", member.endpoint)

    assert (answer.code, answer.error.count("\n")) == (2, 1)
