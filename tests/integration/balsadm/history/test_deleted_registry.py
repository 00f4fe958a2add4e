"""A rollback brings back the keys of live services, but no lock that was released."""

import shlex
import time
from types import SimpleNamespace

import pytest

from balsad.balsadm.backup.catalog.segment_store import ChangeStore
from balsad.balsadm.backup.changes.observing import Heartbeats
from balsad.balsadm.backup.changes.options import Timings
from balsad.balsadm.backup.formats.observations import Observation
from balsad.balsadm.backup.targets import open_target
from balsad.balsadm.history.writing import lease_rule
from balsad.client.messages import Permission
from balsad.client.sync import Client
from balsad.testing import Member
from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.balsadm.forks import forked, save_snapshot

PREFIX = "/services/"
KEYS = [f"{PREFIX}{name}" for name in "abc"]
TTL_S = 50
"""Less than the least age of a revision or a file."""


class Registry:
    def __init__(self, member, client):
        self.member, self.client = member, client
        self.leases = {key: client.lease.grant(TTL_S).ID for key in KEYS}
        self.revision = [self.register(key) for key in KEYS][-1]

    def register(self, key):
        return self.client.kv.put(key, "up", lease=self.leases[key]).header.revision

    def registered(self):
        return {kv.key.decode(): kv.lease for kv in self.client.kv.get(PREFIX, prefix=True).kvs}

    def run(self, command):
        words = shlex.split(command.removeprefix("balsadm "))
        return balsadm(*words, "--endpoints", self.member.endpoint, "--yes", "-w", "json").json

    def advice(self, *arguments):
        return balsadm("history", *arguments, "--endpoints", self.member.endpoint).out.partition("balsadm ")[2]


@pytest.fixture
def registry(tmp_path, monkeypatch):
    monkeypatch.setenv("BALSAD_CONFIG", str(tmp_path / "clusters.toml"))
    monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path / "state"))
    with Member() as member, Client([member.endpoint]) as client:
        yield Registry(member, client)


def finding_ids(output):
    return [finding["id"] for finding in output["findings"]]


def test_the_advice_of_history_brings_back_the_services_whose_leases_live(registry):
    registry.client.kv.put("/services", "a key with the name of the prefix")
    registry.client.kv.delete(PREFIX, prefix=True)
    registry.client.lease.revoke(registry.leases.pop(KEYS[0]))

    output = registry.run(registry.advice("/services", "--prefix"))

    assert (output["code"], finding_ids(output)) == (0, ["leased-keys", "leases-return"])
    assert registry.registered() == registry.leases


@pytest.mark.parametrize("command", ["rollback /services/b --to {revision}", "restore {copy} --prefix /services/b"])
def test_the_whole_request_counts_and_not_only_the_selected_keys(registry, tmp_path, command):
    save_snapshot(registry.member.endpoint, tmp_path / "copy.db")
    registry.client.kv.delete(PREFIX, prefix=True)

    registry.run(command.format(revision=registry.revision, copy=tmp_path / "copy.db"))

    assert registry.registered() == {KEYS[1]: registry.leases[KEYS[1]]}


def test_a_deletion_that_only_a_copy_still_has(registry, tmp_path):
    registry.client.kv.delete(PREFIX, prefix=True)
    save_snapshot(registry.member.endpoint, tmp_path / "copy.db")
    registry.client.kv.compact(registry.member.put("/other", "1"), physical=True)

    registry.run(registry.advice(PREFIX, "--at", tmp_path / "copy.db"))

    assert registry.registered() == registry.leases


def test_a_key_that_was_taken_and_released_after_the_mistake_stays_out(registry):
    registry.client.kv.delete(PREFIX, prefix=True)
    registry.register(KEYS[0])
    registry.client.kv.delete(KEYS[0])

    output = registry.run(f"rollback {PREFIX} --to {registry.revision}")

    assert (list(registry.registered()), "leases-unnoticed" in finding_ids(output)) == (KEYS[1:], True)


def test_keys_that_were_deleted_one_by_one_return_only_with_the_command_that_is_printed(registry):
    for key in KEYS:
        registry.client.kv.delete(key)

    output = registry.run(registry.advice(PREFIX))

    assert (registry.registered(), finding_ids(output)) == ({}, ["leases-run-out", "leases-unnoticed"])
    registry.run(*output["result"]["commands"])
    assert registry.registered() == registry.leases


def test_a_user_who_may_not_list_leases_gets_the_services_back(registry):
    client = registry.client
    client.kv.put("/other", "1", lease=client.lease.grant(TTL_S).ID)
    client.kv.delete(PREFIX, prefix=True)
    for name in ("root", "app"):
        client.auth.user_add(name, "secret")
        client.auth.role_add(name)
        client.auth.user_grant_role(name, name)
    client.auth.role_grant_permission("app", Permission.READWRITE, PREFIX, prefix=True)
    client.auth.enable()

    output = registry.run(f"rollback {PREFIX} --to {registry.revision} --user app:secret")

    assert (output["result"]["written"], finding_ids(output)) == (3, ["leases-return"])


def test_a_merge_takes_no_key_from_its_holder(registry, tmp_path):
    with forked(registry.member.endpoint, tmp_path / "copy.db") as other:
        other.put(KEYS[0], "without a lease")

    output = registry.run(f"restore {tmp_path / 'copy.db'} --merge")

    assert (registry.registered(), finding_ids(output)) == (registry.leases, ["leases-held"])


def test_a_rollback_says_to_restart_applications_with_a_cache(registry):
    revision = registry.member.put("/config", "old")
    registry.member.put("/config", "new")

    done = balsadm("rollback", "/config", "--to", revision, "--endpoints", registry.member.endpoint, "--yes")

    assert "Restart applications that cache these keys" in done.out


def test_the_age_of_a_backup_counts_from_the_last_record_of_the_idle_cluster(registry, tmp_path, monkeypatch):
    target, began_s = tmp_path / "backups", time.time()
    assert balsadm("backup", "run", "--target", target, "--endpoints", registry.member.endpoint).code == 0
    registry.client.kv.delete(KEYS[0])
    monkeypatch.setattr(lease_rule, "time", SimpleNamespace(time=lambda: began_s + 100))
    (timeline,) = (path for path in (target / "timelines").iterdir() if path.is_dir())
    store = ChangeStore(open_target(str(target), {}, {}), "unused", records=f"timelines/{timeline.name}/")

    def written_after_idle_guard(*, has_leases):
        heartbeats = Heartbeats(store, Timings())
        for second in range(0, 90, 2):
            seen = Observation(int((began_s + second) * 1000), registry.revision)
            heartbeats.poll(second, seen, registry.revision, has_leases=has_leases)
        return registry.run(f"restore latest --prefix {PREFIX} --target {target}")["result"]["written"]

    assert [written_after_idle_guard(has_leases=has_leases) for has_leases in (False, True)] == [0, 1]
