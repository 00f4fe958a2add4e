"""Data at a member's former address, compared with the source of a rebuild."""

from dataclasses import replace
from unittest.mock import Mock

import pytest

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.cluster.member_records import KnownMember, Membership
from balsad.balsadm.hosts.detection import configured_host
from balsad.balsadm.hosts.transport.interface import HostFailed
from balsad.balsadm.operations.rebuild.refusals import former_hosts as search
from balsad.balsadm.survey.member_files.data_position import DataPosition

CHOSEN = DataPosition(name="m1", cluster_id=0xA, term=2, index=500, db_index=500, fingerprint="files")


@pytest.fixture
def warnings_for(monkeypatch):
    current, former = (configured_host("m1", [], {"data-dir": path}) for path in ("/new", "/old"))
    known = Membership(cluster_id="a", members=(KnownMember(name="m1", peer_urls=("http://new:2380",)),))
    monkeypatch.setattr(search, "former_addresses", lambda *_: ["http://old:2380"])
    monkeypatch.setattr(search, "find_any_data", lambda *_, settings: [former])

    def compare(error=None, **fields):
        output = Mock()
        monkeypatch.setattr(search, "read_positions", Mock(return_value=[replace(CHOSEN, **fields)], side_effect=error))
        search.refuse_newer_elsewhere(output, CHOSEN, [current], [known])
        return [call.args[0].id for call in output.report.call_args_list]

    return compare


def test_a_newer_db_with_a_truncated_log_is_refused(warnings_for):
    with pytest.raises(Problem, match="two-places"):
        warnings_for(index=100, db_index=900)


def test_an_older_db_with_a_truncated_log_is_reported_as_damaged(warnings_for):
    assert warnings_for(index=100, db_index=499) == ["former-place-unread"]


def test_older_intact_data_and_other_clusters_are_ignored(warnings_for):
    assert warnings_for(index=100, db_index=100) == []
    assert warnings_for(index=100, db_index=900, cluster_id=0xB) == []


def test_unreadable_files_are_reported_and_do_not_end_the_rebuild(warnings_for):
    assert warnings_for(HostFailed("old", "m1", "tar: not found")) == ["former-place-unread"]
