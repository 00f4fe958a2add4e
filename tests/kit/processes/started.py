"""A record of the processes that tests start, for the plugins in tests/kit/plugins."""

import functools
import subprocess
import weakref

_processes = weakref.WeakSet()
_commands = []


def not_waited_for():
    """The PIDs of the recorded processes whose exit status has not been collected."""
    return [process.pid for process in list(_processes) if process.returncode is None]


def take_commands():
    """The command lines of the processes that were started since the last call."""
    return [_commands.pop(0) for _ in range(len(_commands))]


def record(process):
    is_list = isinstance(process.args, list | tuple)
    _commands.append(" ".join(map(str, process.args)) if is_list else str(process.args))
    _processes.add(process)


def record_every_popen():
    """From now on, record each process that the `subprocess` module starts."""
    original = subprocess.Popen.__init__

    @functools.wraps(original)
    def start_and_record(self, *args, **kwargs):
        original(self, *args, **kwargs)
        record(self)

    subprocess.Popen.__init__ = start_and_record
