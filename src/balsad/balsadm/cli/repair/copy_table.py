"""The table of copies that `recover` prints: how many keys only each has, and under which prefixes."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from balsad.balsadm.base.redaction import redact
from balsad.balsadm.base.times import format_local_time
from balsad.balsadm.cli.diagnosis.possible_losses import note_possible_losses
from balsad.balsadm.history.comparison import Comparison, Side
from balsad.balsadm.history.key_groups import describe_keys, group_keys
from balsad.balsadm.output.printer import Output
from balsad.balsadm.survey.copies.model import DataCopy, Relation
from balsad.balsadm.survey.readings.cluster import Facts

_PREFIXES_MAX: Final = 20
_SETTLED_NAMES_MAX: Final = 3


def show_copies(output: Output, facts: Facts, choices: Sequence[DataCopy]) -> None:
    """Print the copies between which there is a choice, and what the survey has left out."""
    current = next((copy.name for copy in facts.copies if copy.relation is Relation.CURRENT), "")
    if choices:
        _show_table(output, choices, current)
    else:
        _say_superseded(output, facts.copies, current)
    _note_users(output, [copy for copy in facts.copies if copy not in choices])
    note_possible_losses(output, facts.copies)
    for name, count in facts.discarded_writes.items():
        output.note("copy.discarded", name=name, count=count)
    for copy in facts.copies:
        if copy.unknown is not None:
            output.note("copy.skipped", name=copy.name, reason=copy.unknown.reason)
    for unread in facts.unread:
        if unread.source == "copies":
            output.note("copy.skipped", name=unread.about, reason=unread.reason)
    if settled := [copy.name for copy in facts.copies if copy.is_settled and copy.comparison is None]:
        more = ["..."] if len(settled) > _SETTLED_NAMES_MAX else []
        output.note("copy.settled", names=", ".join([*settled[:_SETTLED_NAMES_MAX], *more]))


def _show_table(output: Output, copies: Sequence[DataCopy], current: str) -> None:
    """Each copy is compared with the current data, whose own row refers to the best of them."""
    compared = {copy.name: copy.comparison for copy in copies if copy.comparison and not copy.continued_by}
    sides = {name: comparison.theirs for name, comparison in compared.items()}
    if compared:
        best = next(iter(compared))
        sides[current] = compared[best].ours
        rows = [(*_describe(output, copy), *_key_cells(output, copy, sides.get(copy.name))) for copy in copies]
        output.table(("copy", "kind", "written", "keys", "only-there"), rows, header=True)
        _say_differences(output, best, current, compared[best])
        output.say("copy.diff")
    else:  # they have one history, so their revisions can be compared
        rows = [(*_describe(output, copy), str(copy.revision or "-")) for copy in copies]
        output.table(("copy", "kind", "written", "revision"), rows, header=True)
    output.result["copies"] = [_fields(copy, sides.get(copy.name)) for copy in copies]


def _describe(output: Output, copy: DataCopy) -> tuple[str, ...]:
    kind = output.text(f"copy.{copy.kind}", path=redact(copy.path))
    if copy.is_damaged or copy.is_running:
        kind = output.text("copy.damaged" if copy.is_damaged else "copy.running", kind=kind)
    if copy.relation is Relation.SUCCESSOR:
        kind = output.text("copy.restarted", kind=kind)
    if not copy.is_trusted:
        kind = output.text("copy.untrusted", kind=kind, owner=copy.owner)
    return copy.name, kind, format_local_time(copy.written_at) if copy.written_at else "-"


def _key_cells(output: Output, copy: DataCopy, side: Side | None) -> tuple[str, str]:
    if side is None:
        return "-", output.text("copy.continued", name=copy.continued_by) if copy.continued_by else "-"
    own = [*side.own, *side.own_v2]
    return f"{side.key_count:,}", f"{len(own):,}: {describe_keys(own)}" if own else "0"


def _fields(copy: DataCopy, side: Side | None) -> dict[str, object]:
    fields = {**copy.fields, "owner": copy.owner, "continued_by": copy.continued_by}
    if copy.judgement is not None:
        fields["judgement"] = copy.judgement.value
    if side is not None:
        groups = group_keys([*side.own, *side.own_v2])
        prefixes = [{"prefix": prefix, "count": count} for prefix, count in groups[:_PREFIXES_MAX]]
        fields |= {"keys": side.key_count, "own_keys": side.own_count, "prefixes": prefixes}
    return fields


def _say_differences(output: Output, name: str, current: str, comparison: Comparison) -> None:
    if not comparison.is_related:
        output.say("copy.unrelated", name=name, current=current)
    if conflicts := comparison.conflicts:
        output.say(
            "copy.conflicts", name=name, current=current, count=len(conflicts), prefixes=describe_keys(conflicts)
        )
    for own, other, side in ((name, current, comparison.theirs), (current, name, comparison.ours)):
        if side.own_v2:
            output.say("copy.v2", name=own, count=len(side.own_v2), prefixes=describe_keys(side.own_v2))
        if side.deleted:
            output.say(
                "copy.deleted", name=own, other=other, count=len(side.deleted), prefixes=describe_keys(side.deleted)
            )
        if count := _count_users_and_roles(side):
            output.say("copy.users", name=own, count=count)


def _count_users_and_roles(side: Side) -> int:
    return len(side.users or ()) + len(side.roles or ())


def _note_users(output: Output, copies: Sequence[DataCopy]) -> None:
    """Name the copies that have no lost key, but may have users or roles that the cluster lacks."""
    uncompared = []
    for copy in copies:
        if copy.relation is not Relation.CONTAINED or copy.comparison is None or copy.continued_by:
            continue
        theirs = copy.comparison.theirs
        if theirs.users is None or theirs.roles is None:
            uncompared.append(copy.name)
        elif count := _count_users_and_roles(theirs):
            output.note("copy.users", name=copy.name, count=count)
    if uncompared:
        output.note("copy.users-unknown", names=", ".join(uncompared))


def _say_superseded(output: Output, copies: Sequence[DataCopy], current: str) -> None:
    """State the lost deletions and overwritten values of another history, which are no reason for a choice."""
    for copy in copies:
        if copy.relation is Relation.CONTAINED and copy.comparison and not copy.comparison.theirs.may_be_earlier_state:
            _say_differences(output, copy.name, current, copy.comparison)
            return
