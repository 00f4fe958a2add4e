"""Which of two stopped clusters the roster selects, if each has one server with writes."""

from __future__ import annotations

from unittest.mock import Mock

import pytest

from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.survey.member_files.data_position import DataPosition
from balsad.balsadm.survey.member_search import roster_search
from balsad.balsadm.survey.member_search.roster import take_roster
from balsad.balsadm.survey.member_search.roster_evidence import FoundData

N1, N2 = (KnownMember(name=f"n{n}", id=str(n), peer_urls=(f"http://127.0.0.1:{n}",)) for n in (1, 2))


@pytest.mark.parametrize(
    ("members_of_a", "revision_of_b", "id_in_cluster_file", "selected", "tied"),
    [
        ((N1, N2), 9, "", "a", ""),
        ((N1, N2), 1_000_000_009, "", "b", ""),
        ((N1, N2), 1_000_000_009, "a", "a", ""),
        ((N1,), 900, "", "a", "b"),
    ],
)
def test_a_rebuilt_cluster_wins_against_the_one_that_it_has_replaced(
    members_of_a, revision_of_b, id_in_cluster_file, selected, tied, monkeypatch
):
    positions = {
        "n1": DataPosition(name="n1", cluster_id=0xA, member_id=1, db_revision=9, members=members_of_a),
        "n2": DataPosition(name="n2", cluster_id=0xB, member_id=2, db_revision=revision_of_b, members=(N2,)),
    }

    def read_host(_session, _evidence, lead):
        host = MemberHost(name=lead.name, data_dir=f"/{lead.name}")
        return [FoundData(lead, host, positions[lead.name], is_exact=True)]

    monkeypatch.setattr(roster_search, "read_host", read_host)
    connection = Mock(endpoints=(), detected=None, cluster=Mock(settings={"hosts": {"n1": {}, "n2": {}}}))
    session = Mock(connection=connection, recorded=[], recorded_id=id_in_cluster_file, other_urls=())

    roster = take_roster(session, Mock())

    assert (roster.membership.cluster_id, roster.tied_id) == (selected, tied)
