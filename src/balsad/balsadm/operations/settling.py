"""Records that the operator has declined or merged copies, so that no survey reports them again.

A *copy* is data that the survey has found outside the cluster, such as an old data dir, a snapshot or a backup. It is
*settled* once its mark is recorded on this machine and on the members' hosts. A *mark* is a fingerprint of the
copy's content. A *setback* means that the cluster is behind a revision at which balsadm has seen it. Keeping the
cluster's data also accepts that.

All functions raise Problem, OSError.
"""

from __future__ import annotations

import time
from collections.abc import Sequence
from contextlib import ExitStack
from dataclasses import replace

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.history.comparing.comparison import KeySet, compare
from balsad.balsadm.history.opening.data_dir import data_dir_of
from balsad.balsadm.hosts.data_origin import SettledRecord, write_record
from balsad.balsadm.hosts.retirement import read_records
from balsad.balsadm.hosts.transport.machine import DISK_WORK_S, visiting
from balsad.balsadm.survey.cluster_survey import survey_members
from balsad.balsadm.survey.copies.backups import stored_timelines
from balsad.balsadm.survey.copies.choices import LocalChoice, read_choice, write_choice
from balsad.balsadm.survey.copies.current import Current
from balsad.balsadm.survey.copies.packed import open_packed
from balsad.balsadm.survey.copies.reading import ReadCopy, read_keys
from balsad.balsadm.survey.copies.screen import Screening, has_last_write
from balsad.balsadm.survey.copies.search import CopySearch
from balsad.balsadm.survey.inputs import Depth, SurveyInputs
from balsad.balsadm.survey.judgement import is_earlier_state
from balsad.balsadm.survey.member_files.histories import Match
from balsad.balsadm.survey.member_files.sampled_writes import look_up_in_file
from balsad.balsadm.survey.readings.cluster import Facts
from balsad.balsadm.survey.readings.copies import CopyKind, DataCopy, Relation


def settle_declined(sources: SurveyInputs, facts: Facts) -> None:
    """Keep the cluster's data instead of each copy that the survey has reported."""
    # Decline each copy that has, or may have, writes that the cluster lacks (`needs_decision`), or keys that may as
    # well have been deleted (`is_possible_loss`). Include those that were declined before or are too old to matter.
    declined = [copy for copy in facts.copies if copy.needs_decision or copy.is_possible_loss or copy.is_settled]
    if not declined and facts.setback is not None:
        sources.session.accept_setback()
        return
    search = CopySearch(sources, facts)
    search.read_failed_members()
    _record(search, declined)


def files_given_up(facts: Facts, source: str) -> list[DataCopy]:
    """List the snapshots and old directories that the operator gives up by choosing `source` for a rebuild.

    Only known ones count: their keys were compared, they are settled already, or they served as the current data in
    the comparisons. No plan states their keys.
    """
    files = [copy for copy in facts.copies if copy.kind in (CopyKind.SNAPSHOT, CopyKind.DIRECTORY)]
    known = [copy for copy in files if copy.comparison or copy.is_settled or copy.relation is Relation.CURRENT]
    return [copy for copy in known if not copy.is_named(source)]


def settle_after_rebuild(sources: SurveyInputs, copies: Sequence[DataCopy]) -> None:
    """Record in a new cluster the files whose keys the operator was shown before its plan."""
    survey = survey_members(sources, Depth.ALL_HOSTS)
    _record(CopySearch(sources, survey.facts), copies)


def settle_merged(sources: SurveyInputs, db_path: str, keys: KeySet) -> None:
    """Settle the copies that a merge of this db file has covered. `keys` are the file's keys.

    The copies are recognized by their content, because the operator may have given another name for the same data.
    """
    survey = survey_members(sources, Depth.ALL_HOSTS)
    search = CopySearch(sources, survey.facts)
    with visiting(DISK_WORK_S), ExitStack() as scratch:
        search.read_failed_members()
        search.read_other_copies()
        # Compressed snapshots are found without being read, so open them now.
        if search.packed and (current := Current.find(search)) is not None:
            open_packed(search, current.data, scratch)
        merged = [read.copy for read in search.found if _is_in_file(search, read, db_path, keys)]
        if search.has_backups:
            with search.skipping("latest"):
                backups = stored_timelines(sources.backups, search.facts)
                merged += [backup.copy for backup in backups if backup.copy.revision == keys.revision]
        if merged:
            _record(search, merged)


def _is_in_file(search: CopySearch, read: ReadCopy, db_path: str, keys: KeySet) -> bool:
    """Whether a db file with these keys was made of the copy, or has continued it."""
    if read.position.db_revision > keys.revision:  # the copy has later writes than the file
        return False
    # Look for a few of the copy's writes in the file. DIFFERENT means that it has others at those revisions.
    sampled = look_up_in_file(read.sample, db_path)
    if sampled.match is Match.DIFFERENT:
        return False
    whole = search.with_log(read)  # the WAL of an old directory may have writes that its db lacks
    if whole.may_have_v2_keys and data_dir_of(db_path) is None:
        return False  # only the merge of a data directory lists v2 keys, so the operator has not seen them
    if has_last_write(Screening(position=whole.position, sampled=sampled)):
        return True
    # The samples prove nothing, so compare all keys. The copy must have no key of its own without a lease.
    own_keys = search.or_unknown(lambda: read_keys(whole))
    return isinstance(own_keys, KeySet) and is_earlier_state(compare(keys, own_keys).theirs)


def _record(search: CopySearch, copies: Sequence[DataCopy]) -> None:
    """Add the copies' marks to this machine's choice, and to the record on each host of the cluster."""
    if (current := Current.find(search)) is None:
        raise Problem("no-answer", endpoints=", ".join(search.facts.endpoints))
    search.session.accept_setback()
    # `choices` has what is recorded so far, including the facts of an earlier rebuild, which must be preserved.
    choices, revision, output = current.data.choices, current.data.position.db_revision, search.sources.output
    marks = tuple(sorted(choices.marks.union(copy.mark for copy in copies if copy.mark)))
    # `until` is the time at which the newest declined copy was written. It must not move back.
    times = [copy.written_at for copy in copies if copy.written_at is not None]
    if (earlier := read_choice(current.copy.cluster_id, revision)) is not None and earlier.until is not None:
        times.append(earlier.until)
    write_choice(
        current.copy.cluster_id,
        LocalChoice(at=time.time(), revision=revision, until=max(times, default=None), marks=marks),
    )
    record = SettledRecord(
        revision=revision,
        rebuilt_at=choices.rebuilt_at,
        source_revision=choices.source_revision,
        marks=marks,
        earlier_marks=tuple(sorted(choices.earlier_marks)),
    )
    for host in current.hosts:
        try:
            # Keep the fields in which the host's present record says how far a rebuild has come.
            own = read_records(host).settled or record
            write_record(
                host, replace(record, rebuild=own.rebuild, is_control_plane_restarted=own.is_control_plane_restarted)
            )
        except Problem as problem:
            output.add_note("copy.unrecorded", host=host.place, reason=output.text.reason(problem.id, problem.facts))
