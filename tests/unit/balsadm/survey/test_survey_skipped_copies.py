"""What the search for copies could not examine is not taken for examined."""

from balsad.balsadm.base.unknown import Unknown
from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.survey.copies.comparison import with_compared_member
from balsad.balsadm.survey.copies.leads import select_leads
from balsad.balsadm.survey.copies.model import CopyKind, DataCopy, Relation
from balsad.balsadm.survey.readings.cluster import Unread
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
