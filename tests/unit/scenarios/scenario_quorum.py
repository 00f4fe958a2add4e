"""Interprets `committed` and `vote`: the commit index and vote result of a majority or joint quorum."""

from __future__ import annotations

from balsad.server.raft.quorum import (
    INFINITE,
    Voters,
    joint_committed,
    joint_vote,
    majority_committed,
    majority_vote,
    union,
)
from tests.unit.scenarios.scenario_files import Command

COMMANDS = frozenset(("committed", "vote"))
VOTE_NAMES = ("", "VotePending", "VoteLost", "VoteWon")


class QuorumWorld:
    def run(self, command: Command) -> str:
        incoming: list[int] = []
        outgoing: list[int] = []
        joint = False
        given: list[int] = []
        for argument in command.arguments:
            for value in argument.values:
                if argument.key == "cfg":
                    incoming.append(int(value))
                elif argument.key == "cfgj":
                    joint = True
                    if value != "zero":
                        outgoing.append(int(value))
                elif argument.key == "idx":
                    given.append(0 if value == "_" else int(value))
                elif argument.key == "votes":
                    given.append({"y": 2, "n": 1, "_": 0}[value])
                else:
                    raise ValueError(f"unknown arg {argument.key}")
        incoming_voters: Voters = tuple(sorted(set(incoming)))
        outgoing_voters: Voters = tuple(sorted(set(outgoing)))
        voters = union(incoming_voters, outgoing_voters)
        if len(voters) != len(given):
            shown = " ".join(f"{voter}:{{}}" for voter in voters)
            values = " ".join(_index(value) for value in given)
            return f"error: mismatched input (explicit or _) for voters map[{shown}]: [{values}]"
        # In the order in which the voters were first named.
        order = list(dict.fromkeys(incoming + outgoing))
        known = {voter: value for voter, value in zip(order, given, strict=True) if value}
        if command.name == "committed":
            return _committed(incoming_voters, outgoing_voters, joint, known)
        if command.name == "vote":
            return _vote(incoming_voters, outgoing_voters, joint, {voter: value != 1 for voter, value in known.items()})
        raise ValueError(f"unknown command: {command.name}")


def _index(index: int) -> str:
    return "∞" if index == INFINITE else str(index)


def _committed(incoming: Voters, outgoing: Voters, joint: bool, acks: dict[int, int]) -> str:
    def acked(voter: int) -> int:
        return acks.get(voter, 0)

    text = _describe(union(incoming, outgoing), acks)
    index = joint_committed(incoming, outgoing, acked)
    # Invariants of every case; a violation adds a line to the output.
    if joint:
        if joint_committed(outgoing, incoming, acked) != index:
            text += "<-- via symmetry\n"
        return f"{text}{_index(index)}\n"
    if majority_committed(incoming, acked) != index:
        text += "<-- via zero-joint quorum\n"
    if joint_committed(incoming, incoming, acked) != index:
        text += "<-- via self-joint quorum\n"
    for voter in incoming:
        for lower in (acked(voter) - 1, 0):
            if index > acked(voter) > 0:
                changed = {**acks, voter: lower}
                if majority_committed(incoming, lambda who, changed=changed: changed.get(who, 0)) != index:  # type: ignore[misc]
                    text += f"<-- overlaying {voter}->{lower}"
    return f"{text}{_index(index)}\n"


def _vote(incoming: Voters, outgoing: Voters, joint: bool, votes: dict[int, bool]) -> str:
    if not joint:
        return VOTE_NAMES[majority_vote(incoming, votes)] + "\n"
    result = joint_vote(incoming, outgoing, votes)
    text = ""
    if joint_vote(outgoing, incoming, votes) != result:
        text += f"{VOTE_NAMES[joint_vote(outgoing, incoming, votes)]} <-- via symmetry\n"
    return text + VOTE_NAMES[result] + "\n"


def _describe(voters: Voters, acks: dict[int, int]) -> str:
    """A bar for each voter, the longer the more voters are behind it."""
    if not voters:
        return "<empty majority quorum>"
    count = len(voters)
    by_index = sorted(voters, key=lambda voter: (acks.get(voter, 0), voter))
    bars: dict[int, int] = {}
    for place, voter in enumerate(by_index):
        if place and acks.get(by_index[place - 1], 0) == acks.get(voter, 0):
            bars[voter] = bars[by_index[place - 1]]
        else:
            bars[voter] = place
    text = " " * count + "    idx\n"
    for voter in voters:
        bar = bars[voter]
        drawn = "x" * bar + ">" + " " * (count - bar) if voter in acks else "?" + " " * count
        text += f"{drawn} {acks.get(voter, 0):5d}    (id={voter:x})\n"
    return text
