"""Inside the sandbox: `python -m tests.kit.random_operator.earlier_release resume|abandon DIRECTORY`.

The release in DIRECTORY/release is killed during each kind of operation on real hosts, and this one takes over.
"""

import os
import subprocess
import sys
from pathlib import Path
from random import Random

from tests.kit.random_operator import tasks
from tests.kit.random_operator.command import KILLED, preload
from tests.kit.random_operator.operator import RandomOperator
from tests.kit.random_operator.real_hosts import real_site

KILLED_AFTER_STEP = {
    tasks.set_quota: 2,
    tasks.lose_data: 3,
    tasks.fill_with_history: 2,
    tasks.lose_data_of_majority: 2,
    tasks.restore: 1,
    tasks.renew_certificates: 1,
    tasks.add_member: 2,
    tasks.move_member: 2,
    tasks.remove_member: 2,
    tasks.upgrade: 4,
}


def run_and_kill(directory, workstation, arguments, step):
    release = directory / "release"
    environment = {"PYTHONPATH": str(release / "src"), "BALSAD_STATE_DIR": str(directory / workstation.name)}
    command = [sys.executable, "-m", "tests.kit.programs.killed_repair", str(step), "noted", *arguments, "--yes"]
    # Its locks name the machine.
    renamed = ["unshare", "--uts", "sh", "-c", 'hostname "$0" && exec "$@"', workstation.name]
    assert subprocess.run([*renamed, *command], cwd=release, env=os.environ | environment).returncode == KILLED


def main():
    subcommand, directory, random = sys.argv[1], Path(sys.argv[2]), Random(1)
    preload()
    with real_site(directory, random, "kubespray") as site:
        operator = RandomOperator(site, random)
        operator.play(0)
        for prepare, step in KILLED_AFTER_STEP.items():
            print(f"== {prepare.__name__}", flush=True)
            task = prepare(operator, operator.oracle.names())
            run_and_kill(directory, site.workstation, task.arguments, step)
            operator.take_over(task, subcommand)


if __name__ == "__main__":
    main()
