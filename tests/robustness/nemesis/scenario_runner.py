"""`python -m tests.robustness.nemesis.scenario_runner NAME,... DIRECTORY`: run these faults as PID 1 of a sandbox."""

from __future__ import annotations

import sys
import traceback
from pathlib import Path

from tests.kit.processes.sandbox import SKIPPED
from tests.robustness.nemesis.scenario_faults import NotHereError, play, play_at_random


def main() -> int:
    name, directory = sys.argv[1], Path(sys.argv[2])
    try:
        if name == "random":
            play_at_random(directory)
        else:
            play(name.split(","), directory)
    except NotHereError as reason:
        print(reason)
        return SKIPPED
    except Exception:
        traceback.print_exc()
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
