"""A record of the processes that tests start, for the plugins in tests/kit/plugins."""

import functools
import subprocess
import weakref

_processes = weakref.WeakSet()


def not_waited_for():
    """The PIDs of the recorded processes whose exit status has not been collected."""
    return [process.pid for process in list(_processes) if process.returncode is None]


def record(process):
    _processes.add(process)


def record_every_popen():
    """From now on, record each process that the `subprocess` module starts."""
    original = subprocess.Popen.__init__

    @functools.wraps(original)
    def start_and_record(self, *args, **kwargs):
        original(self, *args, **kwargs)
        record(self)

    subprocess.Popen.__init__ = start_and_record
