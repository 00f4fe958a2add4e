"""Shell scripts. Each is a file of POSIX functions in the directory `scripts` beside the module that uses it."""

from __future__ import annotations

import pkgutil
import re
import shlex
from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Script:
    text: str = ""

    def __add__(self, other: Script) -> Script:
        """A function of `other` replaces one of the same name."""
        return Script(f"{self.text}\n{other.text}")

    def call(self, function: str, /, *arguments: object, **variables: object) -> str:
        """The command for `Machine.run` that sets the variables and calls a function. All values are quoted."""
        return "\n".join([(assign(**variables) + self).text, shlex.join([function, *map(str, arguments)])])


def assign(**variables: object) -> Script:
    """Return a script that sets these shell variables."""
    return Script("\n".join(f"{name}={shlex.quote(str(value))}" for name, value in variables.items()))


def load_script(module: str, name: str) -> Script:
    """Load a file from the directory `scripts` beside `module`, which is the caller's `__name__`."""
    content = pkgutil.get_data(module, f"scripts/{name}")
    assert content is not None
    return Script(re.sub(r"(?m)^ *# shellcheck .*\n", "", content.decode()))
