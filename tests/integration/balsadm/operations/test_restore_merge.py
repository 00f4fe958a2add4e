"""`restore COPY --merge` after a restore by hand, and the names by which commands take a copy."""

import io
import os
import shlex
import shutil
import time
from contextlib import closing

import pytest

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.history.writing.key_writer import KeyWriter
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.survey.copies import reading
from balsad.client.sync import Client
from balsad.errors import RequestError
from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.hosts.recover_hosts import operated
from tests.kit.hosts.ssh_hosts import HOST, ssh_hosts
from tests.kit.waiting import TIMEOUT_S, wait_for_success, wait_until

pytestmark = pytest.mark.long
DEFINITION = "/registry/apiextensions.k8s.io/customresourcedefinitions/widgets.example.com"
OBJECTS = [DEFINITION, "/registry/secrets/shop/token", "/registry/namespaces/shop"]


def connected(cluster):
    return closing(Client([cluster[0].client_url]))


def stored(client):
    return {kv.key.decode(): kv for kv in client.kv.get("/", prefix=True).kvs}


def test_a_merge_adds_the_copys_keys_and_undoes_nothing_that_the_cluster_did(tmp_path, monkeypatch):
    with operated(tmp_path, "3.5", monkeypatch, size=1) as cluster:
        host, old = cluster[0], tmp_path / "m1.bak"
        for name in ("updated", "conflict", "deleted-there", "raced", "same", "deleted-here"):
            cluster.put(f"/app/{name}", "shared")
        host.stop()
        shutil.copytree(host.data_dir, tmp_path / "earlier")
        host.start()
        cluster.wait()
        with connected(cluster) as client:
            for key in ("/app/updated", "/orders/1", "/app/conflict", "/app/raced", "/app/brief", *OBJECTS):
                client.kv.put(key, "lost-value")
            client.kv.delete("/app/deleted-there")
            client.kv.put("/lock", "", lease=client.lease.grant(3600).ID)
            client.auth.role_add("auditor")
        host.stop()
        host.data_dir.rename(old)
        (tmp_path / "earlier").rename(host.data_dir)
        host.start()
        cluster.put("/app/conflict", "newer")
        cluster.delete("/app/deleted-here")

        def merge(*flags):
            return balsadm("restore", old, "--merge", *flags, "-w", "json")

        def confirm_while_clients_write(context, steps):
            cluster.put("/app/raced", "newer")
            cluster.put("/app/brief", "newer")
            cluster.delete("/app/brief")

        with connected(cluster) as client:
            client.kv.compact(stored(client)["/app/conflict"].mod_revision)
            before, planned = stored(client), merge("--dry-run")
            details = planned.json["result"]["merge"]

            assert (planned.code, merge().code, merge("--delete-new", "--yes").code) == (0, 3, 2)
            assert stored(client) == before
            assert "lost-value" not in planned.out
            assert {"/app/conflict", "/app/deleted-here"} == set(details["conflicts"]) - {"ready"}
            assert (details["deletions"], details["leased"]) == (["/app/deleted-there"], ["/lock"])
            assert details["roles"] == ["auditor"]
            assert merge("--prefix=/orders/", "--yes").json["result"]["merged"] == 1
            assert stored(client)["/orders/1"].version == 2  # its first write had the same revision as in the copy
            assert not client.lease.list().leases
            assert balsadm("recover", "--yes").code == 1

            with monkeypatch.context() as patch:
                patch.setattr(Context, "confirm", confirm_while_clients_write)
                raced = merge()
            repeated, after = merge("--yes"), stored(client)

        assert (raced.code, raced.json["result"]["changed_meanwhile"]) == (4, ["/app/brief", "/app/raced"])
        assert (repeated.code, repeated.json["result"]["merged"]) == (0, 0)
        assert {key: kv.value for key, kv in after.items()} == {
            **dict.fromkeys(("/app/updated", "/orders/1", *OBJECTS), b"lost-value"),
            **dict.fromkeys(("/app/conflict", "/app/raced"), b"newer"),
            **dict.fromkeys(("/app/same", "/app/deleted-there"), b"shared"),
        }
        definition, secret, namespace = (after[key].mod_revision for key in OBJECTS)
        assert definition < secret < namespace
        assert balsadm("recover").code == 0
        going_back = balsadm("recover", "--from", old, "--dry-run", "-w", "json")
        assert (going_back.code, len(going_back.json["result"]["steps"])) == (0, 1), going_back.out

        cluster.recreate()

        refused = merge("--yes")
        assert (refused.code, refused.json["findings"][0]["id"]) == (3, "merge-unrelated")


def test_a_terminal_runs_the_chosen_merge_and_has_no_default(tmp_path, monkeypatch):
    def recover(typed, *flags):
        keyboard = io.StringIO(typed)
        keyboard.isatty = lambda: True
        monkeypatch.setattr("sys.stdin", keyboard)
        code = balsadm("recover", *flags).code
        assert keyboard.read() == ""
        with connected(cluster) as client:
            return code, sorted(stored(client))

    with operated(tmp_path, "3.5", monkeypatch, size=1) as cluster:
        host = cluster[0]
        cluster.put("/shared", "x")
        copy_data(cluster, tmp_path / "earlier")
        cluster.put("/orders/1", "x")
        host.stop()
        host.data_dir.rename(tmp_path / "m1.bak")
        (tmp_path / "earlier").rename(host.data_dir)
        host.start()
        cluster.put("/jobs/1", "x")
        name = balsadm("status", "-w", "json").json["cluster"]

        assert recover("yes\n4\n\n") == (1, ["/jobs/1", "/shared"])
        assert recover("1\n", "--dry-run") == (0, ["/jobs/1", "/shared"])
        assert recover("3\nno\n") == (3, ["/jobs/1", "/shared"])
        assert recover(f"1\n{name}\n") == (0, ["/jobs/1", "/orders/1", "/shared"])


def copy_data(cluster, *targets):
    cluster[0].stop()
    for target in targets:
        shutil.copytree(cluster[0].data_dir, target)
    cluster[0].start()
    cluster.wait()


def swap_data(cluster, *, aside, back):
    cluster[0].stop()
    cluster[0].data_dir.rename(aside)
    back.rename(cluster[0].data_dir)
    cluster[0].start()
    cluster.wait()


def date_before_a_restart(cluster, paths):
    """The files become younger than the member's data, which is no sign of a restore. Hosts report whole seconds."""
    second = int(time.time())
    wait_until(lambda: time.time() > second + 1.1, "the next second")
    for path in paths:
        os.utime(path)
    copy_data(cluster)


def test_a_key_of_an_interrupted_merge_is_not_taken_for_shared_history_on_any_machine(tmp_path, monkeypatch):
    write = KeyWriter.write

    async def write_and_fail(writer, batch):
        await write(writer, batch)
        raise Problem("no-answer", endpoints="m1")

    with operated(tmp_path, "3.5", monkeypatch, size=1) as cluster:
        cluster.put("/config", "shared")
        cluster.put("/same", "shared")
        copy_data(cluster, tmp_path / "earlier")
        for key in ("/config", "/order", "/config"):
            cluster.put(key, "lost")
        swap_data(cluster, aside=tmp_path / "m1.bak", back=tmp_path / "earlier")
        cluster.put("/config", "newer")
        merge = ("restore", tmp_path / "m1.bak", "--merge", "--yes")
        with monkeypatch.context() as patch:
            patch.setattr(KeyWriter, "write", write_and_fail)
            assert balsadm(*merge).code == 4
        monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path / "other-machine"))

        with connected(cluster) as client:
            for _ in range(2):
                assert balsadm(*merge).code == 0
                assert stored(client)["/config"].value == b"newer"
            assert stored(client)["/order"].value == b"lost"


def test_each_abandoned_history_is_reported_until_it_is_merged(tmp_path, monkeypatch):
    def write_and_compact(key, heartbeats):
        with connected(cluster) as client:
            client.kv.put(key, "1")
            for number in range(heartbeats):
                revision = client.kv.put("/heartbeat", f"{key}{number}").header.revision
            client.kv.compact(revision, physical=True)

    with operated(tmp_path, "3.5", monkeypatch, size=1) as cluster:
        for number in range(10):
            cluster.put(f"/shared/{number}", "1")
        write_and_compact("/start", 1)
        copy_data(cluster, tmp_path / "first", tmp_path / "second")
        write_and_compact("/a", 40)
        with monkeypatch.context() as patch:  # safety copies since the last start need no transfer
            patch.setattr(reading, "with_log", lambda read: pytest.fail(f"{read.copy.name} is transferred"))
            for name in ("first", "second"):
                os.utime(tmp_path / name / "member/snap/db", (time.time() + 2,) * 2)  # hosts report whole seconds
            assert balsadm("recover").code == 0
        swap_data(cluster, aside=tmp_path / "m1.a", back=tmp_path / "first")
        write_and_compact("/b", 20)
        swap_data(cluster, aside=tmp_path / "m1.b", back=tmp_path / "second")
        write_and_compact("/c", 60)

        for name in ("m1.a", "m1.b"):
            assert balsadm("recover", "--yes").code == 1
            assert balsadm("restore", tmp_path / name, "--merge", "--yes", "-w", "json").json["result"]["merged"] == 1
        assert balsadm("recover", "--yes").code == 0

        archive = shutil.make_archive(tmp_path / "merged", "gztar", tmp_path / "m1.a")
        refused = balsadm("recover", "--from", archive, "-w", "json")
        assert refused.code == 3
        assert f"restore {archive} --dry-run" in str(refused.json["next"])


def cut_last_record(member):
    (segment,) = member.glob("wal/*.wal")
    os.truncate(segment, segment.read_bytes().index(b"last value"))


DAMAGE = {
    "none": lambda member: None,
    "WAL cut": cut_last_record,
    "db deleted": lambda member: (member / "snap/db").unlink(),
    "db zeroed": lambda member: (member / "snap/db").write_bytes(bytes(32768)),
}


@pytest.mark.parametrize("damage", DAMAGE)
def test_a_key_that_is_only_in_the_wal_of_a_replaced_directory_is_found_and_merged(tmp_path, monkeypatch, damage):
    with operated(tmp_path, "3.5", monkeypatch, size=1) as cluster:
        old = tmp_path / "m1.bak/member"
        for key in (*(f"/shared/{number}" for number in range(10)), "/heartbeat"):
            cluster.put(key, "1")
        copy_data(cluster, tmp_path / "earlier")
        cluster.put("/heartbeat", "2")
        copy_data(cluster, tmp_path / "last-commit")
        cluster.put("/lost", "1")
        cluster.put("/heartbeat", "last value")
        swap_data(cluster, aside=old.parent, back=tmp_path / "earlier")
        shutil.copyfile(tmp_path / "last-commit/member/snap/db", old / "snap/db")  # as after a crash
        shutil.rmtree(tmp_path / "last-commit")
        DAMAGE[damage](old)
        date_before_a_restart(cluster, old.rglob("*"))
        with connected(cluster) as client:
            revisions = [client.kv.put(key, "newer").header.revision for key in ("ready", "/heartbeat") * 30]
            client.kv.compact(revisions[-1], physical=True)

            assert balsadm("recover", "--yes").code == 1
            listing = balsadm("diff", "/", "--from", old).out.splitlines()
            assert ["only", "in", "the", "copy", "/lost"] in [line.split() for line in listing]
            assert balsadm(*shlex.split(listing[-1])[1:], "--yes").code == 0  # the way back
            assert "/lost" in stored(client)
            assert balsadm("recover", "--yes").code == 0


def test_damaged_copies_of_the_clusters_past_are_named_without_an_alarm(tmp_path, monkeypatch):
    with operated(tmp_path, "3.5", monkeypatch, size=1) as cluster:
        for key in (*(f"/shared/{number}" for number in range(10)), "/jobs/1", "/heartbeat"):
            cluster.put(key, "1")
        copy_data(cluster, *(tmp_path / name for name in ("no-wal", "no-db", "neither")))
        for name in ("no-wal", "neither"):
            shutil.rmtree(tmp_path / name / "member/wal")
        for name in ("no-db", "neither"):
            os.truncate(tmp_path / name / "member/snap/db", 0)
        date_before_a_restart(cluster, tmp_path.glob("n*/member/*/*"))
        with connected(cluster) as client:
            client.kv.delete("/jobs/1")
            client.kv.compact(client.kv.put("/heartbeat", "2").header.revision, physical=True)

        checked = balsadm("recover")

    printed = checked.out + checked.error
    assert checked.code == 0, printed
    for expected in ("no-wal/member has 1 key", "/jobs/ (1)", "no-wal/member/wal (", "neither/member ("):
        assert expected in printed, printed


def test_each_name_of_a_copy_works_in_diff_and_restore(tmp_path, monkeypatch):
    (tmp_path / "ssh").mkdir()
    target = f"--target={tmp_path}/backups"
    with ssh_hosts(tmp_path / "ssh", monkeypatch), operated(tmp_path, "3.5", monkeypatch) as cluster:
        cluster.put("/first", "1")
        assert balsadm("backup", "run", target).code == 0
        cluster.hashes()
        cluster[2].stop()
        cluster.wait(*cluster.hosts[:2])
        cluster.put("/second", "2", cluster[0])
        directory = f"{HOST}:{cluster[2].data_dir}/member"

        def require_usable(name, added):
            compared = balsadm("diff", "/", "--from", name, target, "-w", "json")
            merged = balsadm("restore", name, "--merge", "--dry-run", target, "-w", "json")
            assert (compared.code, merged.code) == (0, 0), compared.out + merged.out
            assert (compared.json["result"]["added"], merged.json["result"]["missing"]) == (added, 0)

        require_usable("m1", 0)
        for name in ("m3", directory, f"{directory}/snap/db", "latest", "timeline:1"):
            require_usable(name, 1)
        with connected(cluster) as client:
            client.cluster.remove(next(member.ID for member in client.cluster.members().members if member.name == "m3"))
        require_usable("m3", 1)

        assert balsadm("diff", "--from", "m4").code == 2
        assert balsadm("restore", directory, "--dry-run", "-w", "json").json["result"]["lost_writes"]["state"] == "some"


def test_no_key_is_written_through_the_endpoints_of_two_clusters(tmp_path, monkeypatch):
    with operated(tmp_path, "3.5", monkeypatch) as cluster:
        alone, old = cluster[2], tmp_path / "m3.bak"
        put_at(alone, "shared")
        alone.stop()
        alone.data_dir.rename(old)
        alone.write_script(f"{alone.name}={alone.peer_url}")
        alone.start()
        put_at(alone, "alone")
        put_at(cluster[0], "majority")
        put_at(cluster[1], "majority")

        for flag in ("--merge", "--prefix=/app/"):
            refused = balsadm("restore", old, flag, "--yes", "-w", "json")

            assert (refused.code, refused.json["findings"][0]["id"]) == (3, "writes-to-two-clusters"), refused.out
        majority = f"--endpoints={cluster[0].client_url},{cluster[1].client_url}"
        assert balsadm("restore", old, "--prefix=/app/", majority, "--yes").code == 0


def put_at(host, value):
    with closing(Client([host.client_url], timeout=TIMEOUT_S)) as client:
        wait_for_success(lambda: client.kv.put("/app/a", value), (RequestError,))
