"""A member that can be partitioned from others. Run this file with the member's flags.

It reads lines from standard input: `cut 40001 40002` makes these ports unreachable, and `cut` restores all.
"""

from __future__ import annotations

import sys
import threading

from balsad.balsadm.texts import Texts
from balsad.main import run
from balsad.server.config.default_host import default_host
from balsad.server.config.load import load
from balsad.server.env.real import real_env
from balsad.testing.loop import MemberLoop


def obey(loop: MemberLoop) -> None:
    for line in sys.stdin:
        loop.cut(frozenset(int(port) for port in line.split()[1:]))


def main(flags: list[str]) -> None:
    loaded = load(flags, {}, default_host)
    assert loaded.config is not None, loaded.problem or loaded.stderr
    loop = MemberLoop()
    threading.Thread(target=obey, args=(loop,), daemon=True).start()
    loop.run_until_complete(run(loaded.config, real_env(), words=Texts))


if __name__ == "__main__":
    main(sys.argv[1:])
