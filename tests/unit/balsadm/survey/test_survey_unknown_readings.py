"""Each example of a situation, with each of its readings failing in turn."""

import os
import re
from dataclasses import replace

import pytest

from balsad.balsadm.base.journal import FILE, Journal
from balsad.balsadm.base.unknown import Unknown
from balsad.balsadm.doctor.checks import with_way_out_first
from balsad.balsadm.survey.api_facts import find_open_repair
from balsad.balsadm.survey.readings.cluster import KeyHash, Unread
from balsad.balsadm.survey.readings.copies import CopyKind, Relation
from balsad.balsadm.survey.readings.host import DataState, HostAccess, HostEvidence
from balsad.balsadm.survey.situations import situations
from balsad.balsadm.survey.table.situation import SituationId
from balsad.balsadm.texts import LANGUAGES, Texts
from tests.kit.balsadm.surveys import AHEAD, EXAMPLES, survey
from tests.kit.balsadm.surveys import copy as copy_of

TIMED_OUT, REFUSED = Unknown("timed out"), Unknown("permission denied", needs_login=True)
CLOSED_HOST = HostEvidence(access=HostAccess.DENIED, host="host", command="ssh host true", is_refused=True)


def with_host(facts, member, host):
    """The member's files are no longer among the copies either."""
    members = tuple(replace(other, host=host) if other is member else other for other in facts.members)
    return replace(facts, members=members, copies=tuple(copy for copy in facts.copies if copy.name != member.name))


def without_hashes(facts, names, unknown):
    hashes = tuple(key_hash for key_hash in facts.hashes if key_hash.member not in names)
    return replace(facts, hashes=hashes, unknown_hashes=dict.fromkeys(names, unknown))


def failed_readings(facts):
    """Yield the name of each reading, and the facts of a survey in which it has failed."""
    for member in facts.members:
        yield f"host of {member.name}", with_host(facts, member, CLOSED_HOST)
        if member.host.access is HostAccess.EXAMINED and member.host.data is not DataState.MISSING:
            data = DataState.UNKNOWN if member.host.is_running or member.host.is_pod else DataState.PRESENT
            host = replace(member.host, data=data, revision=None, log_index=None, data_of="", skips_entries=False)
            yield f"files of {member.name}", with_host(facts, member, replace(host, unread_files=TIMED_OUT))
    names = [key_hash.member for key_hash in facts.hashes]
    for count, name in enumerate(names, 1):
        yield f"hash of {name}", without_hashes(facts, [name], TIMED_OUT)
        yield f"first {count} hashes", without_hashes(facts, names[:count], REFUSED)
    for copy in facts.copies:
        unread = replace(copy, comparison=None, unknown=TIMED_OUT, relation=Relation.UNKNOWN)
        yield (
            f"keys of {copy.name}",
            replace(facts, copies=tuple(unread if other is copy else other for other in facts.copies)),
        )
    if facts.backup_health is not None:
        yield "backups", replace(facts, backup_health=None, unread=(Unread(source="backups", about="/b", reason="-"),))
    if facts.certificates and facts.responding:  # those of a stopped member are read with its host
        yield "certificates", replace(facts, certificates=())


def discards_data(command):
    return re.match(r"balsadm (recover (member|quorum|reset|data|--from|--gone)|restore|member remove)", command) and (
        "--dry-run" not in command
    )


@pytest.mark.parametrize(("facts", "situation_id"), [example[:2] for example in EXAMPLES])
def test_a_failed_reading_never_gives_a_clean_result_or_another_repair_that_discards_data(facts, situation_id):
    justified = {str(situation.command) for situation in situations(facts)}

    for reading, partial in failed_readings(facts):
        situation = situations(partial)[0]

        if situation.id is SituationId.HEALTHY and situation_id != "healthy":
            assert situation.members, f"without the {reading}, nothing is named as unverified"
        assert str(situation.command) in justified or not discards_data(str(situation.command)), reading
        for finding in with_way_out_first([], situation):
            assert str(finding.remedy) == str(situation.command)
            assert all(Texts(language).finding(finding.id, "", finding.facts) for language in LANGUAGES)


def test_compared_keys_decide_if_a_compaction_has_made_a_hash_unreadable():
    facts = survey("up", "up", "up", second_clusters=AHEAD[:1], copies=(copy_of(CopyKind.MEMBER, "m1", 110),))

    assert (
        str(situations(without_hashes(facts, ["m1"], Unknown("compacted")))[0].command) == "balsadm recover --from m1"
    )


def test_an_unreadable_journal_is_named_and_hides_no_other(tmp_path, monkeypatch):
    monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path))
    journal = Journal.prepare(os.environ, "prod")
    journal.begin(cluster="prod")
    journal.close()
    broken = tmp_path / "repairs" / "other" / FILE
    broken.mkdir(parents=True)

    repair, (unread,) = find_open_repair("prod")

    assert (repair.id, unread.about) == (journal.id, str(broken))


@pytest.mark.parametrize(
    ("title", "ssh", "peer_url", "is_found"),
    [
        ("http://127.0.0.1:2379", "", "http://127.0.0.1:2380", True),
        ("http://127.0.0.1:2379", "other-host", "http://127.0.0.1:2380", False),
        ("http://127.0.0.1:2379", "", "http://127.0.0.1:12380", False),
        ("prod", "", "http://127.0.0.1:2380", False),
    ],
)
def test_a_journal_of_an_endpoint_is_found_by_the_local_member(title, ssh, peer_url, is_found, tmp_path, monkeypatch):
    monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path))
    journal = Journal.prepare(os.environ, title)
    journal.begin(cluster=title, baseline={"hosts": [{"name": "m1", "ssh": ssh, "peer_urls": [peer_url]}]})
    journal.close()

    repair, _ = find_open_repair("local", ["http://127.0.0.1:2380"])

    assert (repair is not None) is is_found


@pytest.mark.parametrize(
    ("states", "unreadable", "started"),
    [
        (("long", "short", "short"), ["m3"], ("m1", "m3")),
        (("short", "short", "long"), ["m3"], ("m1", "m3")),
        (("short", "short", "long"), ["m2", "m3"], ("m1", "m2", "m3")),
        (("long", "short", "short", "short", "short"), ["m5"], ("m1", "m2", "m5")),
        (("up", "up", "short"), ["m3"], ("m3",)),
    ],
)
def test_a_start_allows_for_an_unreadable_log_being_the_shortest_or_the_longest(states, unreadable, started):
    facts = survey(*states)
    for member in facts.members:
        if member.name in unreadable:
            facts = with_host(facts, member, replace(member.host, log_index=None, unread_files=TIMED_OUT))

    assert situations(facts)[0].action.members == started


def test_hashes_from_another_compaction_do_not_shrink_the_majority():
    readings = {"m1": (1, 10), "m2": (1, 10), "m3": (2, 10), "m4": (3, 20), "m5": (3, 20)}
    hashes = [KeyHash(member=name, revision=100, hash=value, compacted=at) for name, (value, at) in readings.items()]

    facts = survey("up", "up", "up", "up", "up", hashes=tuple(hashes))

    assert {name: divergence.is_outvoted for name, divergence in facts.divergent.items()} == {"m3": False}
