"""Rules for what keeps members from serving although their data may be intact.

`situations.py` calls each rule with the result of a survey (`Case`), and the rule yields its advice (`Situation`):

    scaled_down            a StatefulSet lacks pods                      `kubectl scale`
    skipping_members       a member was started without its WAL          stop it
    host_obstacles         a host shows a cause, such as a wrong URL     the command for that cause
    invalid_certificates   one has expired, or lacks an address          `certs renew`
    unusable_certificates  a serving member's lacks a usage               `certs renew`
    stopped_members        members with data are stopped or hung         start them, in a safe order
    running_members        a member runs, but does not serve             a command that shows why

In a `Situation`, `command` is the advice, `otherwise` the alternative, and `variant` selects the wording. A
`BrokenLink` is the first fault on the way to a member's URL, such as a name that does not resolve. `facts.has_no_data`
means that every host was searched, and that no member, copy or backup has a key.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace

from balsad.balsadm.base.next_command import Advice, NextCommand, balsadm, chain
from balsad.balsadm.base.shell import quote
from balsad.balsadm.cluster.verdict import Health
from balsad.balsadm.hosts.model.host import place_of
from balsad.balsadm.survey.readings.cluster import Server
from balsad.balsadm.survey.readings.host import DataState, Obstacle
from balsad.balsadm.survey.readings.links import BrokenLink, Cause
from balsad.balsadm.survey.table.actions import (
    RecoverMember,
    RecoverQuorum,
    RenewCertificates,
    SalvageData,
    StartMembers,
)
from balsad.balsadm.survey.table.case import (
    RUNNING,
    Case,
    names_of,
)
from balsad.balsadm.survey.table.member_condition import Condition
from balsad.balsadm.survey.table.situation import (
    RECOVER,
    Situation,
    SituationId,
    offered,
    recover_with,
    repaired_by,
)
from balsad.balsadm.survey.table.start_order import first_to_start


def scaled_down(case: Case) -> Iterator[Situation]:
    """Scale a StatefulSet up again if it has fewer pods than members."""
    for finding in case.facts.replica_findings:
        if finding.id == "scaled-down" and not case.answers.gone:
            names = str(finding.facts["members"]).split(", ")  # as `statefulset/replicas.py` has joined them
            yield Situation(SituationId.SCALED_DOWN, tuple(names), finding.remedy)


def skipping_members(case: Case) -> Iterator[Situation]:
    """Have the operator stop the members that apply no writes, because no operation can take its lock through them.

    Once stopped, they are members with a damaged log.
    """
    members = [member for member in case.facts.members if member.host.skips_entries]
    if members:
        command = on_each_host((member, member.host.stop_command) for member in members)
        yield Situation(SituationId.SKIPS_WRITES, names_of(members), command, otherwise=RECOVER)


def host_obstacles(case: Case, only: str | None = None) -> Iterator[Situation]:
    """Yield one situation for each kind of obstacle, with the commands for all its hosts. `only` selects one kind."""
    by_kind: dict[str, list[tuple[Server, Obstacle]]] = {}
    for member in case.having(Condition.BLOCKED):
        obstacle = member.host.obstacle
        assert obstacle is not None  # that is what BLOCKED means
        if only is None or obstacle.id == only:
            by_kind.setdefault(obstacle.id, []).append((member, obstacle))
    for group in by_kind.values():
        members = [member for member, _ in group]
        _, first_obstacle = group[0]
        link = first_obstacle.link
        command = on_each_host((member, obstacle.command) for member, obstacle in group)
        situation = Situation(SituationId.BLOCKED, names_of(members), command, otherwise=RECOVER)
        yield situation if link is None else _for_link(case, situation, link, members)
    if only is None and (not case.facts.members or case.facts.has_no_data):  # the server may not be listed
        for obstacle in case.facts.broken_links:
            assert obstacle.link is not None
            situation = Situation(SituationId.BLOCKED, (obstacle.link.member,), obstacle.command, otherwise=RECOVER)
            yield _for_link(case, situation, obstacle.link, ())


def _for_link(case: Case, situation: Situation, link: BrokenLink, members: Sequence[Server]) -> Situation:
    """Adapt the advice for a broken URL to its cause and to the state of the cluster. `variant` selects the text."""
    if link.is_renewable:  # a new certificate corrects the fault
        renewal = RenewCertificates(case.facts.has_expired_ca)
        # A renewal waits for the members. Without data, they may need more than that, or be about to found a cluster.
        if case.facts.has_no_data and not (case.answers.is_new and case.facts.is_unformed):
            situation = replace(situation, command=renewal.line).with_facts(variant="renew")
            if case.facts.is_unformed and members and all(member.host.is_running for member in case.facts.members):
                situation = replace(
                    situation, command=recover_with("--new-cluster"), otherwise=recover_with("--from", "FILE")
                )
                return situation.with_facts(variant="renew-new")
            return situation
        return repaired_by(renewal, SituationId.CERTIFICATES, *situation.members, variant="link")
    # A link with a `test` has a command that shows the fault, which the operator must then correct.
    if link.test:
        return replace(situation, command=link.test).with_facts(variant="test")
    # The member advertises another peer URL than the list has for it, and the cluster can still change its list.
    if link.cause is Cause.OTHER_PEER_URL and case.facts.has_quorum:
        return replace(situation, otherwise="").with_facts(variant="add-again")
    # No data was found, so this may be a new cluster. If it is not, the operator must supply a file.
    if case.facts.has_no_data or not case.facts.members:
        return replace(situation, otherwise=recover_with("--from", "FILE")).with_facts(variant="new")
    if not case.facts.has_quorum:
        # The quorum depends on members that have never started. The alternative is a rebuild without them.
        if all(member.health is Health.UNSTARTED for member in members):
            return replace(situation, otherwise=RecoverQuorum().line).with_facts(variant="awaited")
        if any(member.host.data is DataState.MISSING or member.host.has_only_bootstrap_data for member in members):
            situation = replace(situation, command=RECOVER)  # a start could found an empty cluster
    return replace(situation, otherwise="" if situation.command == RECOVER else RECOVER).with_facts(variant="link")


def on_each_host(commands: Iterable[tuple[Server, Advice]]) -> Advice:
    """Join commands into one line that begins with the command for this machine."""
    ordered = sorted(commands, key=lambda pair: pair[0].host.host != place_of(""))
    return chain(*dict.fromkeys(command for _, command in ordered), separator="; ")


# ---- certificates


def invalid_certificates(case: Case) -> Iterator[Situation]:
    """Renew the certificates if they keep a member from serving."""
    facts = case.facts
    unconnected = case.having(Condition.WAITING, Condition.REJECTING)
    unconnected = [member for member in unconnected if member.health is not Health.ACCESS_DENIED]
    # Running members count if TLS may be why they lack a leader or reject connections. A refused login is not TLS.
    affected = unconnected if _has_invalid_certificate(case, unconnected) else []

    # Neither a start nor a repair of its data would bring back a member whose own certificate has expired.
    expired = {certificate.about for certificate in facts.expired_certificates}
    for member in case.having(Condition.STOPPED, Condition.WITHOUT_DATA):
        if member.name in expired:
            affected.append(member)
    if not affected:
        return
    renewal = RenewCertificates(facts.has_expired_ca)
    # An early certificate is not valid yet.
    is_early = bool(facts.early_certificates) or any(member.host.has_early_certificate for member in affected)
    if is_early and not expired:  # a clock may be wrong, and would also give new certificates wrong dates
        yield offered(renewal, SituationId.CERTIFICATES, *names_of(affected)).with_facts(variant="early")
    else:
        yield repaired_by(renewal, SituationId.CERTIFICATES, *names_of(affected))


def unusable_certificates(case: Case) -> Iterator[Situation]:
    """Renew a certificate with which a serving member cannot dial its peers. It would fail as their leader."""
    links = [obstacle.link for obstacle in case.facts.broken_links if obstacle.link is not None]
    if names := [link.member for link in links if link.cause is Cause.CERTIFICATE_USAGE]:
        yield repaired_by(
            RenewCertificates(case.facts.has_expired_ca), SituationId.CERTIFICATES, *names, variant="link"
        )


def _has_invalid_certificate(case: Case, unconnected: Sequence[Server]) -> bool:
    """Whether a certificate is outside its dates or lacks its host's address, or a member's log reports a bad one."""
    facts = case.facts
    if facts.has_expired_ca or facts.expired_certificates or facts.early_certificates:
        return True
    if not all(certificate.is_for_host for certificate in facts.certificates):
        return True
    # A log may be out of date. Without a running majority, the members fail whatever their certificates are.
    return case.have_quorum(*RUNNING) and any(member.host.has_bad_certificate for member in unconnected)


# ---- stopped members


def stopped_members(case: Case) -> Iterator[Situation]:
    """Start the stopped members, if the cluster then has a quorum."""
    if case.can_serve and (situation := start_situation(case)) is not None:
        yield situation


def start_situation(case: Case) -> Situation | None:
    """Build the situation that starts members. Returns None if none can be started."""
    members = first_to_start(case)
    if not members:
        return None
    # A member that has exited with an error may have damaged data, unless the error is known to be about its settings.
    failed = [member for member in members if member.host.has_failed]
    maybe_damaged = [member for member in failed if not member.host.has_failed_on_settings]
    return Situation(
        SituationId.FAILED if failed else SituationId.STOPPED,
        names_of(members),
        command=RECOVER,
        otherwise=data_repair_command(case, maybe_damaged[0]) if maybe_damaged else "",
        action=StartMembers(names_of(members)),
    )


def after_failed_start(situation: Situation, *, has_quorum: bool) -> Situation:
    """Offer to replace the data of a member that has exited again without logging why."""
    if situation.id is SituationId.STOPPED and has_quorum:
        return replace(situation, otherwise=RecoverMember(situation.members[0]).line)
    return situation


def data_repair_command(case: Case, member: Server) -> NextCommand:
    """Return the fallback for a member whose data may be damaged, although nothing has shown that."""
    if case.facts.has_quorum:
        return RecoverMember(member.name).line
    return SalvageData().line if len(case.facts.voters) == 1 else RecoverQuorum().line


# ---- members that run


def running_members(case: Case) -> Iterator[Situation]:
    """Advise a diagnostic command for each member that runs but does not serve."""
    is_majority_running = case.facts.has_quorum or case.have_quorum(*RUNNING)
    if not is_majority_running:
        return  # they only wait for the missing majority
    # These members keep rejecting a peer that connects from an address which its certificate lacks.
    if rejecting := [member for member in case.having(*RUNNING) if member.host.rejected_source]:
        addresses = ", ".join(dict.fromkeys(member.host.rejected_source for member in rejecting))
        facts = {"variant": "source", "addresses": addresses}
        yield Situation(SituationId.REJECTED, names_of(rejecting), RECOVER, facts=facts)
    for condition in (Condition.REJECTING, Condition.NOT_LISTENING, Condition.WAITING, Condition.LAGGING):
        for member in case.having(condition):
            yield _running_but_failing(case, member, condition)


def _running_but_failing(case: Case, member: Server, condition: Condition) -> Situation:
    names = (member.name,)
    if condition is Condition.LAGGING:
        return Situation(SituationId.LAGGING, names, balsadm("top", "--once"))
    if condition is Condition.NOT_LISTENING:
        command = member.host.log_command or _test_first_url(member.client_urls or member.peer_urls)
        return Situation(SituationId.NOT_LISTENING, names, command)
    if member.health is Health.ACCESS_DENIED:
        command = case.facts.etcdctl("endpoint", "status", endpoints=member.client_urls[:1])
        return Situation(SituationId.ACCESS_DENIED, names, command)
    if condition is Condition.REJECTING or member.host.logs_rejection:
        return Situation(SituationId.REJECTED, names, balsadm("certs"))
    return Situation(SituationId.PARTITIONED, names, _test_first_url(member.peer_urls or member.client_urls))


def _test_first_url(urls: Sequence[str]) -> str:
    return url_test_command(urls[0] if urls else "URL")


def url_test_command(url: str) -> str:
    """Return a curl command that tests the route to a URL, but not its certificate."""
    flags = "-vk" if url.startswith("https") else "-v"
    return f"curl {flags} --max-time 5 {quote(url.rstrip('/') + '/version')}"
