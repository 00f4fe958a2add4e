"""Large JSON requests and responses are converted in slices, with the same result."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Any

import pytest

from balsad.server.api.gateway.dialects import Dialect, GatewayV1, GatewayV2
from balsad.server.api.gateway.handlers import _read_messages
from balsad.server.api.gateway.jsonpb import render
from balsad.server.api.gateway.parser_thread import ParseJob, ParserThread
from balsad.server.api.gateway.renderer import Renderer
from balsad.server.api.gateway.routes import ROUTES
from balsad.server.proto import rpc_pb2 as rpc


def test_a_large_response_is_rendered_between_other_callbacks() -> None:
    rows = [{"key": b"k%d" % number, "value": b"v", "version": number} for number in range(10_000)]
    response = rpc.TxnResponse(header={"revision": 7}, responses=[{"response_range": {"kvs": rows}}, {}])

    async def scenario() -> None:
        results: list[bytes] = []
        Renderer(GatewayV1()).render(rpc.TxnResponse, response.SerializeToString(), results.append)
        iterations = 0
        while not results:
            iterations += 1
            await asyncio.sleep(0)
        assert iterations > 2
        assert results == [render(response).encode()]

    asyncio.run(scenario())


async def parsed(parse: Callable[[], list[bytes]]) -> Any:
    outcome: asyncio.Future[Any] = asyncio.get_running_loop().create_future()
    ParserThread().submit(ParseJob(parse, outcome.set_result, 0))
    return await outcome


@pytest.mark.parametrize("dialect", [GatewayV1(), GatewayV2()])
def test_the_thread_parses_a_large_body(dialect: Dialect) -> None:
    body = b'{"success":[%b]}' % b",".join([b'{"request_put":{"key":"YQ=="}}'] * 300)

    (message,) = asyncio.run(parsed(partial(_read_messages, body, ROUTES["/v3/kv/txn"], dialect)))

    assert rpc.TxnRequest.FromString(message) == rpc.TxnRequest(success=[{"request_put": {"key": b"a"}}] * 300)


def test_a_canceled_parse_ends_and_the_next_one_runs() -> None:
    def endless() -> list[bytes]:
        while True:
            len(b"")

    async def scenario() -> None:
        parser, results = ParserThread(), asyncio.Queue[Any]()
        first = ParseJob(endless, results.put_nowait)
        parser.submit(first)
        parser.submit(ParseJob(lambda: [b"second"], results.put_nowait))
        first.is_canceled = True

        assert await results.get() == [b"second"]

    asyncio.run(scenario())
