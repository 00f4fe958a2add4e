"""Members are read one after the other, while clients write and compact."""

from contextlib import closing
from dataclasses import replace
from itertools import count

import pytest

from balsad.balsadm.cluster.cluster_client import connect
from balsad.balsadm.operations.engine.same_keys import check_same_keys
from balsad.balsadm.survey.cluster_survey import probe_facts
from balsad.balsadm.survey.copies import comparer
from balsad.balsadm.survey.copies.comparison import with_divergent_members
from balsad.balsadm.survey.readings.cluster import KeyHash
from balsad.testing import Cluster
from tests.kit.balsadm.guard_process import guard_context
from tests.kit.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.long]
NUMBERS = count()


@pytest.fixture(scope="module")
def servers():
    with Cluster() as servers:
        yield servers


@pytest.fixture
def context(servers, tmp_path, monkeypatch):
    config = tmp_path / "clusters.toml"
    config.write_text(f"[clusters.prod]\nendpoints = {list(servers.endpoints)}\n")
    monkeypatch.setenv("BALSAD_CONFIG", str(config))
    monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path / "state"))
    context = guard_context()
    with closing(context.session):
        yield context


def write_new_key(servers):
    """Return its revision, once all members have applied it."""
    key = f"key/{next(NUMBERS)}"
    revision = servers[0].put(key, "value")
    assert all(server.get(key) for server in servers)
    return revision


def probe_healthy(context):
    def probe():
        facts, members = probe_facts(context)
        return all(member.is_healthy for member in members) and (facts, members)

    return wait_until(probe, "all members are healthy")


def test_keys_are_compared_although_the_probed_revision_has_been_compacted(servers, context, monkeypatch):
    cluster, (_, members) = connect(context.session), probe_healthy(context)
    revision = write_new_key(servers)
    servers[0].call(lambda client: client.kv.compact(revision, physical=True))

    def write_between_members(endpoints, call):
        responses = []
        for endpoint in endpoints:
            write_new_key(servers)
            responses.append(cluster.at(endpoint, call))
        return responses

    monkeypatch.setattr(cluster, "at_each", write_between_members)

    check_same_keys(cluster, *members)


def test_new_writes_do_not_make_a_second_divergent_member_a_rival(servers, context, monkeypatch):
    facts, _ = probe_healthy(context)
    hashes = [
        KeyHash(member=own.name, revision=1, hash=number, compacted=0) for number, own in enumerate(facts.members)
    ]
    read_keys, revisions = comparer.read_server_keys, []

    def read_after_write(*args, **options):
        revisions.append(write_new_key(servers))
        return read_keys(*args, **options)

    monkeypatch.setattr(comparer, "read_server_keys", read_after_write)

    facts = with_divergent_members(context, replace(facts, hashes=tuple(hashes)))

    assert len(revisions) == 2
    assert (facts.second_clusters, facts.unread) == ((), ())
