"""Whole outputs of balsadm, rendered from plain values. `make screens` updates the files in __snapshots__."""

from functools import partial

import pytest

from tests.kit.balsadm.screen import COLUMNS, Screen


@pytest.fixture
def screen(snapshot, monkeypatch):
    """Opens a `Screen` for a command line."""
    for name, value in {"COLUMNS": str(COLUMNS), "NO_COLOR": "1", "TERM": "xterm"}.items():
        monkeypatch.setenv(name, value)
    monkeypatch.delenv("SUDO_COMMAND", raising=False)
    return partial(Screen, snapshot)
