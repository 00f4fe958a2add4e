"""In a long run, give each worker its own PID namespace, so that its tests see only their own processes.

balsadm inspects every etcd process of a host, several times in each command. Where this machine is the host, it would
also inspect the members of all other running tests, which doubles the CPU time of a repair.

Without the privilege to create a namespace, the workers share the machine's.
"""

import shlex
import shutil
import subprocess
import sys

import pytest

from tests.kit import tiers

# The shell stays as PID 1 and reaps the members that were started in the background.
_INTO = ("unshare", "--pid", "--fork", "--kill-child", "--mount-proc", "sh", "-c", '"$@"; exit $?', "sh")


def _is_possible():
    return bool(shutil.which("unshare")) and not subprocess.run([*_INTO, "true"], capture_output=True).returncode


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_setupnodes(specs):
    if tiers.LONG and _is_possible():
        for spec in specs:
            spec.python = shlex.join([*_INTO, sys.executable])
