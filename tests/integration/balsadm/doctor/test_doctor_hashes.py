"""Reading the members' hashes while clients write and compact."""

import pytest

from balsad.balsadm.doctor.gather import with_hashes
from balsad.balsadm.survey.readings.cluster import Facts, Server
from balsad.client.client import Client
from balsad.client.loops import SmallLoop
from balsad.testing import Member

pytestmark = pytest.mark.slow


def test_a_difference_is_found_although_the_probed_revision_has_been_compacted():
    loop, probed = SmallLoop(), []
    with Member() as first, Member() as second:
        for name, role, server in (("m1", "leader", first), ("m2", "follower", second)):
            probed.append(Server(name=name, id=name, role=role, endpoint=server.url, revision=2))
            for _ in range(4):
                server.put("key", name)
            writer = Client([server.url], loop=loop)
            loop.run(writer.kv.compact(4, physical=True))
            loop.run(writer.close())
        client = Client([first.url], loop=loop)

        facts = with_hashes(Facts(now=0.0, members=tuple(probed)), client, loop)

        loop.run(client.close())
    assert facts.unknown_hashes == {}
    assert list(facts.divergent) == ["m2"]
