"""For generated units and environment files, balsadm predicts what real systemd passes to the program."""

from __future__ import annotations

import os
import random
from pathlib import Path

import pytest

from balsad.balsadm.hosts.detection import survey_host
from balsad.balsadm.hosts.model.host import MemberHost
from tests.e2e.operator.on_host.this_host import install, sh

pytest_plugins = ["tests.e2e.operator.on_host.this_host"]
RECORDER = """#!/bin/sh
printf '%s\\0' "$0" "$@" > "/srv/$CASE.arguments"
cat /proc/$$/environ > "/srv/$CASE.environ"
"""
CASES = 30
STARTS = ["ETCD_A=", "ETCD_B = ", "\tETCD_C=", "export ETCD_A=", "#ETCD_B=", "; ", "ETCD_C", "=", ""]
IN_FILE = [
    "a",
    "b c",
    " ",
    "\t",
    '"x y"',
    "'x y'",
    '"',
    "'",
    "\\",
    "\\\\",
    "\\\n",
    "\\n",
    "#",
    "$A",
    "\\$",
    "=",
    "é",
    "%p",
]
IN_UNIT = ["a", "-b=", "%p", "%%", "$$", "${ETCD_A}", "${NONE}", "\\\\", "\\s", "\\x41", '\\"', "\\t", "é", "`", "a#"]
SEPARATORS = [" ", "\t ", " \\\n  ", "\\\n", " \\\n# comment\n "]


def text(rng: random.Random, pieces: list[str]) -> str:
    return "".join(rng.choices(pieces, k=rng.randrange(5)))


def word(rng: random.Random) -> str:
    quote = rng.choice("'\"")
    quoted = quote + text(rng, [*IN_UNIT, " ", "\\\n"]) + quote
    return rng.choice(["$ETCD_B", "$ETCD_D", "$ETCD_A/x", quoted, f"--flag={quoted}", text(rng, IN_UNIT) + "z"])


def generate(rng: random.Random, name: str, *, with_file: bool) -> dict[str, str]:
    lines = (rng.choice(STARTS) + text(rng, IN_FILE) + rng.choice(["\n", "\n", "\r\n"]) for _ in range(6))
    arguments = "".join(rng.choice(SEPARATORS) + word(rng) for _ in range(5 if with_file else 0))
    unit = [
        "[Service]\nType=oneshot",
        f'Environment=CASE=%N "ETCD_D={text(rng, [*IN_UNIT, " ", chr(39)])}" ETCD_A=unit',
        "EnvironmentFile=/srv/%N.env",
        f"ExecStart={rng.choice(['', '', '-', ':'])}/srv/etcd --name=x{arguments}\n",
    ]
    variables = "".join(lines) if with_file else "ETCD_B=file\n"
    return {f"/etc/systemd/system/{name}.service": "\n".join(unit), f"/srv/{name}.env": variables}


def install_cases(rng: random.Random, *, with_file: bool) -> dict:
    """The settings that balsadm reads, by the name of the case."""
    names, files = [f"etcd{number}" for number in range(CASES)], {"/srv/etcd": RECORDER}
    for name in names:
        files |= generate(rng, name, with_file=with_file)
    install(files)
    settings = {server.unit: server.settings for server in survey_host(MemberHost(name="-")).servers}
    for name in names:
        assert settings.get(f"{name}.service"), sh(f"systemctl cat {name}; systemctl show -p ExecStart {name}")
    return {name: settings[f"{name}.service"] for name in names}


def assert_predicted(cases: dict) -> None:
    sh(f"systemctl start {' '.join(cases)}")
    for name, settings in cases.items():
        arguments, environ = (Path(f"/srv/{name}.{kind}").read_bytes().decode() for kind in ("arguments", "environ"))
        variables = dict(item.split("=", 1) for item in environ.split("\0") if item.startswith("ETCD_"))
        assert {key: value for key, value in settings.environ.items() if "ETCD_" in key} == variables, str(
            settings.files
        )
        assert settings.command == arguments.split("\0")[:-1], str(settings.files)


@pytest.mark.parametrize("seed", range(int(os.environ.get("SEEDS", "1"))))
def test_reading(seed: int) -> None:
    assert_predicted(install_cases(random.Random(seed), with_file=True))


def test_writing() -> None:
    rng = random.Random(0)
    cases = {
        name: settings.edited({setting: "v" + text(rng, IN_FILE) for setting in ("a", "b", "name", "new")})
        for name, settings in install_cases(rng, with_file=False).items()
        if "ExecStart=:" not in "".join(settings.files.values())
    }
    install({path: content for settings in cases.values() for path, content in settings.files.items()})

    assert_predicted(cases)
