"""A rebuild names the hosts that it could not search for data, and needs no data to know the members."""

from __future__ import annotations

from unittest.mock import Mock

import pytest

from balsad.balsadm.cluster.member_records import KnownMember, Membership
from balsad.balsadm.hosts.detection import configured_host
from balsad.balsadm.hosts.evidence import PermissionMissing
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.model.servers import EtcdServer, HostSurvey
from balsad.balsadm.operations.rebuild.planning import old_hosts as rebuild_hosts
from balsad.balsadm.operations.rebuild.planning.old_hosts import HostFinder
from balsad.balsadm.output.printer import RecordingOutput
from balsad.balsadm.survey.member_search import configured, roster_search
from balsad.balsadm.survey.member_search.roster import Roster
from balsad.balsadm.texts import Texts

MEMBER = KnownMember(name="n1", id="1", peer_urls=("http://n1.invalid:2380",))


@pytest.mark.parametrize(("failing_step", "expected"), [("inspection", ["n2"]), ("reading", ["n2"]), ("", [])])
def test_an_unlisted_host_that_cannot_be_read_is_named_once(
    failing_step: str, expected: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    host = configured_host("n2", ["http://n2.invalid:2380"], {})
    denied = {failing_step: PermissionMissing(host, "/var/lib/etcd")}
    installation = Installation(host=host, problem=denied.get("inspection"))
    monkeypatch.setattr(roster_search, "inspect_installation", Mock(return_value=installation))
    monkeypatch.setattr(roster_search, "find_any_data", Mock(return_value=[]))
    monkeypatch.setattr(roster_search, "read_positions", Mock(return_value=[], side_effect=denied.get("reading")))
    connection = Mock(endpoints=(), detected=None, cluster=Mock(settings={"hosts": {"n1": {}, "n2": {}}}))
    session = Mock(connection=connection, recorded=[Membership(members=(MEMBER,))], recorded_id="", other_urls=())
    output = RecordingOutput(Mock(), Texts("en"), command="recover quorum", session=session)
    request = Mock(names_members=False, action=Mock(gone=()))
    finder = HostFinder(session=session, output=output, cluster=Mock(), request=request)

    for _ in range(2):  # the plan is checked again after its confirmation
        assert finder.detect_members(None).membership.members == (MEMBER,)

    assert [note.facts["name"] for note in output.notes] == expected
    assert all("/var/lib/etcd" in output.text(note.text_id, **note.facts) for note in output.notes)


def test_without_any_db_file_the_members_are_those_of_the_settings(monkeypatch: pytest.MonkeyPatch) -> None:
    """A server's own name wins over the one in `initial-cluster`."""
    flags = {"initial-cluster": "typo=http://127.0.0.1:1,n2=http://127.0.0.1:2"}
    server = EtcdServer(name="n1", endpoints=("http://127.0.0.1:3",), peer_urls=("http://127.0.0.1:1",), flags=flags)
    monkeypatch.setattr(rebuild_hosts, "take_roster", Mock(return_value=Roster()))
    monkeypatch.setattr(configured, "survey_host", Mock(return_value=HostSurvey(servers=(server,))))
    connection = Mock(endpoints=server.endpoints, cluster=None, host_settings=lambda name: {})
    request = Mock(names_members=False, action=Mock(gone=()))
    finder = HostFinder(session=Mock(connection=connection), output=Mock(), cluster=Mock(), request=request)

    assert [member.name for member in finder.detect_members(None).membership.members] == ["n1", "n2"]
