"""First page: the cluster's health, findings, fault tolerance and space.

A `Visit` is the context of one HTTP request: its client, language and data sources.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime
from typing import Final

from balsad.balsadm.base.next_command import balsadm
from balsad.balsadm.base.problem import NoResponse, Problem, Unreachable
from balsad.balsadm.cluster.call_problem import problem_of_call
from balsad.balsadm.cluster.members import MemberStatus, alarms, cluster_status, probe_cluster
from balsad.balsadm.cluster.probing import probed_key
from balsad.balsadm.cluster.verdict import ClusterState, Health
from balsad.balsadm.survey.member_search.missing_members import LOWERED_STATES
from balsad.balsadm.texts import Texts
from balsad.balsadm.ui.layout import card, clock, day_and_time, finding_items, findings, grouped, notice, sub, table
from balsad.balsadm.ui.markup import Child, Markup, join, sentence, tag
from balsad.balsadm.ui.visit import LOADING_REFRESH_S, CheckResults, Page, Visit
from balsad.base.go.sizes import humanize_bytes
from balsad.errors import PermissionDeniedError, RequestError

CALL_S: Final = 3.0
REFRESH_S: Final = 3
FINDINGS_SHOWN: Final = 3
_QUOTA_PERCENT_WARN: Final = 75
_QUOTA_PERCENT_BAD: Final = 90
_LACKS_MEMBERS: Final = ("members-missing", "rebuild-unfinished")
"""Findings with which a cluster is not called healthy, even if all members that it lists respond."""
KINDS: Final[Mapping[str, str]] = {
    ClusterState.HEALTHY: "good",
    ClusterState.SINGLE: "good",
    ClusterState.DEGRADED: "warn",
    ClusterState.AT_RISK: "warn",
    ClusterState.PARTLY_VISIBLE: "warn",
}
"""The CSS class of the dot beside the title. All other states are "bad"."""


async def page(visit: Visit) -> Page:
    texts = visit.texts
    if readable := await visit.visitor.readable.ranges():
        probed_key.set(readable[0].start)
    try:
        members = sorted(await probe_cluster(visit.client, CALL_S), key=lambda member: member.name)
    except RequestError as error:
        return await _outage_page(visit, error)
    visit.visitor.seen, visit.visitor.seen_at = tuple(members), clock(datetime.now(UTC))
    if visit.source is not None:
        await visit.source.refine_health(members)
    status = cluster_status(members)
    # `checked` has the doctor's findings. It is None in a member's own pages, and until the first checks have ended.
    checked = None if visit.source is None else await visit.source.findings(f"{status.state} {status.alive}")
    current = None if checked is None or checked.is_old else checked
    if current is not None and any(finding["id"] in _LACKS_MEMBERS for finding in current.findings):
        status = replace(status, state=LOWERED_STATES.get(ClusterState(status.state), status.state))
    facts = {"alive": status.alive, "count": status.count, "may_fail": status.may_fail, "leader": status.leader}
    body = join(
        _title(KINDS.get(status.state, "bad"), texts(f"ui.state.{status.state}", **facts)),
        sub(texts(f"ui.state-more.{status.state}", **facts)),
        _findings(visit, checked),
        tag("div", await _cards(visit, members, checked, has_leader=bool(status.leader)), class_="cards"),
        _members(visit, members, current),
    )
    is_complete = visit.source is None or (checked is not None and not checked.is_pending)
    return Page(texts("ui.tab.overview"), body, refresh_s=REFRESH_S if is_complete else LOADING_REFRESH_S)


async def _outage_page(visit: Visit, error: RequestError) -> Page:
    """The page when no member responds: the last known members, the backups, and the next steps."""
    texts, visitor = visit.texts, visit.visitor
    problem = problem_of_call(error, visitor.client.endpoints, visitor.etcd_user)
    if not isinstance(problem, Unreachable | NoResponse):
        raise error
    checked = None if visit.source is None else await visit.source.findings("silent")
    since = texts("ui.silent.since", time=visitor.seen_at) if visitor.seen_at else texts("ui.silent.never")
    reason = (
        None if checked and checked.findings and not checked.is_old else texts(f"problem.{problem.id}", **problem.facts)
    )
    body = join(
        _title("bad", texts("ui.silent")),
        sub(sentence(since)),
        notice(reason, "bad") if reason else None,
        _findings(visit, checked),
        tag("div", await _backup_card(visit, checked), class_="cards") if visit.source is not None else None,
        _last_known_members(visit),
    )
    is_complete = checked is not None and not checked.is_pending
    return Page(texts("ui.tab.overview"), body, refresh_s=REFRESH_S if is_complete else LOADING_REFRESH_S)


def _last_known_members(visit: Visit) -> Markup:
    """The table of members when none responds: those that were seen last, or else the client's endpoints."""
    texts = visit.texts
    no_answer = tag("span", texts("role.no-answer"), class_="bad")
    rows: list[Sequence[Child]] = [
        [tag("strong", member.name), no_answer, member.endpoint] for member in visit.visitor.seen
    ]
    if not rows:
        rows = [["", no_answer, endpoint] for endpoint in visit.client.endpoints]
    return _titled(texts, ("member", "role", "endpoint"), rows)


def _titled(texts: Texts, columns: Sequence[str], rows: Sequence[Sequence[Child]]) -> Markup:
    """Render the table of members below its heading."""
    return join(tag("h2", texts("ui.members")), table(texts, columns, rows, texts("ui.members")))


def _title(kind: str, text: str) -> Markup:
    """Render the page's heading after a dot, whose CSS class is `kind`."""
    return tag("h1", tag("span", class_=f"dot {kind}", aria_hidden="true"), text)


def _findings(visit: Visit, checked: CheckResults | None) -> Child:
    """Render the worst findings, with links to the others and to the sources that could not be read."""
    texts = visit.texts
    if visit.source is None:
        return None
    if checked is None:
        return sub(texts("ui.findings.loading"))
    more = len(finding_items(texts, checked)) - FINDINGS_SHOWN
    unread = ", ".join(dict.fromkeys(texts(f"source.{source}") for source, _, _ in checked.unread))
    return join(
        findings(texts, checked, FINDINGS_SHOWN),
        tag("p", tag("a", texts("ui.more-findings", count=more), href="/findings")) if more > 0 else None,
        sub(tag("a", texts("ui.unread", sources=unread), href="/findings")) if unread else None,
    )


# ---- cards


async def _cards(
    visit: Visit, members: list[MemberStatus], checked: CheckResults | None, *, has_leader: bool
) -> list[Markup]:
    texts = visit.texts
    cards = [] if visit.source is None else [await _backup_card(visit, checked)]
    responding = [member for member in members if member.status is not None and member.is_alive]
    if responding:
        cards.append(_space_card(visit, responding))
        note = await _alarm_note(visit) if has_leader else None  # only a leader knows of alarms
        revision = max(member.revision for member in responding)
        cards.append(card(texts("ui.card.revision"), grouped(revision), note))
    return cards


async def _alarm_note(visit: Visit) -> Child:
    raised = sorted(set((await alarms(visit.client)).values()))
    if not raised:
        return visit.texts("ui.no-alarm")
    return tag("span", visit.texts("ui.alarms", alarms=", ".join(raised)), class_="bad")


def _space_card(visit: Visit, responding: Sequence[MemberStatus]) -> Markup:
    """The space of the fullest member.

    Members report their quota since etcd 3.6; before that, it is read from their metrics.
    """
    texts = visit.texts

    def space(member: MemberStatus) -> tuple[int, int]:
        assert member.status is not None
        ring = visit.samples.get(member.name)
        return member.status.dbSize, member.status.dbSizeQuota or (ring[-1].quota if ring else 0)

    def fullness(usage: tuple[int, int]) -> tuple[float, int]:
        size, quota = usage
        return size / (quota or 1 << 62), size  # an unknown quota counts as huge

    size, quota = max(map(space, responding), key=fullness)
    if not quota:
        return card(texts("ui.card.file"), humanize_bytes(size))
    share = 100 * size / quota
    level = "good"
    if share > _QUOTA_PERCENT_BAD:
        level = "bad"
    elif share > _QUOTA_PERCENT_WARN:
        level = "warn"
    percent = f"{share:.0f}" if share >= 1 else "< 1"
    note = texts("ui.space-of", quota=humanize_bytes(quota), share=percent)
    return card(texts("ui.card.space"), humanize_bytes(size), note, _bar(share, level))


def _bar(share: float, kind: str) -> Markup:
    """A bar that is filled to `share` percent."""
    filled = tag("rect", width=f"{min(100.0, max(0.0, share)):.1f}%", height="100%", rx="3", class_=kind)
    return tag("svg", tag("rect", width="100%", height="100%", rx="3"), filled, class_="bar", aria_hidden="true")


async def _backup_card(visit: Visit, checked: CheckResults | None) -> Markup:
    """Render the age of the newest verified backup. It shows "…" while that is being read, and "?" if it is unknown."""
    texts = visit.texts
    title = texts("ui.card.backup")
    assert visit.source is not None
    try:
        listing = await visit.source.backups()
    except Problem as problem:
        return card(title, "?", texts(f"problem.{problem.id}", **problem.facts))
    if listing is None:
        return card(title, "…")
    verified = next((backup for backup in listing.backups if backup.state == "proven"), None)
    # The absence of backups is reported only after the checks have ended, and only if they could read the backups.
    if verified is None and (checked is None or any(source == "backups" for source, _, _ in checked.unread)):
        return card(title, "?" if checked else "…", tag("code", "balsadm cluster add NAME") if checked else None)
    if verified is None:
        return card(
            title, tag("span", texts("ui.none"), class_="warn"), tag("code", texts.command(balsadm("backup run")))
        )
    since = texts.ago(datetime.now(UTC) - verified.manifest.taken)
    return card(title, since, tag("a", day_and_time(verified.manifest.taken), href="/backups"))


# ---- members


def _members(visit: Visit, members: Sequence[MemberStatus], checked: CheckResults | None) -> Markup:
    found = () if checked is None else (*checked.findings, *checked.symptoms)
    crashing = {finding["about"] for finding in found if finding["facts"].get("state") == "crash-loop"}
    columns = ("member", "health", "role", "version", "db-size", "in-use", "endpoint")
    return _titled(
        visit.texts, columns, [_row(visit, member, is_crashing=member.name in crashing) for member in members]
    )


def _health_kind(member: MemberStatus) -> str:
    if member.is_healthy:
        return "good"
    return "warn" if member.health in (Health.LAGGING, Health.UNREACHABLE, Health.UNSTARTED) else "bad"


def _row(visit: Visit, member: MemberStatus, *, is_crashing: bool) -> list[Child]:
    texts, status = visit.texts, member.status
    health = tag(
        "span",
        texts("health.crash-loop" if is_crashing and status is None else f"health.{member.health.value}"),
        class_=f"badge {_health_kind(member)}",
        title=member.error or None,
    )
    if status is None:
        return [tag("strong", member.name), health, "", "", "", "", member.endpoint]
    role = texts(f"role.{member.role}")
    return [
        tag("strong", member.name),
        health,
        tag("strong", role) if member.role == "leader" else role,
        status.version,
        humanize_bytes(status.dbSize),
        humanize_bytes(status.dbSizeInUse),
        member.endpoint,
    ]


async def alive(visit: Visit) -> Page:
    """Polled by open pages, which warn when no member responds. Raises RequestError."""
    with suppress(PermissionDeniedError):
        await visit.client.cluster.members(linearizable=False, timeout=CALL_S)
    return Page("", Markup(""), status=204, data=b"")
