"""Inside the sandbox: `python -m tests.kit.random_operator threads|real,FIRST-LAST[,PLANTED|tasks|botched] DIRECTORY`.

With `tasks`, a seed chooses only from tasks.py and always has a cluster file, so that a new outage does not change it.
With `botched`, the operator first tries fixes by hand.
"""

import gc
import logging
import re
import shutil
import sys
import time
import traceback
from dataclasses import replace
from pathlib import Path
from random import Random

from tests.kit.random_operator.botched import BotchedRepair
from tests.kit.random_operator.clients import SHORT_LOG
from tests.kit.random_operator.command import preload
from tests.kit.random_operator.operator import RandomOperator
from tests.kit.random_operator.planted import PLANTED
from tests.kit.random_operator.real_hosts import real_site
from tests.kit.random_operator.thread_hosts import prepare_sandbox, thread_site

SITES = {"threads": thread_site, "real": real_site}
SETTINGS = {"": SHORT_LOG, "botched": {**SHORT_LOG, "quota-backend-bytes": 64 << 20}}
"""Of the members, by variant."""
TASK_COUNT = 2
SHARE_OF_REAL_ROUTE = 2 / 3
"""The data is always small. These seeds rebuild as if it were not."""


def play(kind, seed, directory, variant):
    """Returns the violation, or an empty string."""
    random, violation, began = Random(seed), "", time.time()
    load = Random(f"load {seed}")
    directory.mkdir()
    try:
        with SITES[kind](directory, random, settings=SETTINGS.get(variant, {})) as site:
            if variant not in PLANTED and Random(f"route {seed}").random() < SHARE_OF_REAL_ROUTE:
                print("== a rebuild starts one member first")
                timing = f"{site.workstation.timing},small_data_mib=0"
                site = site._replace(workstation=replace(site.workstation, timing=timing))
            if planted := PLANTED.get(variant):
                RandomOperator(site, random, variant).play_planted(planted.task, planted.fault)
            elif variant == "botched":
                BotchedRepair(RandomOperator(site, random), load).play(is_newcomer=seed % 2 == 0)
            elif variant == "tasks":
                RandomOperator(site, random).play(TASK_COUNT)
            else:
                operator = RandomOperator(site, random, variation=Random(f"variation {seed}"), load=load)
                operator.play(TASK_COUNT, is_newcomer=seed % 3 == 0)
    except Exception as error:
        violation = repr(error)
        print(traceback.format_exc(-3))
    shutil.rmtree(directory)
    print(f"seed {seed}: {violation or 'passed'} ({time.time() - began:.1f} s)", flush=True)
    return violation


def main():
    kind, span, variant = (*sys.argv[1].split(","), "")[:3]
    (first, last), directory = map(int, span.split("-")), Path(sys.argv[2])
    assert variant in ("", "tasks", "botched", *PLANTED), f"unknown variant: {variant}"
    logging.disable()  # the members' logs
    preload()
    gc.freeze()
    gc.set_threshold(20_000)
    if kind == "threads":
        prepare_sandbox(directory)
    violations = (play(kind, seed, directory / str(seed), variant) for seed in range(first, last + 1))
    if variant in PLANTED:
        return 0 if any(re.search(PLANTED[variant].violation, violation) for violation in violations) else 1
    return 1 if any(list(violations)) else 0


if __name__ == "__main__":
    sys.exit(main())
