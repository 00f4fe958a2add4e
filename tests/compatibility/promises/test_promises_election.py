"""`is_place` takes the arguments of each release."""

from balsad.client import Client
from balsad.client.election import is_place
from balsad.client.loops import SmallLoop
from balsad.client.messages import KeyValue


def test_is_place_works_with_and_without_a_client():
    loop = SmallLoop()
    client = Client(["127.0.0.1:1"], loop=loop)
    for key, expected in ((b"a/1", True), (b"a/b/1", False)):
        kv = KeyValue(key=key, lease=1)
        assert is_place(b"a/", kv) is is_place(prefix=b"a/", kv=kv) is is_place(client, b"a/", kv) is expected
    loop.run(client.close())
