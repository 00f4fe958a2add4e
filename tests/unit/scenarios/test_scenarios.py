"""Each command of a scenario file prints the expected output, ignoring log lines."""

from __future__ import annotations

import os
import re
from pathlib import Path
from typing import Protocol

from tests.unit.scenarios import scenario_confchange, scenario_interaction, scenario_quorum
from tests.unit.scenarios.scenario_files import Command, parse, rewrite

LOG_LINE = re.compile(r"^\s*(DEBUG|INFO|WARN|ERROR) ")


class World(Protocol):
    def run(self, command: Command) -> str: ...


def world_for(commands: list[Command]) -> World:
    for command in commands:
        if command.name in scenario_quorum.COMMANDS:
            return scenario_quorum.QuorumWorld()
        if command.name in scenario_confchange.COMMANDS:
            return scenario_confchange.ConfChangeWorld()
        if command.name in scenario_interaction.COMMANDS:
            break
    return scenario_interaction.InteractionWorld()


def comparable(output: str) -> str:
    """Without log lines; a command that prints nothing else says ok."""
    lines = [line for line in output.split("\n") if not LOG_LINE.match(line)]
    return "\n".join(lines).rstrip("\n") or "ok"


def run(path: Path) -> list[tuple[Command, str]]:
    """Each command of a file with what it prints."""
    commands = parse(path)
    assert commands, f"{path} has no commands"
    world = world_for(commands)
    return [(command, comparable(world.run(command))) for command in commands]


def check(path: Path) -> None:
    for command, printed in run(path):
        assert printed == comparable(command.expected), f"{path.name}:{command.line}: {command.name}"


def test_own_scenario(own_scenario: Path) -> None:
    """BALSAD_REWRITE=1 writes down what is printed, for a new file: read it before it is committed."""
    if os.environ.get("BALSAD_REWRITE"):
        rewrite(own_scenario, [printed for _, printed in run(own_scenario)])
    check(own_scenario)


def test_scenario_of_etcds_raft(raft_scenario: Path) -> None:
    """The test data of etcd's raft library, word for word."""
    check(raft_scenario)
