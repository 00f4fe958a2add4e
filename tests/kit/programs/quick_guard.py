"""`python -m tests.kit.programs.quick_guard ...`: `balsadm guard` with minutes shortened to seconds."""

from __future__ import annotations

import sys

from balsad.balsadm.commands import make_root
from balsad.balsadm.guard.daemon import serve
from balsad.balsadm.guard.history import Timings
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.texts import Texts
from balsad.ctl.console import Console

PACE = Timings(
    check_interval_s=3.0,
    recheck_s=1.0,
    member_s=10.0,
    change_cooldown_s=5.0,
    settle_s=1.0,
    keep_s=30.0,  # revision samples expire after twice this time, which a check on a busy machine must not exceed
    retry_s=5.0,
    behind_s=10.0,
    health_s=60.0,
    slow_leader_s=5.0,
    between_s={"space": 20.0, "compaction": 10.0, "defragmentation": 30.0},
)


def main() -> None:
    command, rest = make_root().find(["guard", *sys.argv[1:]])
    command.merged_flags.parse(rest)
    context = Context(command, Console(1, 2), Texts("en"), "guard")
    serve(context, timings=PACE)


if __name__ == "__main__":
    main()
