"""Constructors of flags, and the sets of flags that several commands share."""

from __future__ import annotations

import os
from typing import Final

from balsad.ctl.flags import BOOL, DURATION, INT, STRING, STRINGS, Flag

_SECOND_NS: Final = 1_000_000_000


def text(name: str, shorthand: str = "", default: str = "") -> Flag:
    return Flag(STRING, name, default, "", shorthand)


def texts(*names: str) -> list[Flag]:
    return [text(name) for name in names]


def lists(*names: str) -> list[Flag]:
    return [Flag(STRINGS, name, [], "") for name in names]


class RepeatedFlag(Flag):
    """A list flag whose values may contain commas."""

    def set(self, text: str) -> None:
        super().set('"' + text.replace('"', '""') + '"')


def repeated(*names: str) -> list[Flag]:
    return [RepeatedFlag(STRINGS, name, [], "") for name in names]


class _PointFlag(Flag):
    """Takes a backup or a file as `restore` does, and stores it with the prefix that `history.points` requires."""

    def set(self, text: str) -> None:
        if text.partition("@")[0] == "latest" or ("://" in text and not text.startswith(("backup:", "file:"))):
            text = f"backup:{text}"
        elif _is_path(text):
            text = f"file:{text}"
        super().set(text)


def _is_path(text: str) -> bool:
    """A file that happens to be called `2h` or `42` does not turn that time or revision into a path."""
    if text.startswith(("/", "./", "../")):
        return True
    if os.path.exists(text) and ("/" in text or "." in text):
        return True
    return text[:1].isalpha() and os.path.isdir(f"{text}/member")  # a data directory


def point(name: str) -> Flag:
    """A flag that names a point in history: a revision, a time, a backup or a file."""
    return _PointFlag(STRING, name, "", "")


def number(name: str, default: int = 0) -> Flag:
    return Flag(INT, name, default, "")


def switch(name: str, shorthand: str = "") -> Flag:
    return Flag(BOOL, name, False, "", shorthand)


def common_flags() -> list[Flag]:
    """Flags of every command: the cluster, etcdctl's connection flags, the output format."""
    return [
        text("cluster", "C"),
        *lists("endpoints"),
        *texts("kubernetes", "context", "container", "helper-image"),
        *texts("cacert", "cert", "key", "user", "password"),
        switch("insecure-skip-tls-verify"),
        Flag(DURATION, "dial-timeout", 2 * _SECOND_NS, ""),
        Flag(DURATION, "command-timeout", 5 * _SECOND_NS, ""),
        text("discovery-srv", "d"),
        text("write-out", "w", "simple"),
        switch("verbose", "v"),
        text("lang"),
        switch("schema"),
    ]


def change_flags() -> list[Flag]:
    """Flags of every command that changes something: `Context.confirm` reads them."""
    return [switch("dry-run"), switch("yes"), switch("accept-risk")]


def backup_flags() -> list[Flag]:
    """Flags of commands that read backups."""
    return [text("target"), *repeated("target-option"), text("identity")]


def restore_point_flags() -> list[Flag]:
    """Flags of commands that read a past state."""
    return [*backup_flags(), text("timeline")]


def keep_flags() -> list[Flag]:
    counts = [number(f"keep-{period}") for period in ("hourly", "daily", "weekly", "monthly")]
    return counts + texts("keep-within", "keep-changes", "keep-replaced")


def follow_flags() -> list[Flag]:
    """Flags of commands that run continuous backup."""
    return [*texts("every", "max-lag", "metrics-file"), *lists("recipient"), *keep_flags()]


def roll_flags() -> list[Flag]:
    """Flags of commands that may restart members."""
    return [text("timeout", default="5m"), *change_flags()]
