"""What the search for copies could not examine is not taken for examined."""

from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.survey.copies.leads import select_leads
from tests.kit.balsadm.surveys import survey


def test_the_limit_on_former_members_spares_the_local_one_and_names_the_rest():
    leads = [KnownMember(name=f"old{n}", peer_urls=(f"https://old{n}.example:2380",)) for n in range(14)]

    selected, excess = select_leads(survey("up", removed_here=leads[-1]), leads)

    assert (selected, excess) == ([leads[-1], *leads[:11]], leads[11:13])
