"""`python -m sim`: runs the simulation for a seed and prints any violations."""

from __future__ import annotations

import argparse
import logging
import sys

from balsad.server.config.build_info import is_compiled
from sim.plan import plan_of
from sim.planted_bugs import PLANTED_BUGS
from sim.report import report
from sim.run_log import RunLog
from sim.world import World


def main(arguments: list[str] | None = None) -> int:
    """Returns 0 if all rules held, otherwise 1."""
    parser = argparse.ArgumentParser(
        prog="python -m sim", description="Run members on simulated time, disks and networks."
    )
    parser.add_argument("--seed", type=int, required=True)
    parser.add_argument("--members", type=int, default=0, help="number of founding members (default: random)")
    parser.add_argument("--seconds", type=float, default=0.0, help="duration of the faults (default: 60)")
    parser.add_argument(
        "--plant", choices=sorted(PLANTED_BUGS), help="plant this bug in the members, in a run that shows it"
    )
    parser.add_argument("--tale", metavar="FILE", help="write all events and the members' logs to a file")
    options = parser.parse_args(arguments)
    if is_compiled():  # A compiled class accepts no subclass, such as the simulator's calls.
        parser.error("the simulator needs balsad without compiled modules: install it with BALSAD_COMPILE=0")
    if options.plant:
        planted = PLANTED_BUGS[options.plant]
        world = World(options.seed, planted.plan, plant=planted.plant)
    else:
        world = World(options.seed, plan_of(options.seed, members=options.members, seconds=options.seconds))
    if options.tale:
        with open(options.tale, "w", encoding="utf-8") as file, RunLog(world, file, logging.INFO):
            world.run()
    else:
        world.run()
    print(report(world))
    return 1 if world.violations else 0


if __name__ == "__main__":
    sys.exit(main())
