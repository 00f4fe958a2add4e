"""Requests that wait for the same list of keys."""

import asyncio

from balsad.balsadm.ui.listing import Listing, Listings, ReadRate
from balsad.client import Client
from balsad.testing import Member


def with_listings(scene):
    async def run(endpoint):
        async with Client([endpoint]) as client:
            await client.put("/a", "1")
            listings = Listings(client, ReadRate(page_keys=100))
            try:
                return await scene(listings)
            finally:
                listings.clear()

    with Member() as member:
        return asyncio.run(run(member.endpoint))


def test_a_list_is_read_again_if_the_cache_is_cleared_meanwhile(monkeypatch):
    read = Listing.read

    async def scene(listings):
        async def clear_first(*_):
            monkeypatch.setattr(Listing, "read", read)
            listings.clear()
            await asyncio.Event().wait()

        monkeypatch.setattr(Listing, "read", clear_first)
        return list((await listings.get(b"/", None)).keys)

    assert with_listings(scene) == [b"/a"]


def test_each_request_gets_the_error_of_a_shared_list(monkeypatch):
    async def scene(listings):
        async def fail_once_shared(*_):
            second = asyncio.ensure_future(listings.get(b"/", None))
            requests.append(second)
            await asyncio.sleep(0)
            raise OSError("the read has failed")

        monkeypatch.setattr(Listing, "read", fail_once_shared)
        requests = [asyncio.ensure_future(listings.get(b"/", None))]
        await asyncio.wait(requests[:1])
        return [type(error) for error in await asyncio.gather(*requests, return_exceptions=True)]

    assert with_listings(scene) == [OSError, OSError]
