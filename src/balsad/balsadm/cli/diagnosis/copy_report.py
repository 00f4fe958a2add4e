"""What `recover` and `doctor` say about copies of the data: how many keys only each has, and under which prefixes.

The *current* data is the copy with which the cluster would continue. The *choices* are the copies between which the
operator must decide. A `Comparison` of a copy with the current data has two `Side`s, each with what only it has:
`theirs` is the copy's, and `ours` the current data's. See survey/readings/copies.py.

A copy is *continued* if a later copy has the same history (`continued_by` names it). Only that later one is described.
A copy is CONTAINED if it has no key that the cluster has lost; it may still differ in deletions, values or users.
`Brief` items appear only in the short output, `Detail` items only in the verbose one, and all others in both.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from balsad.balsadm.base.redaction import redact
from balsad.balsadm.base.times import format_local_time
from balsad.balsadm.cli.diagnosis.possible_losses import note_possible_losses, note_replaced_data
from balsad.balsadm.history.comparing.comparison import Comparison, Side
from balsad.balsadm.history.comparing.key_groups import KeyTally, describe_keys, group_keys
from balsad.balsadm.operations.engine.loss_report import list_keys
from balsad.balsadm.output.printer import Output
from balsad.balsadm.output.report import Brief, Detail, Indented, Item, Table
from balsad.balsadm.survey.judgement import own_keys
from balsad.balsadm.survey.readings.cluster import Facts
from balsad.balsadm.survey.readings.copies import DataCopy, Relation
from balsad.balsadm.survey.write_loss.lost_writes import KeyList
from balsad.balsadm.texts import Note

_PREFIXES_MAX: Final = 20
_NAMED_MAX: Final = 3


def note_copies(output: Output, facts: Facts, choices: Sequence[DataCopy]) -> None:
    """Add the choices to the JSON result, and say what the survey has left out."""
    if choices:
        sides = _sides(choices, _current(facts.copies))
        output.result["copies"] = [_fields(copy, sides.get(copy.name)) for copy in choices]
    _note_users(output, [copy for copy in facts.copies if copy not in choices])
    note_possible_losses(output, facts.copies)
    note_replaced_data(output, facts)
    for name, count in facts.discarded_writes.items():
        output.note_once("copy.discarded", name=name, count=count)
    for copy in facts.copies:
        # The copy was found, but its comparison has failed.
        if copy.unknown is not None:
            output.note_once("copy.skipped", name=copy.name, reason=copy.unknown.reason)
    for unread in facts.unread:
        # A place could not be searched for copies. `note_replaced_data` has covered data that a repair has replaced.
        if unread.source == "copies" and not unread.is_replaced_data:
            output.note_once("copy.skipped", name=unread.about, reason=unread.reason)
    # These need no decision any more, and so were not compared.
    if settled := [copy.name for copy in facts.copies if copy.is_settled and copy.comparison is None]:
        output.note_detail("copy.settled", names=", ".join(settled))


def describe_copies(copies: Sequence[DataCopy], choices: Sequence[DataCopy]) -> list[Item]:
    """Say what only each of the `choices` has. `copies` are all copies, among them the current data.

        no choices              only what a contained copy of another history has lost, if anything
        none was compared       their names and revisions, or nothing if a comparison has failed
        otherwise               the keys that only each has, and the other differences of the best one

    `choices` are in order, the best first.
    """
    current = _current(copies)
    if not choices:
        return _superseded(copies, current)
    compared = _compared(choices)
    if not compared and current and any(copy.unknown for copy in choices):
        return []  # `note_copies` names them
    if not compared:  # they have one history, so their revisions can be compared
        rows = [(*_cells(copy), str(copy.revision or "-")) for copy in choices]
        names = [Indented(_title(copy)) for copy in choices[:_NAMED_MAX]]
        if count := len(choices[_NAMED_MAX:]):
            names.append(Indented(Note("copy.more", {"count": count})))
        table = Table(rows, ("copy", "kind", "written", "revision"))
        return [Note("copy.found", {}), *map(Brief, names), Detail(table)]

    sides, best = _sides(choices, current), next(iter(compared))
    counts = [(*_cells(copy), *_key_cells(copy, sides.get(copy.name))) for copy in choices]
    items: list[Item] = [Detail(Table(counts, ("copy", "kind", "written", "keys", "only-there")))]
    # The current data comes last. Of several copies with equal sides, only the first is described.
    described: list[Side] = []
    for copy in sorted(choices, key=lambda copy: copy.name == current):
        if (side := sides.get(copy.name)) is not None and (copy.name == current or side not in described):
            described.append(side)
            items += _own_keys(copy, side)
    return [*items, *_differences(best, current, compared[best])]


def _current(copies: Sequence[DataCopy]) -> str:
    """Return the name of the current data; empty if no copy is that."""
    return next((copy.name for copy in copies if copy.relation is Relation.CURRENT), "")


def _compared(copies: Sequence[DataCopy]) -> dict[str, Comparison]:
    """Return by name the comparisons of the copies that no later copy continues, in the order of `copies`."""
    return {copy.name: copy.comparison for copy in copies if copy.comparison and not copy.continued_by}


def _sides(copies: Sequence[DataCopy], current: str) -> dict[str, Side]:
    """Return by name what only each compared copy has.

    The current data has one side in each comparison. It gets that from its comparison with the best copy.
    """
    compared = _compared(copies)
    sides = {name: comparison.theirs for name, comparison in compared.items()}
    if compared:
        sides[current] = next(iter(compared.values())).ours
    return sides


def _own_keys(copy: DataCopy, side: Side) -> Iterator[Item]:
    """Yield a summary of the keys that only this copy has, and their list as details."""
    keys = own_keys(side)
    fields = {"name": _title(copy), **KeyTally.of(keys).fields, "leased": len(side.leased)}
    if keys:
        yield Brief(Indented(Note("copy.own-and-leased" if side.leased else "copy.own", fields)))
        yield from map(Detail, list_keys(Note("copy.only", {**fields, "name": copy.name}), KeyList.of(keys)))
    else:
        yield Brief(Indented(Note("copy.own-leased" if side.leased else "copy.own-none", fields)))


def _title(copy: DataCopy) -> Note:
    name, kind, written = _cells(copy)
    has_time = copy.written_at and not copy.is_running
    return Note("copy.title-written" if has_time else "copy.title", {"name": name, "kind": kind, "written": written})


def _cells(copy: DataCopy) -> tuple[str, Note, str]:
    """Return a copy's name, kind and time of writing, as table cells."""
    kind = Note(f"copy.{copy.kind}", {"path": redact(copy.path)})
    if copy.is_damaged or copy.is_running:
        kind = Note("copy.damaged" if copy.is_damaged else "copy.running", {"kind": kind})
    if copy.relation is Relation.SUCCESSOR:
        kind = Note("copy.restarted", {"kind": kind})
    if not copy.is_trusted:
        kind = Note("copy.untrusted", {"kind": kind, "owner": copy.owner})
    return copy.name, kind, format_local_time(copy.written_at) if copy.written_at else "-"


def _key_cells(copy: DataCopy, side: Side | None) -> tuple[str, str | Note]:
    """Return the cells with the number of a copy's keys, and of those that only it has."""
    if side is None:
        return "-", Note("copy.continued", {"name": copy.continued_by}) if copy.continued_by else "-"
    return f"{side.key_count:,}", f"{side.own_count:,}"


def _fields(copy: DataCopy, side: Side | None) -> dict[str, object]:
    """Return a copy's JSON object, with the counts and prefixes of its own keys if it has a side."""
    fields = {**copy.fields, "owner": copy.owner, "continued_by": copy.continued_by}
    if copy.judgement is not None:
        fields["judgement"] = copy.judgement.value
    if side is not None:
        groups = group_keys([*side.own, *side.own_v2])
        prefixes = [{"prefix": prefix, "count": count} for prefix, count in groups[:_PREFIXES_MAX]]
        fields |= {"keys": side.key_count, "own_keys": side.own_count, "prefixes": prefixes}
    return fields


def _differences(name: str, current: str, comparison: Comparison) -> Iterator[Item]:
    """Yield the differences other than own keys: conflicts, v2 keys, deletions, and users and roles.

    `name` is the copy that was compared with `current`. Each side's differences are reported in turn.
    """

    def about(text_id: str, keys: Sequence[bytes], name: str, other: str) -> Iterator[Item]:
        """Yield the text for one kind of difference in `keys`: a brief count, and the list as details."""
        names = {"name": name, "other": other}
        if (tally := KeyTally.of(keys, comparison.leased)).count:
            yield Brief(Indented(Note(text_id, {**names, **tally.fields})))
        if keys:
            heading = Note(text_id, {**names, "count": len(keys), "prefixes": describe_keys(keys)})
            yield from map(Detail, list_keys(heading, KeyList.of(keys)))

    if not comparison.is_related:
        yield Indented(Note("copy.unrelated", {"name": name, "current": current}))
    yield from about("copy.conflicts", comparison.conflicts, name, current)
    for own, other, side in ((name, current, comparison.theirs), (current, name, comparison.ours)):
        yield from about("copy.v2", side.own_v2, own, other)
        yield from about("copy.deleted", side.deleted, own, other)
        if count := _count_users_and_roles(side):
            yield Indented(Note("copy.users", {"name": own, "count": count}))


def _count_users_and_roles(side: Side) -> int:
    return len(side.users or ()) + len(side.roles or ())


def _note_users(output: Output, copies: Sequence[DataCopy]) -> None:
    """Name the copies that have no lost key, but may have users or roles that the cluster lacks."""
    uncompared = []
    for copy in copies:
        if copy.relation is not Relation.CONTAINED or copy.comparison is None or copy.continued_by:
            continue
        theirs = copy.comparison.theirs
        if theirs.users is None or theirs.roles is None:  # they could not be compared
            uncompared.append(copy.name)
        elif count := _count_users_and_roles(theirs):
            output.note_once("copy.users", name=copy.name, count=count)
    if uncompared:
        output.note_once("copy.users-unknown", names=", ".join(uncompared))


def _superseded(copies: Sequence[DataCopy], current: str) -> list[Item]:
    """Describe the first copy that needs no choice, but has deletions or values that the current data lacks.

    A copy that may just be an earlier state of the current data is skipped, because its differences are no loss. So is
    one whose differences would appear only in the verbose output.
    """
    for copy in copies:
        if copy.relation is Relation.CONTAINED and copy.comparison and not copy.comparison.theirs.may_be_earlier_state:
            differences = list(_differences(copy.name, current, copy.comparison))
            if not all(isinstance(item, Detail) for item in differences):
                return [Note("copy.superseded", {"name": copy.name}), *differences]
    return []
