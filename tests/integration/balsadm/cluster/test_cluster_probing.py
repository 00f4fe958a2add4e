"""Finding and probing members that require a login."""

from contextlib import closing

import pytest

from balsad.balsadm.cluster.members import without_foreign_endpoints
from balsad.balsadm.cluster.probing import probe_endpoint
from balsad.client.client import Client
from balsad.client.loops import SmallLoop
from balsad.client.messages import Member as ListedMember
from balsad.testing import Member

pytestmark = pytest.mark.slow


def test_a_server_with_a_shorter_log_is_not_taken_for_hung():
    users, loop = {"root": "secret"}, SmallLoop()
    flags = "--bcrypt-cost=4", "--election-timeout=10000"  # a request then waits for its token for 25 s
    with Member(*flags, users=users) as ours, Member(*flags, users=users) as other:
        for number in range(20):
            ours.put("key", str(number))
        client = loop.run(Client([ours.url], user="root", password="secret", loop=loop).connect())

        probed = loop.run(probe_endpoint(client, ListedMember(), other.url, 0, 10))

        loop.run(client.close())
    assert probed.status is not None and probed.probe.served


def test_a_changed_password_does_not_hide_the_recorded_members():
    loop = SmallLoop()
    with Member("--bcrypt-cost=4", users={"root": "new"}) as member, closing(Member()) as replaced:
        client = Client([replaced.url], user="root", password="old", loop=loop)

        client = loop.run(without_foreign_endpoints(client, [replaced.url], "abc", [member.url]))

        loop.run(client.close())
    assert client.endpoints == [member.url]
