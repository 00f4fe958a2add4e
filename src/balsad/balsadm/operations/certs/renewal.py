"""The steps that replace a cluster's certificates.

    sign -> replace one host's files and connect -> restart members that must load a new CA -> verify with handshakes

Keys stay the same, so old and new certificates are valid side by side and one file is replaced at a time. A running
member reads its certificate at every handshake. etcd reads CA files only at start; balsad reloads them.
"""

from __future__ import annotations

import time
from collections.abc import Collection, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from functools import partial
from typing import Final

from cryptography import x509

from balsad.balsadm.base import pem
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.base.timing import TIMING
from balsad.balsadm.cluster.cluster_client import WaitExpired
from balsad.balsadm.cluster.connection import make_client
from balsad.balsadm.cluster.probing import read_linearizably
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.files import write_file
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.transport.interface import HostUnreachable
from balsad.balsadm.hosts.transport.machine import Machine, on_all
from balsad.balsadm.operations.certs.defects import missing_names
from balsad.balsadm.operations.certs.handshake import connect
from balsad.balsadm.operations.certs.host_health import HealthCheck
from balsad.balsadm.operations.certs.inventory import (
    CertificateFile,
    Inventory,
    Role,
    read_certificates,
    take_inventory,
)
from balsad.balsadm.operations.certs.issuing import Issuer
from balsad.balsadm.operations.certs.keys import KeyFile
from balsad.balsadm.operations.certs.loaded_ca import outdated_cas
from balsad.balsadm.operations.engine.goal import FinalState, Goal
from balsad.balsadm.operations.engine.intent import TIMEOUT_S, Intent, MemberChange
from balsad.balsadm.operations.engine.observation import await_healthy
from balsad.balsadm.operations.engine.rolling import RollingOperation
from balsad.balsadm.operations.engine.steps import Outcome, Step
from balsad.balsadm.survey.member_search.member_hosts import inspect_members
from balsad.balsadm.texts import Note
from balsad.errors import RequestError

_ATTEMPTS: Final = 3
"""A busy member may not accept a connection in time."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Replacement:
    """One certificate and its successor, as PEM. `new` is empty until `issuer` has signed it."""

    old: str
    new: str = ""
    issuer: Issuer | None = None
    is_ca: bool = False
    days: int = 0
    add_names: tuple[str, ...] = ()
    """Addresses of members that `old` lacks."""
    add_usages: tuple[str, ...] = ()
    """The extended key usages that its roles need, and that `old` lacks."""
    has_chain: bool = False
    """Whether `new` includes the chain, and so replaces all certificates of a leaf's file."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Check:
    """A handshake that shows a certificate working in one of its roles."""

    role: str
    url: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Target:
    """A file to replace. `old` is the PEM of its certificates when the plan was made."""

    ssh: str
    path: str
    old: str
    key_path: str = ""
    checks: tuple[Check, ...] = ()

    def __str__(self) -> str:
        return f"{self.machine.place}:{self.path}"

    @property
    def machine(self) -> Machine:
        return Machine(self.ssh, "-")


@dataclass(frozen=True, slots=True, kw_only=True)
class RenewalPlan:
    replacements: tuple[Replacement, ...]
    targets: tuple[Target, ...]
    hosts: tuple[MemberHost, ...] = ()
    """The hosts to lock."""
    roll: tuple[MemberChange, ...] = ()
    """Members to restart one at a time."""
    restart_together: tuple[MemberHost, ...] = ()
    """Members that have crashed, or whose loaded CA has expired, so that they cannot connect to any other."""
    await_members: tuple[MemberHost, ...] = ()
    """Members that must be healthy in the end."""
    health_checks: tuple[HealthCheck, ...] = ()
    """Checks of `await_members` from their own hosts, in case this machine cannot connect to them."""
    lacks_quorum: bool = False
    """Whether too few members run, so that only their files and handshakes can be verified."""
    is_verified_on_hosts: bool = False
    """Whether this machine could not connect in the end, so that `health_checks` have verified the members."""
    timeout_s: float = TIMEOUT_S
    serving: tuple[str, ...] = ()
    """Client URLs that accepted a new connection from this machine, and must do so after each replacement."""
    client_files: tuple[str, ...] = ()
    """Known CA files of other clients, which the operator must update."""

    def content(self, target: Target) -> list[x509.Certificate]:
        """The new certificates of a file."""
        successors = {pem.parse(item.old)[0]: item for item in self.replacements if item.new}
        content: list[x509.Certificate] = []
        for certificate in pem.parse(target.old):
            item = successors.get(certificate)
            content += pem.parse(item.new) if item else [certificate]
            if item and item.has_chain:
                break
        return content


@dataclass(frozen=True, slots=True, kw_only=True)
class CertificatesGoal(Goal[RenewalPlan]):
    """No member, and no client of balsadm's, has a certificate that the command was to replace."""

    within_s: float | None = None
    """Only those that expire within this time; None for all."""
    includes_cas: bool = False
    supplied: tuple[str, ...] | None = None
    """The PEM of each certificate that `certs install` was given. It replaces those with the same key."""

    def require(self, survey: FinalState, plan: RenewalPlan | None) -> None:
        inventory = take_inventory(inspect_members(survey.session, survey.cluster), survey.session.connection)
        for name, problem in inventory.failures.items():
            raise Problem(
                "goal-certs-unknown", member=name, reason=survey.output.text.reason(problem.id, problem.facts)
            )
        new = {own for item in (plan.replacements if plan else ()) if item.new for own in pem.parse(item.new)}
        for file in inventory.leaves:
            if self._is_due(file.certificates[0], new):
                raise Problem("goal-cert-remains", file=str(file))
            is_renewed = self.supplied is None and file.certificates[0] in new
            if is_renewed and (names := missing_names(inventory, file, file.certificates[0])):
                raise Problem("goal-cert-lacks-name", file=str(file), names=", ".join(names))
        if self.includes_cas or self.supplied is not None:
            self._require_cas(inventory, new)
        on_all(inventory.leaves, partial(_require_presented, inventory))

    def _is_due(self, certificate: x509.Certificate, new: Collection[x509.Certificate]) -> bool:
        """Whether the command was to replace this certificate. `new` are the certificates that it has installed."""
        if self.supplied is not None:
            fitting = [own for text in self.supplied for own in pem.parse(text) if pem.have_same_key(own, certificate)]
            return bool(fitting) and certificate not in fitting
        remaining_s = (pem.expiry(certificate) - datetime.now(UTC)).total_seconds()
        return certificate not in new and (self.within_s is None or remaining_s < self.within_s)

    def _require_cas(self, inventory: Inventory, new: Collection[x509.Certificate]) -> None:
        """The CAs that have signed the cluster's certificates are extended in every file, and loaded."""
        used = [ca for file in inventory.leaves for ca in inventory.cas_above(file)]
        newer = [own for text in self.supplied or () for own in pem.parse(text)]
        for file in (file for file in inventory.files if not file.key_path):
            for ca in file.certificates:
                if self.supplied is None:
                    is_due = any(_is_version_of(ca, other) for other in used) and self._is_due(ca, new)
                else:
                    is_due = any(_is_version_of(ca, own) and pem.expiry(own) > pem.expiry(ca) for own in newer)
                if is_due:
                    raise Problem("goal-cert-remains", file=str(file))
        for name in outdated_cas(inventory):
            raise Problem("goal-not-restarted", member=name)


def _is_version_of(ca: x509.Certificate, other: x509.Certificate) -> bool:
    return ca.subject == other.subject and pem.have_same_key(ca, other)


def _require_presented(inventory: Inventory, file: CertificateFile) -> None:
    """Require that running members present the certificate in this file. Other checks report a silent member."""
    for use in file.uses:
        if use.role in (Role.SERVER, Role.PEER) and use.urls and inventory.is_running(use.member):
            presented = connect(KeyFile(file.ssh, file.key_path), file.certificates, use.urls[0]).presented
            if presented not in (None, file.certificates[0]):
                raise NotPresentedError("cert-not-presented", file=str(file), url=use.urls[0])


class NotPresentedError(Problem):
    """A member presents another certificate than the one in its file."""


class Renewal(RollingOperation[RenewalPlan]):
    """The operation that carries out a `RenewalPlan`. `steps` lists its steps, in the order of the diagram above."""

    KIND = "certificates"
    PLAN = RenewalPlan
    GOAL = CertificatesGoal

    def implied_goal(self) -> CertificatesGoal:
        return CertificatesGoal(supplied=tuple(item.new for item in self.plan.replacements if item.new))

    def intent(self) -> Intent:
        together = (MemberChange(host=host) for host in self.plan.restart_together)
        return Intent(
            hosts=self.plan.hosts,
            restarted=(*together, *self.plan.roll),
            is_verified_on_hosts=self.plan.is_verified_on_hosts or self.plan.lacks_quorum,
        )

    def steps(self) -> list[Step]:
        plan, steps = self.plan, self._signing_steps()
        for ssh in dict.fromkeys(target.ssh for target in plan.targets):
            targets = [target for target in plan.targets if target.ssh == ssh]
            places = {"host": targets[0].machine.place, "paths": ", ".join(target.path for target in targets)}
            steps.append(Step(f"certs-replace:{ssh}", partial(self._replace, targets), places))
        if plan.restart_together:
            names = ", ".join(host.name for host in plan.restart_together)
            steps.append(Step("certs-restart", self._restart_together, {"members": names}))
        if plan.roll:
            steps += [Step("certs-connect", self._require_api), self.backup_step(), *self.roll_steps(plan.roll)]
        return [*steps, Step("certs-verify", self._verify)]

    def _signing_steps(self) -> list[Step]:
        """The step that signs the new certificates; none if the operator has supplied them all."""
        replacements = self.plan.replacements
        keys = [str(item.issuer.key) for item in replacements if item.issuer]
        if not keys:
            return []
        added = ", ".join(dict.fromkeys(name for item in replacements for name in item.add_names))
        usages = ", ".join(dict.fromkeys(usage for item in replacements for usage in item.add_usages))
        facts = {"count": len(keys), "keys": ", ".join(dict.fromkeys(keys)), "names": added}
        text_id = "step.certs-sign-names" if added else ""
        if usages:
            facts["names"], text_id = ", ".join(filter(None, [usages, added])), "step.certs-sign-usages"
        return [Step("certs-sign", self._sign, facts, text_id=text_id)]

    def outcome(self) -> Outcome:
        plan = self.plan
        files = [
            {
                "host": target.machine.place,
                "path": target.path,
                "expires": pem.expiry(plan.content(target)[0]).isoformat(),
                "handshakes": len(target.checks),
            }
            for target in plan.targets
        ]
        counts = {"count": len(files), "handshakes": sum(len(target.checks) for target in plan.targets)}
        sentences = [Note("certs.done", counts), Note("roll.files-kept", {"stamp": self.journal.stamp})]
        for item in plan.replacements:
            if item.is_ca:
                old = pem.parse(item.old)[0]
                source = next(target for target in plan.targets if old in pem.parse(target.old))
                sentences.append(Note("certs.update-clients", {"file": source, "date": f"{pem.expiry(old):%Y-%m-%d}"}))
        sentences += [Note("certs.client-file", {"file": file}) for file in plan.client_files]
        if any(pem.expiry(pem.parse(item.old)[0]).timestamp() <= time.time() for item in plan.replacements):
            sentences.append(Note("certs.other-clients", {}))
        if plan.lacks_quorum:
            sentences.append(Note("certs.still-down", {}))
        restarted = [host.name for host in (*plan.restart_together, *(change.host for change in plan.roll))]
        result = {"files": files, "restarted": restarted, "client_files": list(plan.client_files)}
        return Outcome(result=result, sentences=tuple(sentences))

    def _sign(self) -> RenewalPlan:
        """Return the plan with `new` set in each replacement that has an issuer."""

        def signed(item: Replacement) -> Replacement:
            if item.issuer is None:
                return item
            if item.is_ca:
                old = pem.parse(item.old)[0]
                intermediate = None if pem.have_same_key(old, item.issuer.certificate) else old
                new = item.issuer.extend(intermediate, days=item.days, add_names=item.add_names)
            else:
                old = pem.parse(item.old)[0]
                new = item.issuer.issue(old, days=item.days, add_names=item.add_names, add_usages=item.add_usages)
            return replace(item, new=pem.encode([new]))

        return replace(self.plan, replacements=tuple(map(signed, self.plan.replacements)))

    def _replace(self, targets: Sequence[Target]) -> None:
        """Write the new files of one host, and test connections. If those fail, all hosts get their old files back.

        `retain` keeps whatever a file has besides certificates, such as its key, which never leaves the host.
        """
        for target in targets:
            new, current = pem.encode(self.plan.content(target)), self._current(target)
            if current == new:
                continue
            if current != target.old:
                raise self.fail(Problem("file-changed", host=target.machine.place, path=target.path))
            write_file(target.machine, target.path, new, self.journal.stamp, retain=f"{pem.SED_RANGE}d")
        try:
            self._require_connections(targets)
        except HostUnreachable:
            raise
        except Problem as problem:
            self._restore_files()
            raise self.fail(problem) from None

    def _require_connections(self, targets: Sequence[Target]) -> None:
        """New connections must work with one host's files before the next host gets its own. Raises Problem."""
        plan = self.plan
        urls = {check.url for target in targets for check in target.checks}.intersection(plan.serving)
        if not urls:
            return  # they did not work before either
        for failure in on_all(targets, self._check_target):
            # A member that still presents its old certificate locks out no client. The last step reports it.
            if failure is not None and not isinstance(failure, NotPresentedError):
                raise failure

        def connect_all() -> None:
            with self.cluster.reconnected() as fresh:
                for url in urls:
                    fresh.at(url, lambda client: read_linearizably(client, fresh.timeout_s))

        self.cluster.settled(connect_all)

    def _restore_files(self) -> None:
        """Write the old certificates back. No member has been restarted yet, so they take effect at once."""
        for target in self.plan.targets:
            is_touched = f"certs-replace:{target.ssh}" in self.journal.begun
            if is_touched and self._current(target) == pem.encode(self.plan.content(target)):
                write_file(target.machine, target.path, target.old, self.journal.stamp, retain=f"{pem.SED_RANGE}d")
        if all(self._current(target) != pem.encode(self.plan.content(target)) for target in self.plan.targets):
            self.runtime.output.add_note("certs.undone")

    def _current(self, target: Target) -> str:
        """Return the certificates that the file has now, as PEM; empty if it has no valid one."""
        try:
            return pem.encode(read_certificates(target.machine, target.path))
        except ValueError:
            return ""

    def _restart_together(self) -> None:
        hosts = self.plan.restart_together
        for host in hosts:
            self.runtime.claim.restarting(host.name, duration_s=2 * self.plan.timeout_s, outage=True)
        on_all(hosts, lambda host: supervisor_of(host).restart())

    def _require_api(self) -> None:
        """A rolling restart needs a connection from this machine."""
        if not self._await_members():
            raise self._unverified(Problem("certs-no-access", endpoints=", ".join(self.cluster.client.endpoints)))

    def _await_members(self) -> bool:
        """Wait until the members are healthy. Returns False if only their own hosts can show that."""
        session, cluster, plan = self.runtime.session, self.cluster, self.plan
        # Connect again, because balsadm's own certificate or CA file may have been replaced.
        cluster.run(cluster.client.close())
        cluster.client = make_client(session.connection, session.loop, session.console)
        try:
            can_check_on_hosts = plan.await_members and len(plan.health_checks) == len(plan.await_members)
            if can_check_on_hosts and self._is_locked_out():
                return False
            for host in plan.await_members:
                self._log_in()
                await_healthy(cluster, MemberChange(host=host, timeout_s=plan.timeout_s))
        except Problem as problem:
            raise self._unverified(problem) from None
        return True

    def _log_in(self) -> None:
        with suppress(RequestError):  # a login needs the quorum, which may not be back yet
            self.cluster.run(self.cluster.client.connect())

    def _is_locked_out(self) -> bool:
        """Whether the members are healthy on their own hosts, but do not respond to this machine. Raises Problem.

        It waits until the cluster responds here, or has been healthy for a while and still does not.
        """
        cluster, checks = self.cluster, self.plan.health_checks
        healthy_since: float | None = None
        unhealthy = checks[0].member

        def check() -> bool | None:
            nonlocal healthy_since, unhealthy
            self._log_in()
            if cluster.memberships(cluster.client.endpoints):
                return False
            # A timeout may only mean that the member is busy, whereas a rejected certificate stays rejected.
            wait_s = 0 if cluster.credentials_problem() else min(TIMING.settle_s, self.plan.timeout_s / 3)
            if healthy_since is not None and time.monotonic() - healthy_since >= wait_s:
                return True
            results = on_all(checks, HealthCheck.passes)
            if all(results):
                healthy_since = healthy_since or time.monotonic()
            else:
                healthy_since, unhealthy = None, checks[results.index(False)].member
            return None

        try:
            return cluster.until("members", check, self.plan.timeout_s)
        except WaitExpired as expired:
            if healthy_since is not None:
                return True
            raise Problem("roll-timeout", member=unhealthy, seconds=int(self.plan.timeout_s)) from expired

    def _unverified(self, problem: Problem) -> Problem:
        """End the operation with this problem, and say that the files are replaced but not verified."""
        self.runtime.output.add_note("certs.replaced-unverified", stamp=self.journal.stamp)
        return self.fail(problem)

    def _verify(self) -> RenewalPlan:
        """The last step: wait for the members, and check every file and its handshakes."""
        is_reachable = self._await_members()
        for failure in on_all(self.plan.targets, self._check_target):
            if failure is not None:
                raise self._unverified(failure)
        if not is_reachable:
            self.runtime.output.find("certs-verified-on-hosts", about=", ".join(self.cluster.client.endpoints))
        return replace(self.plan, is_verified_on_hosts=not is_reachable)

    def _check_target(self, target: Target) -> Problem | None:
        """Return the first failure of a file's content or of its handshakes; None if all is as planned."""
        chain = self.plan.content(target)
        if self._current(target) != pem.encode(chain):
            return Problem("file-changed", host=target.machine.place, path=target.path)
        failures = (run_check(target, chain, check) for check in target.checks)
        return next((failure for failure in failures if failure is not None), None)


def run_check(target: Target, chain: Sequence[x509.Certificate], check: Check) -> Problem | None:
    """None if the member presents this certificate, or accepts it from a client. Raises Problem for the host."""
    for _ in range(_ATTEMPTS):
        handshake = connect(KeyFile(target.ssh, target.key_path), chain, check.url)
        if handshake.presented is not None:
            break
    if check.role in (Role.SERVER, Role.PEER):
        if handshake.presented is not None and handshake.presented != chain[0]:
            return NotPresentedError("cert-not-presented", file=str(target), url=check.url)
        has_passed = handshake.presented is not None
    elif check.role == Role.PEER_CLIENT:
        has_passed = handshake.has_response
    else:  # a client port may serve only gRPC, and then sends no HTTP response
        has_passed = handshake.has_response or not handshake.is_rejected
    return None if has_passed else Problem("cert-handshake", file=str(target), url=check.url, reason=handshake.error)
