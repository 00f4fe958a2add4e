"""CPU time of a transaction of small puts through the JSON gateway, from one client on one connection."""

from __future__ import annotations

import contextlib
import http.client
import json
from base64 import b64encode
from functools import partial
from typing import Final

from bench.harness.cpu import Meter
from bench.harness.settings import Cell, Settings
from bench.loads.connection import LoadError
from bench.reports import thresholds
from bench.reports.figures import OTHERS, Sample, Samples, Threshold
from tests.kit.processes.servers import Member

GROUP: Final = "gateway"
PUT_COUNTS: Final = (1, 32, 64, 96, 127, 128)
REQUESTS: Final = 100
QUICK_REQUESTS: Final = 5
STYLES: Final = {
    "": (b"", b""),
    " with escapes": (b"=", b"\\u003d"),
    " with nulls": (b'"value"', b'"lease": null, "prevKv": null, "value"'),
    " with unknown fields": (b'"value"', b'"comment": "none", "value"'),
}
"""What other JSON libraries write, as a replacement in the body."""


def _measure(member: Member, puts: int, style: str, requests: int) -> Sample:
    """Raises LoadError."""
    value = b64encode(b"v" * 32).decode()
    operations = [{"requestPut": {"key": b64encode(b"json/%03d" % at).decode(), "value": value}} for at in range(puts)]
    body = json.dumps({"success": operations}).encode().replace(*STYLES[style])
    with contextlib.closing(http.client.HTTPConnection(member.address)) as connection:

        def post() -> None:
            connection.request("POST", "/v3/kv/txn", body)
            response = connection.getresponse()
            text = response.read()
            if response.status != 200 or len(json.loads(text)["responses"]) != puts:
                raise LoadError(f"wrong response to a JSON txn: {response.status} {text[:200]!r}")

        post()
        with Meter([member.process.pid]) as meter:
            for _ in range(requests):
                post()
    return {"cpu_us": meter.servers_s / requests * 1e6, OTHERS: meter.others}


def _run(puts: int, style: str, settings: Settings) -> Samples:
    requests = QUICK_REQUESTS if settings.is_quick else REQUESTS
    with settings.members() as members:
        return settings.run_rounds(lambda contender: _measure(members[contender.build], puts, style, requests))


def _cell_name(puts: int) -> str:
    return f"JSON txn of {puts} {'put' if puts == 1 else 'puts'}"


def cells(is_quick: bool) -> list[Cell]:
    limits = thresholds.both_builds(Threshold("cpu_us", at_most=2.0))
    kinds = [(puts, "") for puts in (PUT_COUNTS[-1:] if is_quick else PUT_COUNTS)]
    if not is_quick:
        kinds += [(PUT_COUNTS[-1], style) for style in STYLES if style]
    return [Cell(GROUP, _cell_name(puts) + style, limits, partial(_run, puts, style)) for puts, style in kinds]
