"""The wanted settings of all members together. It is pure.

A link with a `correction` has exactly one right value. That is applied to a copy of the member's stored settings, and
the rules of `check.py` run again, because one mistake can hide another. A member is corrected only if no link of it
remains: otherwise it would fail again, and get its old files back.

A cluster that has never formed is corrected as a whole or not at all. Its members also get one token, and the state
`new`.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Final

from balsad.balsadm.survey.links.check import first_broken_links
from balsad.balsadm.survey.links.nodes import Node
from balsad.balsadm.survey.readings.links import BrokenLink

Wanted = dict[str, dict[str, str]]
"""By the node's name: its new values. They are empty for a node that only needs a start with its stored settings."""
_ROUNDS_MAX: Final = 10
"""More than the number of settings that the rules correct."""
_TOKEN: Final = "initial-cluster-token"
_STATE: Final = "initial-cluster-state"


def wanted_settings(nodes: Sequence[Node], links: Sequence[BrokenLink]) -> Wanted:
    """Correct the members of a cluster that has formed. `links` are the faults of their present settings."""
    faulty = {link.member for link in links if link.setting}
    wanted, remaining = _follow(nodes, {node.name: {} for node in nodes if node.name in faulty and _is_editable(node)})
    outdated = {node.name for node in nodes if node.server is not node.stored}
    return {name: values for name, values in wanted.items() if name not in remaining and (values or name in outdated)}


def wanted_for_first_start(nodes: Sequence[Node]) -> Wanted:
    """Correct all members of a cluster that has never formed; none unless their settings are its only fault."""
    if not nodes or not all(_is_editable(node) and node.is_new for node in nodes):
        return {}
    tokens = Counter(_with_values(node, {}).value(_TOKEN) for node in nodes)
    token, count = tokens.most_common(1)[0]
    if token is None or 2 * count <= len(nodes):  # two answers are possible
        return {}
    first: Wanted = {}
    for node in nodes:
        stored = _with_values(node, {})
        first[node.name] = {
            name: value for name, value in {_TOKEN: token, _STATE: "new"}.items() if stored.value(name) != value
        }
    wanted, remaining = _follow(nodes, first)
    return {} if remaining else wanted


def _is_editable(node: Node) -> bool:
    return node.is_listed and node.host is not None and node.stored is not None and node.stored.settings is not None


def _follow(nodes: Sequence[Node], wanted: Wanted) -> tuple[Wanted, set[str]]:
    """Extend `wanted` until no link of its nodes has a correction. Also returns the nodes that still have a link."""
    links: list[BrokenLink] = []
    for _ in range(_ROUNDS_MAX):
        trial = [_with_values(node, wanted[node.name]) if node.name in wanted else node for node in nodes]
        links = [link for link in first_broken_links(trial) if link.member in wanted]
        if not any(link.correction for link in links):
            break
        wanted = wanted | {link.member: {**wanted[link.member], **link.correction} for link in links}
    return wanted, {link.member for link in links}


def _with_values(node: Node, values: Mapping[str, str]) -> Node:
    """Describe the node as it would start from its stored settings with these values."""
    assert node.stored is not None
    return replace(node, server=replace(node.stored, flags={**node.stored.flags, **values}))
