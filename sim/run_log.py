"""The event log of a run, for debugging a violation."""

from __future__ import annotations

import logging
from asyncio import events
from types import TracebackType
from typing import TYPE_CHECKING, Final, TextIO

from sim.loop import Process

if TYPE_CHECKING:
    from sim.world import World

_PLAIN: Final = frozenset(logging.makeLogRecord({}).__dict__) | {"message", "asctime", "taskName", "fields"}


class RunLog(logging.Handler):
    """Writes the events of the world and the members' logs to a file."""

    def __init__(self, world: World, file: TextIO, level: int) -> None:
        super().__init__(level)
        self._world = world
        self._file = file
        self._logger = logging.getLogger("balsad")
        self._saved_level, self._saved_propagate = self._logger.level, self._logger.propagate

    def __enter__(self) -> RunLog:
        self._world.listeners.append(self._write)
        self._saved_level, self._saved_propagate = self._logger.level, self._logger.propagate
        self._logger.setLevel(self.level)
        self._logger.propagate = False
        self._logger.addHandler(self)
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._logger.removeHandler(self)
        self._logger.setLevel(self._saved_level)
        self._logger.propagate = self._saved_propagate
        self._world.listeners.remove(self._write)

    def _write(self, line: str) -> None:
        self._file.write(line + "\n")

    def emit(self, record: logging.LogRecord) -> None:
        process = events._get_running_loop()
        who = process.name if isinstance(process, Process) else "-"
        fields = getattr(record, "fields", None)
        if fields is None:
            fields = {name: value for name, value in record.__dict__.items() if name not in _PLAIN}
        self._write(f"{self._world.timeline.now:.9f} {who} {record.levelname.lower()}: {record.getMessage()} {fields}")
