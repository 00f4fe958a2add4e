"""`Recording`: one command in an outage, with its tape and the files of the operator's machine.

    python -m tests.kit.recordings.recording OUTPUT DIRECTORY ARGUMENT...    runs the command, and records it

It is stored as compressed JSON. DIRECTORY has the cluster file. No path of the recording machine is kept, and no key.
"""

import json
import lzma
import os
import ssl
import sys
import tempfile
import time
from dataclasses import asdict, dataclass, field
from functools import cache
from importlib import import_module
from pathlib import Path
from pkgutil import walk_packages

import pytest
import time_machine

import balsad.balsadm
from balsad.balsadm.base.timing import TIMING
from balsad.balsadm.cli.app import run
from balsad.balsadm.output.printer import Output
from balsad.ctl.console import Console
from tests.kit import judges
from tests.kit.balsadm.screen import TextFile
from tests.kit.processes.sandbox import ROOT
from tests.kit.recordings import edges
from tests.kit.recordings.scenes import SCENES
from tests.kit.recordings.tape import HOME, Tape
from tests.kit.recordings.values import from_json, to_json

RECORDINGS = Path(__file__).with_name("outages")
SUFFIX = ".json.xz"
_FILES = ("clusters.*", "*.pem", "password", "target/**/*")
_PACKAGES = ("cluster", "doctor", "hosts", "invocation", "operations", "survey", "backup")


@dataclass(frozen=True)
class Outcome:
    code: int
    situation: str
    repair: str
    """The command whose plan was shown; empty without one."""
    screen: str = field(compare=False)
    scripts: int = field(compare=False)


@dataclass(frozen=True)
class Recording:
    arguments: list
    at: float
    files: dict
    calls: dict

    @classmethod
    def load(cls, name):
        return cls(**json.loads(lzma.decompress((RECORDINGS / f"{name}{SUFFIX}").read_bytes())))

    def replay(self, directory):
        """Run the command again. `directory` is empty."""
        (directory / "target").mkdir()
        for name, (content, written_at) in self.files.items():
            path = directory / name
            path.parent.mkdir(parents=True, exist_ok=True)
            path.touch(0o600)
            path.write_bytes(from_json(content).replace(HOME.encode(), bytes(directory)))
            os.utime(path, (written_at, written_at))
        _import_balsadm()
        with pytest.MonkeyPatch.context() as patch, time_machine.travel(self.at, tick=False):
            edges.isolate(patch)
            patch.setattr(ssl.SSLContext, "load_cert_chain", lambda *_, **__: None)
            return _run(patch, Tape(directory, self.calls), directory, self.arguments)


def check_replay(name, directory, snapshot):
    """Require the situation and the repair that a scene declares, and the screen that is checked in."""
    outcome, scene = Recording.load(name).replay(directory), SCENES[name]
    assert (outcome.situation, outcome.repair) == (scene.situation, scene.repair), outcome.screen
    assert f"{outcome.screen}exit code {outcome.code}\n" == snapshot.use_extension(TextFile)


def record(path, directory, arguments):
    files = {}
    for file in (file for pattern in _FILES for file in sorted(directory.glob(pattern)) if file.is_file()):
        content = b"" if file.name == "key.pem" else file.read_bytes()
        files[str(file.relative_to(directory))] = to_json(content), file.stat().st_mtime
    tape = Tape(directory)
    _import_balsadm()
    with pytest.MonkeyPatch.context() as patch:
        outcome = _run(patch, tape, directory, arguments)
    text = json.dumps(asdict(Recording(arguments, time.time(), files, dict(tape.calls))))
    for own, neutral in ((directory, HOME), (judges.cache().parent, "/opt/tools"), (ROOT, "/opt/balsad")):
        text = text.replace(str(own), neutral)
    path.write_bytes(lzma.compress(text.encode()))
    return outcome


@cache
def _import_balsadm():
    for package in _PACKAGES:
        path = [f"{balsad.balsadm.__path__[0]}/{package}"]
        for module in walk_packages(path, f"balsad.balsadm.{package}."):
            import_module(module.name)


def _run(patch, tape, directory, arguments):
    """Run balsadm in this process, with both of its outputs on one screen."""
    results, finish = [], Output.finish
    patch.setattr(Output, "finish", lambda output: results.append(output.result) or finish(output))
    patch.setattr(Output, "status", lambda *_, **__: None)  # it is printed only if the machine is slow
    environment = {"BALSAD_CONFIG": directory / "clusters.toml", "BALSAD_STATE_DIR": directory / "state"}
    for name, value in {**environment, "BALSAD_LANG": "en", "BALSAD_TIMING": "", "TZ": "UTC"}.items():
        patch.setenv(name, str(value))
    patch.setattr(TIMING, "small_data_mib", 0)  # as in a real cluster, one member starts first
    patch.delenv("SUDO_COMMAND", raising=False)
    patch.setattr(os, "geteuid", lambda: 0)
    edges.put_on_tape(patch, tape)
    with tempfile.TemporaryFile() as file:
        console = Console(file.fileno(), file.fileno())
        code = run(console, list(arguments))
        console.flush()
        file.seek(0)
        screen = tape.neutral(file.read().decode())
    result = results[-1]
    repair = " && ".join(step["command"].removeprefix("balsadm ") for step in result.get("steps", ()))
    return Outcome(code, result.get("situation", ""), repair, screen, tape.scripts.total())


if __name__ == "__main__":
    print(json.dumps(asdict(record(Path(sys.argv[1]), Path(sys.argv[2]), sys.argv[3:]))))
