"""The sources that the doctor reads for a named check."""

import pytest

from balsad.balsadm.doctor.checks import BACKUPS, needs
from balsad.balsadm.doctor.scope import adjust_sources
from balsad.balsadm.survey.readings.cluster import Facts, Server


@pytest.mark.parametrize(("recorded_id", "expected"), [("c0", {BACKUPS}), ("c1", set()), ("", set())])
def test_backups_are_read_before_a_new_cluster_id_is_advised(recorded_id, expected):
    member = Server(name="m1", id="1", role="leader", endpoint="m1:2379", cluster_id="c1")
    facts, ids = Facts(now=0.0, members=(member,), recorded_id=recorded_id), ["cluster-mismatch"]

    assert adjust_sources(needs(ids), ids, facts) == expected
