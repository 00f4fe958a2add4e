"""States the keys of the files that a choice of other data gives up. A plan states only those of the members."""

from __future__ import annotations

from collections.abc import Sequence

from balsad.balsadm.base.shell import command_line
from balsad.balsadm.history.key_groups import describe_keys
from balsad.balsadm.history.lost_objects import find_lost_objects
from balsad.balsadm.output.printer import Output
from balsad.balsadm.survey.copies.model import DataCopy


def say_given_up(output: Output, files: Sequence[DataCopy]) -> None:
    """Before the plan, name the keys that remain only in these files."""
    for copy in _with_lost_keys(files):
        output.say("copy.given-up", name=copy.name, count=len(copy.own_keys), prefixes=describe_keys(copy.own_keys))


def advise_merges(output: Output, files: Sequence[DataCopy]) -> None:
    """After the repair, say how to get those keys back."""
    for copy in _with_lost_keys(files):
        assert copy.comparison is not None, "it has own keys"
        if objects := find_lost_objects(copy.comparison.theirs):
            for line in objects.lines(copy.name, output.text, output.advice):
                output.line(line)
        elif copy.comparison.common is not None and copy.is_trusted:
            command = output.advice(command_line("balsadm", "restore", copy.name, "--merge"))
            output.say("copy.merge", name=copy.name, command=command)
        else:
            output.say("key-loss.by-prefix", copy=command_line(copy.name))


def _with_lost_keys(files: Sequence[DataCopy]) -> list[DataCopy]:
    return [copy for copy in files if copy.needs_decision and copy.own_keys and not copy.continued_by]
