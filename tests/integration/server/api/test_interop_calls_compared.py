"""Seeded valid and invalid gRPC calls get the same responses from balsad at each level and the matching etcd."""

from __future__ import annotations

import random
import re
from pathlib import Path
from typing import Any

import pytest
from google.protobuf.descriptor import FieldDescriptor

from balsad.server.proto import rpc_pb2 as rpc
from tests.kit.clients.auth_calls import RESPONSES, AuthCalls, connect
from tests.kit.processes.servers import balsad, newest, start
from tests.kit.processes.variants import long

CALLS = 400
# Changing members takes a cluster apart; to hash and to defragment tells of files.
LEFT_OUT = re.compile("Cluster/Member(Add|Remove|Update|Promote)|Maintenance/(Defragment|Hash|MoveLeader)|AuthEnable")
METHODS = [method for method in RESPONSES if not LEFT_OUT.search(method)]
BYTES = [b"a", b"b", b"c", b"ab", b"\0", b"", b"z", b"\xff\xfe", b"x" * 300]
TEXTS = ["root", "u", "r", "pw", "", "a b", "ü"]
NUMBERS = [0, 1, 2, 3, 5, 10, 1000, -1, 1 << 62]
TTLS = [1000, 5000, 9000000001]
# What no two members have in common.
OWN = re.compile(r"\b(leader|raftIndex|raftTerm|raftAppliedIndex|dbSize|dbSizeInUse|storageVersion|TTL): \S+")


def filled(dice: random.Random, kind: Any, depth: int = 0) -> Any:
    """A message of a kind, with some of its fields set."""
    message = kind._concrete_class()
    for field in kind.fields:
        if depth > 3 or (field.name != "TTL" and dice.random() > (0.6 if depth == 0 else 0.45)):
            continue
        target = getattr(message, field.name)
        for _ in range(dice.randrange(3) if field.is_repeated else 1):
            if field.type == FieldDescriptor.TYPE_MESSAGE:
                (target.add() if field.is_repeated else target).CopyFrom(filled(dice, field.message_type, depth + 1))
            elif field.is_repeated:
                target.append(scalar(dice, field))
            else:
                setattr(message, field.name, scalar(dice, field))
    return message


def scalar(dice: random.Random, field: Any) -> Any:
    if field.type == FieldDescriptor.TYPE_BYTES:
        return dice.choice(BYTES)
    if field.type == FieldDescriptor.TYPE_STRING:
        return dice.choice(TEXTS)
    if field.type == FieldDescriptor.TYPE_BOOL:
        return dice.random() < 0.5
    if field.type == FieldDescriptor.TYPE_ENUM:
        return dice.choice(field.enum_type.values).number
    if field.name == "TTL":
        return dice.choice(TTLS)
    return max(0, dice.choice(NUMBERS)) if field.type == FieldDescriptor.TYPE_UINT64 else dice.choice(NUMBERS)


def requests(seed: int) -> list[tuple[str, Any]]:
    rng = random.Random(seed)
    calls = []
    for _ in range(CALLS):
        method = rng.choice(METHODS)
        service, name = method.split("/")
        request = filled(rng, rpc.DESCRIPTOR.services_by_name[service].methods_by_name[name].input_type)
        if isinstance(request, rpc.CompactionRequest) and request.revision == 0:
            request.revision = 1  # etcd would cache a hash for revision 0 and return it as the latest
        calls.append((method, request))
        if isinstance(request, rpc.AlarmRequest) and request.action == rpc.AlarmRequest.ACTIVATE:
            # Otherwise the alarm would make nearly all later calls fail.
            off: Any = rpc.AlarmRequest.DEACTIVATE
            calls += [calls[0], (method, rpc.AlarmRequest(action=off, memberID=request.memberID, alarm=request.alarm))]
    return calls


def told(calls: AuthCalls, method: str, request: Any) -> str:
    response = calls.outcome(method, request)
    text = OWN.sub(r"\1: OWN", str(response))
    text = re.sub(r"\b\d{12,20}\b|127.0.0.1:\d+", "ID", text)
    in_any_order = method in ("Lease/LeaseLeases", "Maintenance/Status", "Maintenance/Alarm", "Auth/UserList")
    return "\n".join(sorted(text.splitlines())) if in_any_order else text


@pytest.mark.parametrize("line", ["3.5", *long("3.6"), "3.7"])
def test_seeded_calls_get_the_same_responses_as_from_etcd(line: str, tmp_path: Path) -> None:
    with (
        start(balsad(), tmp_path / "ours", "--bcrypt-cost=4", f"--etcd-level={line}") as ours,
        start(newest(line), tmp_path / "theirs", "--bcrypt-cost=4") as theirs,
        connect(ours.address) as our_calls,
        connect(theirs.address) as their_calls,
    ):
        different = []
        for method, request in requests(seed=int(line[-1])):
            actual, expected = told(our_calls, method, request), told(their_calls, method, request)
            if actual != expected:
                different.append(f"{method} {request}:\n  ours   {actual}\n  theirs {expected}")

    assert not different, "\n".join(different)
