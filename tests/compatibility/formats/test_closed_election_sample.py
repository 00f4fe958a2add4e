"""The keys with which a cluster records a closed election of Patroni."""

import json

from balsad.balsadm.history.writing.elections import Api, index_key
from balsad.balsadm.history.writing.patroni import closed_election, judge_scope
from tests.kit.samples import FORMAT_SAMPLES

SCOPE = b"/service/pg/"


def test_the_sample_is_read_and_written():
    stored = json.loads((FORMAT_SAMPLES / "history" / "closed-election.json").read_text())
    values = {key.encode(): value.encode() for key, value in stored.items()}
    election = closed_election(SCOPE, values)
    assert (election.absent, json.loads(election.opening[0].value)) == (("db1", "db2"), {"optime": 50331648})

    old = {SCOPE + b"status": b'{"optime": 50331648}', SCOPE + b"leader": b"db1", SCOPE + b"members/db2": b"{}"}

    assert judge_scope(SCOPE, old, {}).closing | {index_key(Api.V3, SCOPE): b""} == values
