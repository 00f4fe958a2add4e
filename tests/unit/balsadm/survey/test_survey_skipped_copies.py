"""What the search for copies could not examine is not taken for examined."""

from dataclasses import replace
from unittest.mock import Mock

import pytest

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.base.unknown import Unknown
from balsad.balsadm.cli.diagnosis.copy_report import describe_copies, note_copies
from balsad.balsadm.cli.diagnosis.possible_losses import note_possible_losses
from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.history.comparing.comparison import KeySet, compare
from balsad.balsadm.hosts.evidence import NotInstalled, PermissionMissing, UnitMasked
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.survey.copies.comparison import with_compared_member
from balsad.balsadm.survey.copies.context import SearchContext
from balsad.balsadm.survey.copies.server_files import read_unlisted
from balsad.balsadm.survey.judgement import Judgement
from balsad.balsadm.survey.member_search.unlisted_servers import select_leads
from balsad.balsadm.survey.readings.cluster import Unread
from balsad.balsadm.survey.readings.copies import CopyKind, DataCopy, Relation
from balsad.balsadm.texts import Note, Texts
from tests.kit.balsadm.compared_copies import own_keys
from tests.kit.balsadm.key_histories import History
from tests.kit.balsadm.surveys import RIVAL, survey


def test_the_limit_on_former_members_spares_the_local_one_and_names_the_rest():
    leads = [KnownMember(name=f"old{n}", peer_urls=(f"https://old{n}.example:2380",)) for n in range(14)]

    selected, excess = select_leads(survey("up", removed_here=leads[-1]), leads)

    assert (selected, excess) == ([leads[-1], *leads[:11]], leads[11:13])


def test_a_failed_comparison_of_a_divergent_member_is_reported():
    copy = DataCopy(kind=CopyKind.MEMBER, name="m2", relation=Relation.UNKNOWN, unknown=Unknown("timed out"))

    facts = with_compared_member(survey("up", "up", "up"), RIVAL, copy)

    assert [(unread.about, unread.reason) for unread in facts.unread] == [("m2", "timed out")]


def test_a_failed_listing_of_the_backups_differs_from_a_skipped_file():
    def skipping(name):
        return survey("up", unread=(Unread(source="copies", about=name, reason="timed out", is_fault=False),))

    assert skipping("latest").has_skipped_backups
    assert not skipping("/saved.db").has_skipped_backups


FORMER = MemberHost(name="old")
PLACE = {"member": "old", "host": "localhost"}


@pytest.mark.parametrize(
    ("problem", "is_reported"),
    [
        (PermissionMissing(FORMER, "/etc/etcd"), True),
        (Problem("two-etcds", found="a, b", **PLACE), True),
        (Problem("no-data-dir", source="etcd.service", **PLACE), True),
        (UnitMasked("unit-masked", service="etcd", command="systemctl unmask etcd", **PLACE), True),
        (NotInstalled("no-data-dir"), False),
        (Problem("data-of-others"), False),
        (Problem("loopback-host"), False),
    ],
)
def test_a_former_member_that_cannot_be_inspected_is_reported_unless_it_is_gone(problem, is_reported):
    sources = Mock(session=Mock(problem_of=lambda error: error), output=Mock(text=Texts("en")))
    context = SearchContext(sources, survey("up"))

    read_unlisted(context, Installation(host=FORMER, problem=problem))

    assert bool(context.unread) is is_reported


@pytest.mark.parametrize(
    ("cluster_users", "notes"),
    [(frozenset({"app"}), []), (frozenset(), ["copy.users"]), (None, ["copy.users-unknown"])],
    ids=["equal", "missing", "unknown"],
)
def test_the_users_of_a_copy_without_lost_keys_are_not_dropped_silently(cluster_users, notes):
    keys, output = KeySet(5, {}, users=frozenset({"app"}), roles=frozenset()), Mock(result={})
    comparison = compare(replace(keys, users=cluster_users), keys)
    copy = DataCopy(kind=CopyKind.DIRECTORY, name="/old", relation=Relation.CONTAINED, comparison=comparison)

    note_copies(output, survey("up", copies=(copy,)), ())

    assert [call.args[0] for call in output.note_once.call_args_list] == notes


def test_the_note_on_a_backup_says_how_to_end_the_reports_of_status():
    current = DataCopy(kind=CopyKind.MEMBER, name="m1", relation=Relation.CURRENT, is_running=True)
    backup = DataCopy(kind=CopyKind.BACKUP, name="latest", judgement=Judgement.POSSIBLE, comparison=own_keys(0, 5))
    output = Mock(result={})

    note_possible_losses(output, [current, backup])

    commands = [str(step.command) for call in output.show.call_args_list for step in call.args[0].next_steps]
    assert commands == ["balsadm diff --from latest", "balsadm recover --from m1"]


def test_a_note_does_not_advise_giving_up_a_proven_loss_with_it():
    current = DataCopy(kind=CopyKind.MEMBER, name="m1", relation=Relation.CURRENT, is_running=True)
    old = DataCopy(kind=CopyKind.DIRECTORY, name="/old", judgement=Judgement.POSSIBLE, comparison=own_keys(0, 5))
    lost = replace(old, name="/lost", judgement=Judgement.PROVEN, relation=Relation.PREDECESSOR)
    output = Mock(result={})

    note_possible_losses(output, [current, old, lost])

    commands = [str(step.command) for call in output.show.call_args_list for step in call.args[0].next_steps]
    assert commands == ["balsadm diff --from /old"]


def test_the_differences_of_a_copy_without_own_keys_say_that_they_need_no_repair():
    ours = History().create("/app/", 5)
    comparison = compare(ours.keys(), ours.fork().write({b"/app/0": None}).keys())
    copy = DataCopy(kind=CopyKind.DIRECTORY, name="/old", relation=Relation.CONTAINED, comparison=comparison)

    assert describe_copies([copy], ())[0] == Note("copy.superseded", {"name": "/old"})
