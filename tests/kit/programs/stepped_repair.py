"""`python -m tests.kit.programs.stepped_repair ARGUMENTS...`: balsadm, which waits for a line of input at each moment.

It first prints the moment, after MARK:

    STEP:STATE         this line of the journal is written, such as place-all:done
    write:DIRECTORY    a file in this directory of balsadm's own machine is replaced
    edited:MEMBER:     the member's files are changed; its unit is not reloaded yet
    restart:MEMBER:    it is reloaded, and the member is about to restart
"""

import os
import sys

from balsad.balsadm.base import files
from balsad.balsadm.base.journal import Journal
from balsad.balsadm.cli import main
from balsad.balsadm.hosts.supervisors.interface import Supervisor
from balsad.balsadm.hosts.supervisors.shell import ShellSupervisor

MARK = "moment reached: "


def wait_at(moment):
    os.write(2, f"\n{MARK}{moment}\n".encode())
    os.read(control, 1)


def write_and_wait(journal, step, state, **facts):
    write(journal, step, state, **facts)
    wait_at(f"{step}:{state}")


def sync_and_wait(path):
    sync_directory(path)
    wait_at(f"write:{path}")


def change_and_wait(supervisor, *arguments, **options):
    change_files(supervisor, *arguments, **options)
    wait_at(f"edited:{supervisor.host.name}:")


def wait_and_restart(supervisor, *arguments):
    wait_at(f"restart:{supervisor.host.name}:")
    restart(supervisor, *arguments)


if __name__ == "__main__":
    sys.argv[0] = os.path.join(os.path.dirname(sys.executable), "balsadm")  # `protect` installs this program
    control = os.dup(0)
    os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
    write, Journal.write = Journal.write, write_and_wait
    sync_directory, files.sync_directory = files.sync_directory, sync_and_wait
    change_files, Supervisor.change_files = Supervisor.change_files, change_and_wait
    restart, ShellSupervisor.restart = ShellSupervisor.restart, wait_and_restart
    sys.exit(main())
