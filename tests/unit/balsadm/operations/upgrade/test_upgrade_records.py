"""Which upgrade a rollback undoes, what `--to` selects, and how a member's stored list is validated."""

from __future__ import annotations

from dataclasses import replace

import pytest

from balsad.balsadm.base.journal import END, Journal
from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.hosts.model.file_change import FileChange
from balsad.balsadm.hosts.model.release import Release, release_of_image
from balsad.balsadm.operations.upgrade.plan import LAST_STEP, Action, UpgradePlan
from balsad.balsadm.operations.upgrade.records import Record, upgrades_in_effect
from balsad.balsadm.operations.upgrade.stored_data import StoredState


def record(action: str, version: str, *, succeeded: bool = True, is_partial: bool = False) -> Record:
    journal = Journal("unused")
    journal.done = {END, LAST_STEP} if succeeded else {END}
    release = Release(version=version)
    return Record(
        journal, UpgradePlan(action=Action(action), release=release, switches=(), timeout_s=1, is_partial=is_partial)
    )


def versions(*records: Record) -> list[str]:
    return [upgrade[0].plan.release.version for upgrade in upgrades_in_effect(list(records))]


def test_commands_for_one_release_are_one_upgrade() -> None:
    attempts = (record("upgrade", "3.6.17", succeeded=False), record("upgrade", "3.6.17"), record("finalize", "3.6.17"))

    assert versions(*attempts, record("upgrade", "3.7.4")) == ["3.6.17", "3.7.4"]
    assert versions(*attempts, record("upgrade", "3.7.4"), record("rollback", "3.7.4")) == ["3.6.17"]


def test_a_failed_or_partial_rollback_leaves_the_upgrade_in_effect() -> None:
    rollbacks = (record("rollback", "3.6.17", succeeded=False), record("rollback", "3.6.17", is_partial=True))

    assert versions(record("upgrade", "3.6.17"), *rollbacks) == ["3.6.17"]


@pytest.mark.parametrize(
    ("image", "expected"),
    [
        ("registry.k8s.io/etcd:3.6.17-0", ("3.6.17", "")),
        (f"localhost:5000/coreos/etcd:v3.5.36@sha256:{'0' * 64}", ("3.5.36", "")),
        ("registry.example.com/balsad/etcd:0.1.0", ("", "0.1.0")),
        ("registry.k8s.io/etcd:latest", None),
        ("etcd-v3.6.17-linux-amd64.tar.gz", None),
    ],
)
def test_the_release_of_an_image_is_in_its_tag(image: str, expected: tuple[str, str] | None) -> None:
    release = release_of_image(image)

    assert (release and (release.version, release.balsad)) == expected


def test_a_stored_member_list_is_compared_by_id_role_and_address() -> None:
    live = [KnownMember(name=name, id=name, peer_urls=(f"https://{name}:2380",)) for name in "abcde"]
    right, learner, moved, removed, _ = live
    zombie = replace(right, id="f")
    members = (right, replace(learner, is_learner=True), replace(moved, peer_urls=()), removed, zombie)
    stored = StoredState(members=members, removed_ids=frozenset({removed.id}), has_auth=False)

    assert stored.zombies(live) == [zombie]
    assert stored.misrecorded(live) == live[1:]


def test_a_rollback_shows_the_reverse_diff() -> None:
    old, new = "a\nExecStart=/old\nb\n--enable-v2\n", "a\nExecStart=/new\nadded\nb\n"

    assert FileChange.between("/unit", old, new).reverse_diff == FileChange.between("/unit", new, old).diff
