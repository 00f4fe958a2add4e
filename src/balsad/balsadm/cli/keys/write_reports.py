"""What a merge, a rollback, `restore --prefix` and `k8s undo` print. All functions are pure.

These commands write old keys from a *source* into the cluster. An `ObjectLayout` says which keys are objects of
Kubernetes. An object is *maintained* if Kubernetes creates it by itself, so no command is suggested for it. It is
*stranded* if it is left out because its owner or claim is missing. `Brief` items appear only in the brief output, and
`Detail` items only in the verbose one.

A `Note` is a message from texts/, by its ID and fields. A `Report` has the parts `situation` (here, what will be
written), `cost` (what will be left out), `result` and `next_steps`. `layout.directory(key)` is the object's kind as it
appears in its key, such as `pods`, or None for a key that is no object. `layout.place(key)` is its namespace and name.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from balsad.balsadm.base.next_command import NextCommand, balsadm
from balsad.balsadm.cli.names import shown
from balsad.balsadm.cluster.paging import common_start
from balsad.balsadm.history.comparing.key_groups import describe_keys, group_keys, name_keys
from balsad.balsadm.history.comparing.merge import MergePlan
from balsad.balsadm.history.kubernetes.lost_objects import describe_objects
from balsad.balsadm.history.kubernetes.object_layout import ObjectLayout
from balsad.balsadm.history.kubernetes.object_plan import ObjectPlan
from balsad.balsadm.history.kubernetes.objects import kind_name
from balsad.balsadm.history.state import is_prefix
from balsad.balsadm.history.writing.key_writer import Outcome
from balsad.balsadm.operations.old_keys import UndoRange
from balsad.balsadm.output.report import Brief, Detail, Indented, Item, NextStep, Report
from balsad.balsadm.texts import Note

_LINES_MAX: Final = 10
_EXAMPLES_MAX: Final = 3


@dataclass(frozen=True, slots=True)
class SourceArguments:
    """How another command selects the same old state."""

    point: str = ""
    """The value of `--to` or `--at`; empty if those cannot name it."""
    restore_args: Sequence[str] = ()
    """The arguments with which `restore` selects it."""
    flags: Sequence[str] = ()
    """The flags that select the backups, such as `--target`."""

    def restore_prefix(self, prefix: bytes) -> NextCommand:
        return balsadm("restore", *self.restore_args, *self.flags, b"--prefix=" + prefix)

    def can_select(self, key: bytes) -> bool:
        """Whether a command can restore this key alone."""
        return bool(self.point) and not is_prefix(key)

    def take_value(self, key: bytes) -> NextCommand:
        """Return the command that gives one key its value from the source, or else restores it as a prefix."""
        if not self.can_select(key):
            return self.restore_prefix(key)
        return _rollback(key, "--to", self.point, *self.flags)


def _rollback(key: bytes, *flags: str) -> NextCommand:
    if key.startswith(b"-"):
        return balsadm("rollback", *flags, "--", key)
    return balsadm("rollback", key, *flags)


# ---- lists of keys


def label(layout: ObjectLayout, key: bytes) -> str:
    """A key, or the arguments that select its object in kubectl."""
    directory = layout.directory(key)
    if directory is None:
        return shown(key)
    namespace, name = layout.place(key)
    return f"{kind_name(directory)}/{name}" + (f" -n {namespace}" if namespace else "")


def _listed(heading: Note, layout: ObjectLayout, keys: Sequence[bytes]) -> list[Item]:
    """List the keys that a plan writes, below a heading.

    For many keys, the brief output has a summary instead: plain keys by prefix, and objects by kind. That never hides a
    kind, because a single NetworkPolicy can stop all traffic.
    """
    lines = [Indented(label(layout, key)) for key in keys]
    if len(keys) <= _LINES_MAX:
        return [heading, *lines] if keys else []

    kinds: dict[str, list[bytes]] = {}
    for key in keys:
        kinds.setdefault(layout.directory(key) or "", []).append(key)
    prefixes = group_keys(kinds.pop("", ()))
    summary: list[Item] = [f"{prefix} ({count:,})" for prefix, count in prefixes[:_LINES_MAX]]
    if others := sum(count for _, count in prefixes[_LINES_MAX:]):
        summary.append(Note("keys.elsewhere", {"count": others}))
    for directory, objects in kinds.items():
        names = ["/".join(filter(None, layout.place(key))) for key in objects[:_EXAMPLES_MAX]]
        more = ", ..." if len(objects) > len(names) else ""
        summary.append(f"{kind_name(directory)} ({len(objects):,}): {', '.join(names)}{more}")
    summary.append(Note("keys.all", {}))
    return [heading, *(Brief(Indented(item)) for item in summary), *map(Detail, lines)]


def _counted(text_id: str, layout: ObjectLayout, keys: Sequence[bytes]) -> list[Item]:
    """Count the keys in one sentence with examples. The verbose output also lists them. No keys give no items."""
    if not keys:
        return []
    note = Note(text_id, {"count": len(keys), "keys": _examples(layout, keys)})
    return [note, *(Detail(Indented(label(layout, key))) for key in keys)]


def _examples(layout: ObjectLayout, keys: Sequence[bytes]) -> str:
    return ", ".join(label(layout, key) for key in keys) if len(keys) <= _EXAMPLES_MAX else describe_keys(keys)


def _cut(lines: Sequence[Item]) -> list[Item]:
    """Indent the lines. The brief output shows only the first ones, and counts the rest."""
    first, rest = lines[:_LINES_MAX], lines[_LINES_MAX:]
    more = [Brief(Indented(Note("keys.more", {"count": len(rest)})))] if rest else []
    return [*map(Indented, first), *more, *(Detail(Indented(line)) for line in rest)]


def _steps(condition: Note, commands: Iterable[NextCommand]) -> list[NextStep]:
    """One step for each command. Only the first one states the condition."""
    return [NextStep(None if number else condition, line) for number, line in enumerate(filter(None, commands))]


def _writes(layout: ObjectLayout, missing: Sequence[bytes], changed: Sequence[bytes]) -> list[Item]:
    """List the keys that a plan creates (`missing`) and those that it overwrites (`changed`)."""
    return [
        *_listed(Note("keys.missing", {"count": len(missing)}), layout, missing),
        *_listed(Note("keys.changed", {"count": len(changed)}), layout, changed),
    ]


# ---- all four commands


def _lacking(layout: ObjectLayout, stranded: Mapping[bytes, bytes]) -> list[Item]:
    """One line for each object. `stranded` maps its key to the key of the object that it lacks."""
    keys = sorted(stranded, key=lambda key: (layout.is_maintained(key), key))
    return [Note("objects.lacks", {"name": label(layout, key), "other": label(layout, stranded[key])}) for key in keys]


def objects_report(plan: ObjectPlan, source: SourceArguments) -> Report:
    """What the rules for Kubernetes' objects change about a plan."""
    layout = plan.layout
    cost: list[Item] = []
    if plan.stranded:
        cost += [Note("objects.stranded", {"count": len(plan.stranded)}), *_cut(_lacking(layout, plan.stranded))]
    for key, claim in plan.claim_owners.items():
        cost.append(Note("finding.owns-claim", {"about": label(layout, key), "claim": label(layout, claim)}))
    if plan.unchecked_count:
        cost.append(Note("objects.unchecked", {"count": plan.unchecked_count}))
    # Suggest restoring the namespaces of the missing owners.
    lacking = [other for key, other in plan.stranded.items() if not layout.is_maintained(key)]
    namespaces = {layout.parents(key)[0] for key in lacking if layout.place(key)[0]}
    commands = _undo_commands(layout, namespaces, source)
    return Report(cost=cost, next_steps=_steps(Note("objects.with-owners", {}), commands))


def _undo_commands(layout: ObjectLayout, keys: Iterable[bytes], source: SourceArguments) -> list[NextCommand]:
    """The first few commands that restore these objects from the source."""
    if not source.point or not layout.roots:
        return []
    commands = describe_objects(layout.roots[0], set(keys), ()).commands(source.point).get("objects.missing", [])
    return [command.with_arguments(*source.flags) for command in commands[:_EXAMPLES_MAX]]


def outcome_report(layout: ObjectLayout, outcome: Outcome, done: Note) -> Report:
    """What the writes have done. The lists of failures are never cut, because a second run would not print them."""
    result: list[Item] = [done, *_counted("objects.replaced", layout, outcome.replaced)]
    next_steps = []
    if outcome.changed:
        result.append(Note("keys.meanwhile", {"count": len(outcome.changed)}))
        result += [Indented(label(layout, key)) for key in sorted(outcome.changed)]
        next_steps.append(NextStep(Note("keys.repeat", {})))
    if outcome.stranded:
        result.append(Note("objects.stranded", {"count": len(outcome.stranded)}))
        result += map(Indented, _lacking(layout, outcome.stranded))
    if outcome.vanished:
        result.append(Note("objects.vanished", {"count": len(outcome.vanished)}))
        result += [Indented(label(layout, key)) for key in outcome.vanished]
        next_steps.append(NextStep(Note("objects.after-vanishing", {})))
    return Report(result=result, next_steps=next_steps)


def cut_off_report(layout: ObjectLayout, outcome: Outcome, planned_count: int) -> Report:
    """Like `outcome_report`, for writes that a failure has ended."""
    report = outcome_report(
        layout, outcome, Note("keys.cut-off", {"count": len(outcome.written), "all": planned_count})
    )
    unconfirmed = _counted("keys.unconfirmed", layout, sorted(outcome.unconfirmed))
    return Report(result=[*report.result, *unconfirmed], next_steps=[NextStep(Note("keys.complete", {}))])


def leases_report(
    layout: ObjectLayout, expired: Sequence[bytes], held: Sequence[bytes], run_out: Sequence[bytes]
) -> Report:
    """List the keys that are left out because of their leases, with one text for each reason."""
    groups = {"keys.expired": expired, "keys.held": held, "keys.run-out": run_out}
    return Report(cost=[item for text_id, keys in groups.items() for item in _counted(text_id, layout, keys)])


def unnoticed_report(keys: Collection[bytes], retry: NextCommand | None) -> Report:
    """For keys that are left out while their leases live. `retry` is the command that brings them back."""
    steps = [NextStep(Note("finding.leases-unnoticed", {"count": len(keys), "keys": name_keys(keys)}))]
    if retry is not None:
        steps.append(NextStep.of("keys.no-locks", retry, count=len(keys)))
    return Report(next_steps=steps)


def undo_step(undo: UndoRange, *, can_wait: bool = False) -> NextStep:
    """Return the `rollback` command that undoes the writes."""
    flags = ["--prefix"] if undo.is_prefix and not undo.name.endswith(b"/") else []
    flags += ["--to", str(undo.before)]
    if undo.until is not None:
        flags += ["--until", str(undo.until)]
    if undo.restores_leases:
        flags.append("--restore-leases")
    return NextStep(Note(undo.text_id, {}), _rollback(undo.name, *flags), can_wait)


# ---- rollback, restore --prefix and k8s undo


def rollback_report(
    layout: ObjectLayout,
    *,
    missing: Sequence[bytes],
    changed: Sequence[bytes],
    deleted: Sequence[bytes] = (),
    kept: Sequence[bytes] = (),
    written_since: Sequence[bytes] = (),
) -> Report:
    """Report the keys that a rollback creates, overwrites and deletes, and count those that it leaves alone.

    `kept` are newer keys that only --delete-new would delete. `written_since` stay because of a later write.
    """
    deletions = _listed(Note("keys.deleted", {"count": len(deleted)}), layout, deleted)
    return Report(
        situation=[*_writes(layout, missing, changed), *deletions],
        cost=[*_counted("keys.kept", layout, kept), *_counted("keys.written-since", layout, written_since)],
    )


def existing_report(layout: ObjectLayout, keys: Sequence[bytes], source: SourceArguments) -> Report:
    """The objects that `k8s undo` skips, because the cluster has another version."""
    if not keys:
        return Report()
    wanted = [key for key in keys if source.point and not layout.is_maintained(key)]
    return Report(
        cost=[Note("objects.existing", {"count": len(keys)}), *_cut([label(layout, key) for key in keys])],
        next_steps=_steps(Note("objects.replace", {}), map(source.take_value, wanted[:_EXAMPLES_MAX])),
    )


def dependents_report(layout: ObjectLayout, keys: Sequence[bytes], source: SourceArguments) -> Report:
    """The objects that Kubernetes has deleted with the resources of a definition, and that `k8s undo` leaves out."""
    condition = Note("objects.dependents", {"count": len(keys), "keys": _examples(layout, keys)})
    return Report(next_steps=_steps(condition, _undo_commands(layout, keys, source)))


# ---- restore --merge


def merge_report(layout: ObjectLayout, plan: MergePlan, source: SourceArguments) -> Report:
    """Report what a merge writes, what it leaves as it is, and the commands that restore those keys too."""
    cost = _counted("merge.estimated", layout, plan.estimated)
    if any(map(layout.directory, plan.guards)):
        cost.append(Note("merge.mix", {}))
    left = [
        *_counted("merge.absent", layout, plan.absent),
        *_counted("merge.undecided", layout, plan.undecided),
        *_counted("merge.conflicts", layout, sorted(set(plan.conflicts).difference(plan.absent, plan.leased))),
        *_counted("merge.deletions", layout, plan.deletions),
        *_counted("merge.leased", layout, plan.leased),
    ]
    if left:
        cost += [Brief(Note("merge.left-brief", {})), Detail(Note("merge.left", {})), *map(Indented, left)]

    undo_commands = _undo_commands(layout, plan.absent, source)
    # The absent keys that `k8s undo` cannot restore: they are no objects, or that command cannot name the source.
    plain = [key for key in plan.absent if not source.point or layout.directory(key) is None]
    undecided = [key for key in plan.undecided if not layout.is_maintained(key)]
    next_steps = [
        *_steps(Note("merge.restore-objects", {}), undo_commands),
        *_restore_absent(plain, source),
        *_steps(Note("merge.take-value", {}), map(source.take_value, undecided[:_EXAMPLES_MAX])),
    ]
    return Report(situation=_writes(layout, plan.missing, plan.changed), cost=cost, next_steps=next_steps)


def _restore_absent(keys: Sequence[bytes], source: SourceArguments) -> list[NextStep]:
    """One command for each group. A single key is named: the prefix /jobs/5 would also set /jobs/50 back."""
    named: list[NextCommand] = []
    prefixes = []
    for group in _few_groups(keys):
        if len(group) == 1 and source.can_select(group[0]):
            named.append(source.take_value(group[0]))
        else:
            prefixes.append(source.restore_prefix(common_start(group)))
    return [*_steps(Note("merge.restore-key", {}), named), *_steps(Note("merge.restore-absent", {}), prefixes)]


def _few_groups(keys: Sequence[bytes]) -> Iterable[Sequence[bytes]]:
    """Group the keys by their top directory, unless there are too many."""
    directories: dict[bytes, list[bytes]] = {}
    for key in keys:
        directories.setdefault(key[: key.find(b"/", 1) + 1], []).append(key)
    return [keys] if len(directories) > _LINES_MAX else directories.values()


def after_merge_report(layout: ObjectLayout, outcome: Outcome) -> Report:
    """Advise a restart of Kubernetes' control plane and kubelets if the merge has written objects."""
    has_objects = any(map(layout.directory, outcome.written))
    return Report(next_steps=[NextStep(Note("merge.restart", {}), can_wait=True)] if has_objects else [])
