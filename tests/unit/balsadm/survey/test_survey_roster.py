"""Which of two stopped clusters the roster selects, if each has one server with writes."""

from __future__ import annotations

from unittest.mock import Mock

import pytest

from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.hosts.data_origin import SettledRecord, parse_origin
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.transport.machine import HostFailed
from balsad.balsadm.survey.member_files.positions import DataPosition
from balsad.balsadm.survey.member_search import roster_search
from balsad.balsadm.survey.member_search.roster import take_roster
from balsad.balsadm.survey.member_search.roster_evidence import FoundData

N1, N2 = (KnownMember(name=f"n{n}", id=str(n), peer_urls=(f"http://127.0.0.1:{n}",)) for n in (1, 2))
POSITIONS = {
    "n1": DataPosition(name="n1", cluster_id=0xA, member_id=1, db_revision=9, members=(N1, N2)),
    "n2": DataPosition(name="n2", cluster_id=0xB, member_id=2, db_revision=9, members=(N2,)),
}
RECORDS = {
    "absent": "",
    "rebuilt": f"record {SettledRecord(revision=5, rebuilt_at=5).encode().decode()}",
    "unreadable": "record",
}


@pytest.mark.parametrize(
    ("record_of_a", "record_of_b", "id_in_cluster_file", "selected", "tied"),
    [
        ("absent", "absent", "", "a", ""),
        ("absent", "rebuilt", "", "b", ""),
        ("absent", "unreadable", "", "a", "b"),
        ("absent", "call fails", "", "a", "b"),
        ("unreadable", "rebuilt", "", "b", "a"),
        ("unreadable", "absent", "", "a", ""),
        ("absent", "unreadable", "a", "a", ""),
    ],
)
def test_an_unreadable_rebuild_record_causes_a_tie_only_if_it_could_decide(
    record_of_a, record_of_b, id_in_cluster_file, selected, tied, monkeypatch
):
    def read_host(_session, _evidence, lead):
        host = MemberHost(name=lead.name, data_dir=f"/{lead.name}")
        return roster_search.ReadHost([FoundData(lead, host, POSITIONS[lead.name], is_exact=True)])

    def read_origin(host):
        record = record_of_a if host.name == "n1" else record_of_b
        if record == "call fails":
            raise HostFailed(host.place, host.name, "Input/output error")
        return parse_origin(f"modified 1\n{RECORDS[record]}")

    monkeypatch.setattr(roster_search, "read_host", read_host)
    monkeypatch.setattr(roster_search, "read_origin", read_origin)
    connection = Mock(endpoints=(), detected=None, cluster=Mock(settings={"hosts": {"n1": {}, "n2": {}}}))
    session = Mock(connection=connection, recorded=[], recorded_id=id_in_cluster_file, other_urls=())

    roster = take_roster(session, Mock())

    assert (roster.membership.cluster_id, roster.tied_id) == (selected, tied)
