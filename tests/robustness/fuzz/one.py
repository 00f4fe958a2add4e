"""Replay one input: `python -m tests.robustness.fuzz.one TARGET HEX`; --shorten minimizes it."""

from __future__ import annotations

import sys

from tests.robustness.fuzz.engine import shorten
from tests.robustness.fuzz.targets import TARGETS


def main(name: str, text: str, *options: str) -> None:
    target = next(target for target in TARGETS if target.name == name)
    data = sys.stdin.buffer.read() if text == "-" else bytes.fromhex(text)
    if "--shorten" in options:
        print(shorten(target, data).hex())
    else:
        print(target.check(data))


if __name__ == "__main__":
    main(*sys.argv[1:])
