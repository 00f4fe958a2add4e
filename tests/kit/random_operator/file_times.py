"""What `stat` reports as a file's birth time on thread hosts. No system call can set one."""

import shutil
import time
from pathlib import Path

_STAT = """#!/bin/sh
case "$*" in *%W*) ;; *) exec {stat} "$@" ;; esac
for path; do :; done
born=$({stat} -L -c %W "$path") || exit
{adjust}
for word; do
    shift
    case $word in *%W*) word=${{word%%\\%W*}}$born${{word#*\\%W}} ;; esac
    set -- "$@" "$word"
done
exec {stat} "$@"
"""


def _install_stat(workstation, adjust):
    path = Path(workstation.programs, "stat")
    path.parent.mkdir()
    path.write_text(_STAT.format(stat=shutil.which("stat"), adjust=adjust))
    path.chmod(0o755)


def hide_birth_times(workstation):
    """As with coreutils before 8.31."""
    _install_stat(workstation, "born=0")


def backdate_births(workstation, age_s):
    """Make the files that exist now that much older."""
    now = int(time.time())
    _install_stat(workstation, f'[ "$born" -gt {now} ] || born={now - age_s}')
    while time.time() < now + 1.1:  # birth times are whole seconds of a coarse clock, which does not skip
        time.sleep(0.1)
