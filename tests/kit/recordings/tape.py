"""`Tape`: the outcomes of a command's calls to the outside, by the name of each call."""

import re
from collections import Counter, defaultdict

from balsad.balsadm.base.journal import STAMP
from tests.kit.recordings.values import from_json, to_json

HOME = "/srv/operator"
"""Stands for the directory of the operator's files."""


class NotRecorded(BaseException):
    """It is no `Exception`, so that balsadm cannot take it for a failure of a host."""

    def __init__(self, name):
        super().__init__(f"balsadm asks for something that was not recorded; run `make recordings`: {name}")


class Tape:
    """Without `calls`, it records. A replay returns a call's outcomes in their order, and then repeats the last."""

    def __init__(self, directory, calls=None):
        self._directory = str(directory)
        self.is_replay = calls is not None
        self.calls = defaultdict(list) if calls is None else calls
        self.scripts = Counter()
        """How many scripts each host was sent."""
        self._played = Counter()

    def add(self, name, value):
        self.calls[self.neutral(name)].append(to_json(value))

    def take(self, name):
        name = self.neutral(name)
        if name not in self.calls:
            raise NotRecorded(name)
        outcomes, self._played[name] = self.calls[name], self._played[name] + 1
        value = from_json(outcomes[min(self._played[name], len(outcomes)) - 1])
        if isinstance(value, Exception):
            raise value
        return value

    def call(self, name, function):
        """Return what a function returns or raises, or has done so when it was recorded."""
        if self.is_replay:
            return self.take(name)
        try:
            value = function()
        except Exception as error:
            self.add(name, error)
            raise
        self.add(name, value)
        return value

    async def call_async(self, name, function):
        if self.is_replay:
            return self.take(name)
        try:
            value = await function()
        except Exception as error:
            self.add(name, error)
            raise
        self.add(name, value)
        return value

    def neutral(self, text):
        """Replace what differs in each run: the operator's directory, and the ID of an operation."""
        return re.sub(rf"(?<![0-9a-f]){STAMP}(?![0-9a-f])", "STAMP", text.replace(self._directory, HOME))
