"""Import paths of earlier releases keep working. `modules.txt` lists the modules of ce9d24df and 98a4ed6d."""

import importlib
import pickle
import pkgutil
import subprocess
import sys
from pathlib import Path

import pytest

import balsad
from balsad import _moved

RELEASED = Path(__file__).with_name("modules.txt").read_text().split()
SOURCE = Path(balsad.__file__).parent.parent


def test_every_released_module_imports_as_its_current_module():
    for old in RELEASED:
        assert importlib.import_module(old) is importlib.import_module(_moved.current_path(old)), old


def test_no_row_hides_a_module_that_exists():
    paths = {old: SOURCE / old.replace(".", "/") for old in _moved.MODULES}
    assert not [old for old, path in paths.items() if path.with_suffix(".py").exists() or any(path.glob("*.py"))]


def test_every_old_name_is_defined_after_an_import_of_its_old_module():
    for old in RELEASED:
        importlib.import_module(old)
    for old, new in _moved.NAMES.items():
        module = old.partition(":")[0]
        assert pkgutil.resolve_name(old) is pkgutil.resolve_name(new if ":" in new else f"{module}:{new}"), old


def test_names_that_left_a_module_still_import_from_it():
    for module, names in _moved.NAMES_IN_PLACE.items():
        assert _moved.current_path(module) == module
        assert not hasattr(importlib.import_module(module), "no_such_name")
        for old, new in names.items():
            assert pkgutil.resolve_name(f"{module}:{old}") is pkgutil.resolve_name(new), old


def test_a_pickle_of_an_old_class_path_loads():
    from balsad.balsadm.base.problem import Problem

    assert pickle.loads(b"cbalsad.ops.problem\nProblem\n.") is Problem


def test_an_unknown_module_below_an_old_path_is_not_found():
    with pytest.raises(ModuleNotFoundError):
        importlib.import_module("balsad.raft.no_such_module")


@pytest.mark.slow
@pytest.mark.parametrize(
    "program",
    [
        "import balsad.peer.self_signed, balsad.peer as peer; assert callable(peer.self_signed)",
        "from balsad.config import form; assert form.commit",
        "from balsad.peer.errands import Errands",
        "from balsad.ui import *; Desk",
        "from balsad.balsadm.hosts.files import Hunk",
        "from balsad.peer.counts import copy_peer_counts",
        "from balsad.transport import RpcServer; RpcServer.make_room",
        "import pkgutil; assert pkgutil.get_data('balsad.proto', 'rpc.proto')",
    ],
)
def test_old_imports_work_in_a_new_process(program):
    assert subprocess.run([sys.executable, "-c", program], check=False).returncode == 0


@pytest.mark.slow
def test_an_old_path_runs_as_a_program():
    done = subprocess.run([sys.executable, "-m", "balsad.backup.drill"], input=b"", capture_output=True, check=False)
    assert (done.returncode, done.stderr) == (0, b"")


def test_the_timings_of_a_guard_take_their_old_keywords():
    from balsad.balsadm.guard.history import Timings

    old = Timings(look_s=1, second_look_s=2, calm_s=3, gap_s=4)

    assert old == Timings(check_interval_s=1, recheck_s=2, change_cooldown_s=3, gap_s=4)
