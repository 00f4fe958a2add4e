"""Which backup target serves a request. Without --target, every reader considers all of them here.

    request          targets that may serve it
    latest           those that are not behind another; for a restore, none if another cannot be read
    --timeline       the first that has it, and others with the same history; for its end, those that reach furthest
    a backup's name  the first that has it, and others whose backup of that name has the same revision
    a revision       all, unless another shows that the cluster has used their revision numbers again
    a time           all

They are tried in the order of the cluster file, and the resolver decides within each. So only one is downloaded from,
unless it turns out to be damaged. If none serves the request, the refusal offers the nearest point of any target.

A *target* is a place with backups. A cluster may have a second one, the *copy*: `settings.for_copy()` is None without
it, and `is_copy` marks it. A *timeline* is one unbroken history in a target. It is *abandoned* if another target shows
that its revision numbers were used again. A cluster is *emptied* if it has lost its data and continued.
A `Refusal` may offer an *alternative*: the nearest point that can be restored, which the user must then name.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from typing import Final, TypeVar

from balsad.balsadm.backup.catalog.chain import NO_LIMIT
from balsad.balsadm.backup.catalog.model import StoredTimeline
from balsad.balsadm.backup.configuration.selection import TargetHistory, Targets, is_of_other_cluster, newest_target
from balsad.balsadm.backup.configuration.settings import BackupSettings
from balsad.balsadm.backup.restore_points.by_revision import furthest
from balsad.balsadm.backup.restore_points.outcomes import (
    EmptiedClusterError,
    LossRefusal,
    Refusal,
    Request,
    RestorePoint,
)
from balsad.balsadm.backup.restore_points.recency import counterpart, is_abandoned
from balsad.balsadm.backup.restore_points.resolver import latest_timeline, resolve
from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.next_command import balsadm
from balsad.balsadm.base.problem import BackupMissing, Problem, TimelineMissing
from balsad.balsadm.base.redaction import redact
from balsad.balsadm.output.reporter import Reporter

T = TypeVar("T")
_END_UNKNOWN: Final = (
    *("timeline-record-damaged", "newer-manifest-damaged", "manifest-altered"),
    *("loss-all-segments", "target-incomplete"),
)
"""Refusals that do not show how far a target reached."""


@dataclass(frozen=True, slots=True)
class _Candidate:
    """A target that may serve the request."""

    target: TargetHistory
    request: Request
    """With this target's own backup name and timeline."""
    is_outdated: bool = False
    """Its answer is not the requested point, and is only offered as an alternative."""


def from_best_target(
    settings: BackupSettings,
    output: Reporter,
    targets: Targets,
    request: Request,
    use: Callable[[TargetHistory, Request], T],
) -> T:
    """The result of `use` for the first target that serves a request. Raises Problem, Refusal.

    `use` reads the point from one target. If it raises Problem, the next target is tried.
    """
    # With one target, there is no choice. `named` is the backup that the request names, possibly by a prefix.
    if settings.for_copy() is None:
        (only,) = targets.readable
        with _explaining_fallback(output, request):
            return use(only, replace(request, backup=only.named.name if only.named else ""))
    candidates = _candidates(targets.readable, request)
    if _is_end(request):
        # A target whose end is unknown may have newer data. A restore is then refused, and a mere read gets a note.
        unknown = _unknown_ends(targets)
        if unknown and request.needs_all_targets:
            _refuse_unknown_end(output, candidates, unknown)
        else:
            _report_unknown_ends(output, unknown)
    problems = dict(targets.problems)
    for candidate in (candidate for candidate in candidates if not candidate.is_outdated):
        try:
            if _is_end(request) and not request.timeline:
                _refuse_emptied(candidate, candidates)
            result = use(candidate.target, candidate.request)
        except Problem as problem:
            problems[candidate.target.url] = problem
        else:
            report_target(settings, output, candidate.target, problems)
            return result
    with _explaining_fallback(output, request):
        raise _best_refusal(output, candidates, problems)


@contextmanager
def _explaining_fallback(output: Reporter, request: Request) -> Iterator[None]:
    """Before a refusal that offers an older backup, say why each newer one that fits the request was skipped."""
    try:
        yield
    except Refusal as refusal:
        if (point := refusal.alternative) is not None:
            skipped = []
            for backup in point.stored.backups:
                manifest = backup.manifest
                is_newer = manifest.time_ms > point.chain.base.time_ms and backup.name != refusal.facts.get("name")
                fits = manifest.revision <= (request.revision or NO_LIMIT)
                if is_newer and fits and manifest.time_ms <= (request.time_ms or NO_LIMIT) and not backup.is_usable:
                    is_intact = backup.is_complete and not backup.damaged_files
                    output.add_note("restore.skips-failed" if is_intact else "restore.skips-damaged", name=backup.name)
                    skipped.append(backup.name)
            refusal.facts["skipped_backups"] = skipped
        raise


def _is_end(request: Request) -> bool:
    """Whether a request is for the end of a timeline: `latest`, possibly with --timeline."""
    return not (request.backup or request.revision) and request.time_ms is None


def _candidates(targets: Sequence[TargetHistory], request: Request) -> list[_Candidate]:
    """Apply the table above. Returns the targets in the order in which they are tried."""
    if request.backup:
        return _by_name(targets, request)
    if request.timeline:
        return _by_timeline(targets, request)
    newest = newest_target(targets)
    candidates = []
    for target in targets:
        is_outdated = target.is_behind(newest) and (_is_end(request) or _has_other_history(target, newest, request))
        candidates.append(_Candidate(target, request, is_outdated))
    if (time_ms := request.time_ms) is not None:
        # Try a target last if it is behind and ends before the time, because it would first wait for its archiver.
        candidates.sort(
            key=lambda candidate: candidate.target.is_behind(newest) and _ends_before(candidate.target, time_ms)
        )
    return candidates


def _has_other_history(target: TargetHistory, newest: TargetHistory, request: Request) -> bool:
    """Whether a target that is behind `newest` may have other data under the requested revision or time."""
    if not target.history.timelines:  # it has nothing of this cluster
        return True
    if is_of_other_cluster(target.settings, target.history):
        return not is_of_other_cluster(newest.settings, newest.history)
    stored = latest_timeline(target.history)
    # An abandoned timeline is still right for a time within it. Its revision numbers may have been used again.
    is_ambiguous = request.time_ms is None or _ends_before(target, request.time_ms)
    return is_ambiguous and is_abandoned(stored, newest.history)


def _ends_before(target: TargetHistory, time_ms: int) -> bool:
    """Whether all that a target has stored is older than this time."""
    return all(stored.last_time_ms < time_ms for stored in target.history.timelines)


def _by_name(targets: Sequence[TargetHistory], request: Request) -> list[_Candidate]:
    """The targets that have the named backup. A name is a time, so two can have it, each with its own snapshot."""
    candidates, first = [], targets[0].named
    for target in targets:
        assert first is not None and target.named is not None
        manifest, wanted = target.named.manifest, first.manifest
        if (manifest.name, manifest.cluster, manifest.cluster_id) == (wanted.name, wanted.cluster, wanted.cluster_id):
            # Its backup of that name has another revision. That matters only if the name alone selects the point.
            is_other_point = manifest.revision != wanted.revision and not request.revision and request.time_ms is None
            candidates.append(_Candidate(target, replace(request, backup=manifest.name), is_other_point))
    return candidates


def _by_timeline(targets: Sequence[TargetHistory], request: Request) -> list[_Candidate]:
    """Return the first target that has the requested timeline, and the others that have the same history.

    Each target has a label of its own for that history, which its candidate's request gets.
    """
    selected: dict[TargetHistory, StoredTimeline] = {}
    for owner in targets:
        with suppress(TimelineMissing):
            selected[owner] = owner.history.find(request.timeline)
            break
    else:
        return [_Candidate(newest_target(targets), request)]  # The resolver lists the timelines that exist.
    for other in targets:
        if other is not owner and (same := counterpart(selected[owner], owner.history, other.history)):
            selected[other] = same
    reached = max(stored.reached for stored in selected.values())
    return [
        _Candidate(target, replace(request, timeline=stored.label), _is_end(request) and stored.reached < reached)
        for target, stored in selected.items()
    ]


def _refuse_emptied(candidate: _Candidate, candidates: Sequence[_Candidate]) -> None:
    """Raise another target's refusal if only that one shows that the cluster had more data before it was emptied.

    Otherwise `latest` from `candidate` would silently restore the emptied cluster.
    """
    for other in candidates:
        outcome = _outcome(other.target, other.request)
        if other is candidate or not isinstance(outcome, EmptiedClusterError) or outcome.alternative is None:
            continue
        # `other` refuses because the cluster was emptied. That also applies to `candidate` if it has the same cluster,
        # has not regained the earlier revision or is no newer, and has not abandoned that timeline.
        own, emptied = latest_timeline(candidate.target.history), latest_timeline(other.target.history)
        is_same = own.timeline.cluster_id == emptied.timeline.cluster_id
        is_shorter = own.reached < outcome.alternative.revision or not other.is_outdated
        if is_same and is_shorter and not is_abandoned(emptied, candidate.target.history):
            if not isinstance(_outcome(candidate.target, candidate.request), EmptiedClusterError):
                raise outcome


def _outcome(target: TargetHistory, request: Request) -> RestorePoint | Problem:
    """What the catalog alone says about a request without a time."""
    try:
        return resolve(target.history, request)
    except Problem as problem:
        return problem


# ---- what the user is told


def _best_refusal(output: Reporter, candidates: Sequence[_Candidate], problems: dict[str, Problem]) -> Problem:
    """Choose what to raise after all targets have failed: the problem whose alternative has the highest revision.

    `problems` are by URL, and the others among them become notes. A target that was not tried because it is behind may
    supply a better alternative.
    """
    tried = [problems[candidate.target.url] for candidate in candidates if not candidate.is_outdated]
    best = max(tried, key=_offered_revision)
    for url, problem in problems.items():
        if isinstance(problem, BackupMissing) and candidates[0].request.backup:
            _mention_other_points(output, url)
        elif problem is not best:
            output.note_once("restore.target-refused", url=url, reason=output.text.reason(problem.id, problem.facts))
    for candidate in candidates:
        if candidate.is_outdated and candidate.target.history.timelines:
            _mention_other_points(output, candidate.target.url)
            if isinstance(best, Refusal) and (point := _nearer_point(candidate, candidates, best)):
                best = _offering(best, point)
    if isinstance(best, Refusal) and best.alternative is not None:
        # The offered command must name the second target if its point is stored there.
        timeline = best.alternative.stored.timeline
        for candidate in candidates:
            timelines = candidate.target.history.timelines
            if candidate.target.settings.is_copy and any(stored.timeline == timeline for stored in timelines):
                best.target = candidate.target.url
    return best


def _mention_other_points(output: Reporter, url: str) -> None:
    """Print the command that lists the restore points of a target that does not serve the request."""
    command = output.advice(balsadm("backup list", "--target", url))
    output.note_once("restore.target-older", url=url, command=command)


def _offered_revision(problem: Problem) -> int:
    """Rank a problem by the revision of its alternative: 0 for a refusal without one, and -1 for any other problem."""
    if not isinstance(problem, Refusal):
        return -1
    return problem.alternative.revision if problem.alternative else 0


def _nearer_point(outdated: _Candidate, candidates: Sequence[_Candidate], refusal: Refusal) -> RestorePoint | None:
    """The end of a target that is behind, if that loses less than what a refusal offers."""
    target, request = outdated.target, outdated.request
    if not _is_end(request) or is_of_other_cluster(target.settings, target.history):
        return None
    stored = target.history.find(request.timeline) if request.timeline else latest_timeline(target.history)
    point = furthest(stored)
    # For an emptied cluster, offer this target's last point before that, if it shows one. Otherwise, never replace an
    # alternative by the end of an abandoned timeline.
    if isinstance(refusal, EmptiedClusterError):
        outcome = _outcome(target, request)
        point = outcome.alternative if isinstance(outcome, EmptiedClusterError) else point
    elif refusal.alternative and any(is_abandoned(stored, other.target.history) for other in candidates):
        return None
    return point if point is not None and point.revision > _offered_revision(refusal) else None


def _offering(refusal: Refusal, point: RestorePoint) -> Refusal:
    """Change the alternative of a refusal, and with it the loss that the refusal states."""
    refusal.alternative = point
    if isinstance(refusal, LossRefusal) and isinstance(last := refusal.facts.get("last"), int):
        refusal.facts.update(first=point.revision + 1, count=last - point.revision)
    return refusal


def _unknown_ends(targets: Targets) -> dict[str, Problem]:
    """By URL: why it is unknown how far a target reaches."""
    problems = dict(targets.problems)
    if len(targets.readable) <= 1:
        return problems
    for target in targets.readable:
        if isinstance(outcome := _outcome(target, Request()), Problem) and outcome.id in _END_UNKNOWN:
            problems[target.url] = outcome
    return problems


def _refuse_unknown_end(output: Reporter, candidates: Sequence[_Candidate], unknown: dict[str, Problem]) -> None:
    """Raise a Refusal that offers the end of a readable target; return if there is none.

    The unread target may have newer data, and only the operator can declare it lost.
    """
    url, problem = next(iter(unknown.items()))
    for candidate in (candidate for candidate in candidates if not candidate.is_outdated):
        if isinstance(point := _outcome(candidate.target, candidate.request), RestorePoint):
            refusal = Refusal("target-unread", point, url=url, reason=output.text.reason(problem.id, problem.facts))
            if candidate.target.settings.is_copy:
                refusal.target = candidate.target.url
            raise refusal


def _report_unknown_ends(output: Reporter, problems: dict[str, Problem]) -> None:
    for url, problem in problems.items():
        reason = output.text.reason(problem.id, problem.facts)
        output.note_once("finding.target-not-considered", url=url, reason=reason)
        facts = {"url": url, "cause": problem.id, "reason": reason}
        output.record(Finding(id="target-not-considered", remedy="", facts=facts))  # standard output may be a value


def report_target(
    settings: BackupSettings, output: Reporter, used: TargetHistory, problems: dict[str, Problem]
) -> None:
    """Say which of two targets is used, and why if that is not the first."""
    first = redact(settings.text("target"))
    if settings.for_copy() is None:
        return
    if used.url == first:
        output.note_once("restore.target-first", url=first)
    elif (problem := problems.get(first)) is None:
        output.note_once("restore.target-newer", url=used.url, first=first)
    else:
        output.note_once(
            "restore.target-instead", url=used.url, first=first, reason=output.text.reason(problem.id, problem.facts)
        )
