"""`SearchContext`: the inputs of the search for copies, and its handling of failed reads.

One unreadable file must not end a survey. It is either skipped, and named in the report, or it becomes an `Unknown`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import TypeVar

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.base.unknown import Unknown
from balsad.balsadm.history.comparing.comparison import KeySet
from balsad.balsadm.history.opening.v2_keys import V2State
from balsad.balsadm.hosts.data_origin import DataOrigin, read_origin
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.transport.machine import HostSkipped
from balsad.balsadm.survey.copies import reading
from balsad.balsadm.survey.copies.reading import ReadCopy
from balsad.balsadm.survey.inputs import SurveyInputs, has_backups
from balsad.balsadm.survey.member_search.unlisted_servers import has_readable_files
from balsad.balsadm.survey.readings.cluster import Facts, Unread
from balsad.balsadm.survey.table.case import Case
from balsad.balsadm.survey.table.member_condition import Answers
from balsad.errors import PermissionDeniedError, RequestError, UserEmptyError

T = TypeVar("T")


class SearchContext:
    """Shared by the threads that read the hosts. They only add to `unread` and to the cache of origins."""

    def __init__(self, sources: SurveyInputs, facts: Facts) -> None:
        self.sources, self.session, self.facts = sources, sources.session, facts
        self.case = Case(facts, Answers())
        self.has_backups = has_backups(sources)
        self.installations = facts.installations
        self.hosts = {name: found.host for name, found in self.installations.items() if has_readable_files(found)}
        """The members whose files can be read, by name."""
        self.unread: list[Unread] = []
        self._origins: dict[tuple[str, str], DataOrigin | None] = {}

    @contextmanager
    def skipping(self, name: str) -> Iterator[None]:
        """End the block at a failed read, and record that `name` was skipped for that reason."""
        try:
            yield
        except (Problem, OSError, RequestError) as error:
            self.report_failure(name, error)

    def report_failure(self, name: str, error: Problem | OSError | RequestError) -> None:
        """Record for the report that a copy or a place could not be read."""
        if isinstance(error, HostSkipped):
            return  # the operator has ruled out ssh
        problem = self.session.problem_of(error)
        self.report_omission(name, self.sources.output.text.reason(problem.id, problem.facts))

    def report_omission(self, name: str, reason: str) -> None:
        """Record for the report that a copy or a place was left out."""
        self.unread.append(Unread(source="copies", about=name, reason=reason.rstrip("."), is_fault=False))

    def or_unknown(self, read: Callable[[], T]) -> T | Unknown:
        """Return the result of `read`, or the reason why it has failed."""
        try:
            return read()
        except (Problem, OSError, RequestError) as error:
            problem = self.session.problem_of(error)
            reason = self.sources.output.text.reason(problem.id, problem.facts).rstrip(".")
            return Unknown(reason, needs_login=isinstance(error, PermissionDeniedError | UserEmptyError))

    def v2_or_unknown(self, name: str, read: Callable[[], V2State]) -> KeySet | Unknown:
        """Like `or_unknown`, for the v2 keys of a copy. Those of damaged files count as far as they are readable."""
        state = self.or_unknown(read)
        if isinstance(state, Unknown):
            return state
        if not state.saved and not state.is_complete:
            return Unknown(self.sources.output.text("copy.v2-unknown", name=name))
        return state.key_set()

    def with_log(self, read: ReadCopy) -> ReadCopy:
        """Return an old directory with its log. Any other copy, or one whose transfer fails, is returned as it is."""
        if read.has_unread_log:
            with self.skipping(read.copy.name):
                return reading.with_log(read)
        return read

    def origin_of(self, host: MemberHost) -> DataOrigin | None:
        """Read, once, since when a server has had its data. None if that is unknown; a failure is also in `unread`."""
        place = (host.ssh, host.data_dir)
        if place not in self._origins:
            self._origins[place] = None
            with self.skipping(host.place):
                self._origins[place] = read_origin(host)
        return self._origins[place]
