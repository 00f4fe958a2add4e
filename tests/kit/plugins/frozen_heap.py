"""Keep the collected tests and their modules out of the garbage collector's work.

Visiting them takes half a second, and the leak detector needs a full collection after many tests. They are therefore
frozen once. A member that runs in this process would undo that, or freeze its test's leaks, so freezing has no effect
afterwards. A test of freezing itself asks for the fixture `unfrozen_heap`.
"""

import gc

import pytest

_THRESHOLDS = (20_000, 10, 10)
_patch = pytest.MonkeyPatch()


def _freeze():
    gc.freeze()
    for name in ("freeze", "unfreeze", "get_freeze_count"):
        _patch.setattr(gc, name, lambda: 0)


@pytest.fixture
def unfrozen_heap():
    _patch.undo()
    gc.unfreeze()
    yield
    gc.unfreeze()
    gc.collect()
    _freeze()


@pytest.hookimpl(wrapper=True)
def pytest_collection():
    """Collecting tests creates little garbage, and the garbage collector would double its duration."""
    gc.disable()
    try:
        return (yield)
    finally:
        _freeze()
        gc.enable()


def pytest_runtest_teardown():
    """Undo the settings of a member that ran in this process."""
    gc.set_threshold(*_THRESHOLDS)
    gc.enable()
