"""The test for a db file that is ahead of its log. It follows the visits, because it also needs the member's API."""

from __future__ import annotations

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.cluster.members import call_endpoint
from balsad.balsadm.cluster.verdict import Health
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.survey.host_visits.failed_visits import unknown_because
from balsad.balsadm.survey.inputs import SurveyInputs
from balsad.balsadm.survey.readings.cluster import (
    Server,
)


def with_skipped_entries(sources: SurveyInputs, member: Server) -> Server:
    """Mark a serving member whose db file is ahead of its log.

    etcd starts a new log beside an old db file if its WAL was deleted. It then serves reads, and applies nothing.
    """
    db_index, installation = member.host.db_index or 0, member.installation
    if member.health is not Health.HEALTHY or installation is None or db_index <= member.applied:
        return member
    session = sources.session
    try:  # ask again, because it may have applied entries since its probe
        status = session.call(
            call_endpoint(
                session.client, member.endpoint, lambda own: own.maintenance.status(timeout=session.timeout_s)
            )
        )
        if db_index <= max(status.raftIndex, status.raftAppliedIndex):
            return member
        stop_command = supervisor_of(installation.host).stop_command()
    except Problem as problem:
        return member.with_evidence(unread_files=unknown_because(sources.output.text, problem))
    return member.with_evidence(skips_entries=True, stop_command=stop_command)
