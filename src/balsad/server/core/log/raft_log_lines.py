"""Log lines for raft's events, with etcd's messages, and for heartbeats that a leader could not send on time.

Operators search for these ("became leader at term", "lost leader"). raft itself returns events as values and logs
nothing.
Source: etcd raft/raft.go, raft/node.go; server/etcdserver/raft.go (processMessages), pkg/contention.
"""

from __future__ import annotations

import logging
import re
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, Final

from balsad.base.go.durations import format_seconds
from balsad.server.membership.ids import format_id

if TYPE_CHECKING:
    from balsad.server.raft.events import Event
    from balsad.server.raft.ready import Status

log = logging.getLogger(__name__)

_VOTER: Final = re.compile(r"(?<=[( ])[0-9a-f]+(?=[ )])")

# The sentence for each event; {node}, {from} and the like are ids.
_SENTENCES: Final = {
    "became follower": "{node} became follower at term {term}",
    "became candidate": "{node} became candidate at term {term}",
    "became pre-candidate": "{node} became pre-candidate at term {term}",
    "became leader": "{node} became leader at term {term}",
    "is starting a new election": "{node} is starting a new election at term {term}",
    "switched to configuration": "{node} switched to configuration {config}",
    "initiating automatic transition out of joint configuration": (
        "initiating automatic transition out of joint configuration {config}"
    ),
    "cannot campaign: not promotable": "{node} is unpromotable and can not campaign",
    "sent vote request": ("{node} [logterm: {log_term}, index: {index}] sent {kind} request to {to} at term {term}"),
    "cast vote": (
        "{node} [logterm: {own_log_term}, index: {own_index}, vote: {vote}] cast {kind} for {from} "
        "[logterm: {log_term}, index: {index}] at term {term}"
    ),
    "rejected vote request": (
        "{node} [logterm: {own_log_term}, index: {own_index}, vote: {vote}] rejected {kind} from {from} "
        "[logterm: {log_term}, index: {index}] at term {term}"
    ),
    "received a message with higher term": (
        "{node} [term: {term}] received a {kind} message with higher term from {from} [term: {message_term}]"
    ),
    "ignored a message with lower term": (
        "{node} [term: {term}] ignored a {kind} message with lower term from {from} [term: {message_term}]"
    ),
    "stepped down to follower since quorum is not active": (
        "{node} stepped down to follower since quorum is not active"
    ),
}
_IDS: Final = frozenset(("from", "lead", "node", "to", "vote"))


def log_event(log: logging.Logger, event: Event) -> None:
    for sentence in sentences(event.message, event.facts):
        log.log(event.level, sentence)


def sentences(message: str, facts: Mapping[str, Any]) -> list[str]:
    """The log lines of an event. An event without a sentence here is logged by its name and fields."""
    shown = {name: f"{value:x}" if name in _IDS else value for name, value in facts.items()}
    if message == "received vote":
        suffix = "" if shown["granted"] else " rejection"
        lines = [f"{shown['node']} received {shown['kind']}{suffix} from {shown['from']} at term {shown['term']}"]
        if facts["from"] != facts["node"]:
            lines.append(
                f"{shown['node']} has received {shown['votes']} {shown['kind']} votes and "
                f"{shown['rejections']} vote rejections"
            )
        return lines
    if "config" in shown:
        shown["config"] = _VOTER.sub(lambda match: str(int(match[0], 16)), str(shown["config"]))
    sentence = _SENTENCES.get(message)
    if sentence is not None:
        try:
            return [sentence.format_map(shown)]
        except KeyError:
            pass
    others = ", ".join([f"{name}: {value}" for name, value in shown.items() if name not in ("node", "term")])
    return [f"{shown.get('node', '')} {message} at term {shown.get('term', '')}" + (f" [{others}]" if others else "")]


def leader_sentence(node_id: int, old: int, new: int, term: int) -> str:
    """The log line for a new leader, or for the loss of the leader."""
    if not new:
        return f"raft.node: {node_id:x} lost leader {old:x} at term {term}"
    if not old:
        return f"raft.node: {node_id:x} elected leader {new:x} at term {term}"
    return f"raft.node: {node_id:x} changed leader from {old:x} to {new:x} at term {term}"


def warn_of_late_heartbeats(status: Status, tick_s: float, exceeded_s: float) -> int:
    """Warn for each follower whose heartbeat was late; returns their number."""
    others = [member_id for member_id in status.progress if member_id != status.id]
    for member_id in others:
        log.warning(
            "leader failed to send out heartbeat on time; took too long, leader is overloaded likely from slow disk",
            extra={
                "to": format_id(member_id),
                "heartbeat-interval": format_seconds(tick_s),
                "expected-duration": format_seconds(2 * tick_s),
                "exceeded-duration": format_seconds(exceeded_s),
            },
        )
    return len(others)
