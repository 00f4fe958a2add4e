"""A prefix is rolled back during concurrent writes, and compared key by key with a dict of its earlier state."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import count
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from balsad.balsadm.history.file import FileState
from balsad.balsadm.history.live import LiveState
from balsad.balsadm.history.state import Version
from balsad.balsadm.history.writing.verified_state import verified
from balsad.balsadm.operations.old_keys import OldKeys, WriteOptions
from balsad.balsadm.operations.rollback import Rollback
from balsad.client import Client
from balsad.testing import Member
from tests.kit.tiers import examples

KEYS = [b"a", b"a\0", b"a/b", b"b", b"\xff", b"k" * 130]
VALUES = [b"", b"1", b"2", b"\0\xff"]
Keys = dict[bytes, bytes]

keys = st.sampled_from(KEYS)
writes = st.tuples(keys, st.one_of(st.none(), st.sampled_from(VALUES)))
"""A key and its new value; None deletes it."""

numbers = count()


@pytest.fixture(scope="module")
def member() -> Iterator[Member]:
    with Member() as member:
        yield member


async def write(client: Client, prefix: bytes, key: bytes, value: bytes | None) -> int:
    if value is None:
        return (await client.kv.delete(prefix + key)).header.revision
    return (await client.kv.put(prefix + key, value)).header.revision


async def no_quota(_member: object) -> int:
    return 0


def after(state: Keys, key: bytes, value: bytes | None) -> Keys:
    rest = {name: old for name, old in state.items() if name != key}
    return rest if value is None else {**rest, key: value}


async def content(state: LiveState | FileState, prefix: bytes) -> Keys:
    names = list(await state.keys(prefix))
    loaded = await state.load(names)
    assert list(loaded) == names == sorted(names)
    return {name.removeprefix(prefix): loaded[name].value for name in names}


@settings(max_examples=examples(40), deadline=None)
@given(
    past=st.lists(writes, min_size=1, max_size=12),
    chosen=st.integers(0, 11),
    meanwhile=st.lists(writes, max_size=3),
    txn_ops=st.sampled_from([1, 3, 128]),
)
def test_a_rollback_restores_each_key_or_reports_it(
    member: Member, past: list, chosen: int, meanwhile: list, txn_ops: int
) -> None:
    prefix = b"/%d/" % next(numbers)

    async def scenario(client: Client) -> None:
        await client.kv.put(prefix[:-1], "not below it")
        states: list[tuple[int, Keys]] = []
        for key, value in past:
            revision = await write(client, prefix, key, value)
            states.append((revision, after(states[-1][1] if states else {}, key, value)))
        revision, wanted = states[chosen % len(states)]
        old = await LiveState.at(client, prefix, revision)
        assert await content(old, prefix) == wanted

        selection = Rollback(client, await verified(old), prefix, is_prefix=True)
        plan = await OldKeys.plan(client, selection, WriteOptions(txn_ops=txn_ops), no_quota)
        present = states[-1][1]
        touched = set()
        for key, value in meanwhile:
            if value is not None or key in present:
                touched.add(prefix + key)
            await write(client, prefix, key, value)
            present = after(present, key, value)
        await plan.write()

        conflicts, planned = plan.outcome.changed, {*plan.missing, *plan.changed, *plan.deleted}
        assert plan.outcome.written == planned - set(conflicts)
        reborn = {key for key in plan.missing if key.removeprefix(prefix) not in present}
        assert set(conflicts) == (planned & touched) - reborn
        untouched = set(conflicts) | (touched - planned)
        expected = {key: value for key, value in wanted.items() if prefix + key not in untouched}
        expected |= {key: value for key, value in present.items() if prefix + key in untouched}
        assert await content(await LiveState.at(client, prefix), prefix) == expected
        assert (await client.kv.get(prefix[:-1])).kvs[0].value == b"not below it"

    member.call(scenario)


@pytest.mark.long
@settings(max_examples=examples(15), deadline=None)
@given(past=st.lists(writes, min_size=1, max_size=20), compacted=st.integers(0, 19))
def test_a_file_and_the_live_cluster_give_the_same_history(
    member: Member, tmp_path_factory: pytest.TempPathFactory, past: list, compacted: int
) -> None:
    prefix = b"/%d/" % next(numbers)
    path = tmp_path_factory.mktemp("past") / "snapshot.db"

    async def scenario(client: Client) -> None:
        await client.kv.put(prefix[:-1], "each example has revisions of its own")
        states: list[tuple[int, Keys]] = []
        told: dict[bytes, list[tuple[int, bytes | None]]] = {key: [] for key in KEYS}
        for key, value in past:
            before = states[-1][1] if states else {}
            revision = await write(client, prefix, key, value)
            states.append((revision, after(before, key, value)))
            if value is not None or key in before:
                told[key].insert(0, (revision, value))
        first = states[compacted % len(states)][0]
        await save(client, path)
        for revision, wanted in states:
            file_state = FileState(str(path), revision)
            assert await content(file_state, prefix) == wanted
            file_state.close()
        assert await histories(client, path, prefix) == told

        await client.kv.compact(first, physical=True)
        await save(client, path)
        for key, versions in told.items():
            newer = [one for one in versions if one[0] > first]
            told[key] = newer + [one for one in versions[len(newer) :][:1] if one[1] is not None]
        assert await histories(client, path, prefix) == told

    member.call(scenario)


async def save(client: Client, path: Path) -> None:
    with open(path, "wb") as file:
        async for part in client.maintenance.snapshot():
            file.write(part.blob)


async def histories(client: Client, path: Path, prefix: bytes) -> dict[bytes, list[tuple[int, bytes | None]]]:
    """The history of each key. Asserts that the file and the live cluster agree."""
    file, live = FileState(str(path)), await LiveState.at(client, prefix)
    by_key = {}
    for key in KEYS:
        by_source = [[brief(change) for change in await state.history(prefix + key, 100)] for state in (file, live)]
        assert by_source[0] == by_source[1]
        by_key[key] = by_source[0]
    file.close()
    return by_key


def brief(one: Version) -> tuple[int, bytes | None]:
    return one.revision, None if one.kv is None else one.kv.value
