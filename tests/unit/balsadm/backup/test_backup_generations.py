"""One current policy, and guards that know each other."""

import socket

import pytest

from balsad.balsadm.backup.formats import generations
from balsad.balsadm.backup.formats.generations import (
    Generation,
    GenerationReader,
    agreed_settings,
    load_generation,
    publish_generation,
)
from balsad.balsadm.backup.formats.guard_records import (
    GuardRecord,
    RecordWriter,
    Role,
    read_guards,
    remove_guard,
    without_succeeded,
)
from balsad.balsadm.backup.protection.findings import guard_findings, policy_findings
from balsad.balsadm.backup.protection.publication import Publication, published
from balsad.balsadm.backup.targets.directory import DirectoryTarget
from balsad.balsadm.base.problem import Problem
from tests.kit.balsadm.model.store import MemoryTarget
from tests.kit.samples import FORMAT_SAMPLES

OLD, NEW = {"recipients": ["age1old"]}, {"recipients": ["age1new"], "every": "6h"}
SAMPLE = FORMAT_SAMPLES / "backup" / "generation"
NOW = 1_800_000_000.0


def guard(host, role=Role.STANDBY, **fields):
    fields = {"time": NOW, "settings": agreed_settings(NEW), **fields}
    return GuardRecord(id=host.encode().hex(), host=host, role=role, interval_s=60, **fields)


def found(findings):
    return [(finding.id, finding.about, finding.severity) for finding in findings]


def test_only_a_replaced_value_is_outdated():
    generation = Generation().successor(OLD).successor(NEW)

    assert generation.updates_for(OLD) == NEW
    assert not generation.updates_for(NEW | {"every": "1h"})
    assert generation.successor(NEW) is generation
    assert not generation.successor(OLD).updates_for(OLD)


def test_of_two_commands_only_one_stores_the_next_generation():
    target = MemoryTarget({})
    publish_generation(target, "prod", Generation().successor(OLD))

    with pytest.raises(Problem, match="policy-changed"):
        publish_generation(target, "prod", Generation().successor(NEW))
    assert load_generation(target, "prod").settings == agreed_settings(OLD)


def test_a_failed_installation_brings_the_earlier_settings_back():
    target = MemoryTarget({})
    publish_generation(target, "prod", first := Generation().successor(OLD))
    publication = Publication(target, first.successor(NEW), first.settings, ())

    with pytest.raises(KeyboardInterrupt), published([publication], "prod", pytest.fail):
        assert load_generation(target, "prod").updates_for(OLD)
        raise KeyboardInterrupt

    assert load_generation(target, "prod").settings == first.settings
    assert not load_generation(target, "prod").updates_for(OLD)
    assert load_generation(target, "prod").successor(NEW).withdrawn_ms > 0


def test_a_reader_follows_a_target_that_was_emptied(monkeypatch):
    monkeypatch.setattr(generations, "_REREAD_S", 0)
    reader, target, emptied = GenerationReader("prod"), MemoryTarget({}), MemoryTarget({})
    publish_generation(target, "prod", Generation().successor(OLD).successor(NEW))
    assert reader.read(target).number == 2

    assert reader.read(emptied).updates_for(OLD)
    publish_generation(emptied, "prod", Generation().successor(OLD, [agreed_settings(NEW)]))
    assert reader.read(emptied).updates_for(NEW)


def test_the_stored_samples_are_read():
    target = DirectoryTarget(str(SAMPLE))

    assert load_generation(target, "prod").updates_for(OLD) == NEW
    assert load_generation(target, "undone").withdrawn_ms == 1_800_000_000_000
    assert read_guards(target, "prod", target.list()) == [guard("etcd01", Role.ACTIVE)]


@pytest.mark.parametrize("deletes", [True, False])
def test_the_newest_record_counts_until_its_guard_is_removed(deletes):
    target, writer = MemoryTarget({}), RecordWriter("prod", guard("a").id)
    if not deletes:
        target.delete = lambda _: None
    for record in (guard("a"), last := guard("a", Role.ACTIVE, time=NOW + 60)):
        writer.write(target, record)
    assert read_guards(target, "prod", target.list()) == [last]

    remove_guard(target, "prod", last, NOW)

    assert read_guards(target, "prod", target.list()) == []


@pytest.mark.parametrize(
    ("guards", "expected"),
    [
        ([guard("a"), guard("b", Role.STOPPED, time=NOW - 200)], []),
        ([guard("a"), guard("b", time=NOW - 400)], [("guard-lost", "b", "warning")]),
        ([guard("b", time=NOW - 400)], [("guard-lost", "b", "error")]),
        ([guard("new-pod", installed=NOW - 390), guard("old-pod", time=NOW - 400)], []),
        ([guard("renamed", installed=5.5), guard("a", Role.STOPPED, installed=5.5, time=NOW - 400)], []),
        ([guard("clone", installed=5.5), guard("a", installed=5.5, time=NOW - 400)], [("guard-lost", "a", "warning")]),
        ([guard("a", Role.FAILING, error="403", error_id="target")], [("guard-failing", "a", "error")]),
        ([guard("a", displaced=2), guard("b", displaced=1)], [("guards-take-turns", "", "warning")]),
        ([guard("a", can_test_restores=False)], [("no-restore-tests", "", "info")]),
        ([guard("a", can_test_restores=False), guard("b")], []),
    ],
)
def test_findings_about_guards(guards, expected):
    assert found(guard_findings(without_succeeded(guards, NOW), "", NOW)) == expected


def test_findings_about_the_policy():
    generation, guards = Generation().successor(NEW, [agreed_settings(OLD)]), [guard("a"), guard("b", settings=OLD)]

    assert found(policy_findings(generation, NEW, guards, "", NOW)) == [("policy-outdated", "b", "error")]
    assert found(policy_findings(generation, OLD, [], "", NOW)) == [
        ("policy-outdated", socket.gethostname(), "warning")
    ]
    assert found(policy_findings(Generation(), NEW, guards, "", NOW)) == [("guard-keys-differ", "", "error")]
    assert found(policy_findings(Generation(3), NEW, [], "", NOW)) == [("policy-damaged", "", "warning")]


def test_a_guard_whose_id_changed_while_it_ran_can_be_removed():
    target = MemoryTarget({})
    RecordWriter("prod", "0123").write(target, guard("a"))

    remove_guard(target, "prod", *read_guards(target, "prod", target.list()), NOW)

    assert read_guards(target, "prod", target.list()) == []
