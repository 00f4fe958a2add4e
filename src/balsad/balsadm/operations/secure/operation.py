"""The steps of `secure`.

    create a CA -> give each member its certificate -> save a snapshot -> roll: serve TLS beside plain HTTP
    -> switch the cluster file -> roll: TLS between the members

With --close, the only roll removes the plain URLs. A step that has nothing to do is left out.
Until the operation ends, the hosts have a record of it (hosts/tls_move.py).
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from functools import partial

from balsad.balsadm.base.files import PUBLIC_FILE, make_private_directory, replace_file
from balsad.balsadm.base.journal import END
from balsad.balsadm.base.next_command import Advice, balsadm
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.cluster.connection import make_client, own_files
from balsad.balsadm.cluster.members import log_in
from balsad.balsadm.config.cluster_file import update_cluster
from balsad.balsadm.hosts.client_files import borrow_files
from balsad.balsadm.hosts.inspection import reinspect
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.tls_move import TlsMove, forget_move, record_move
from balsad.balsadm.hosts.transport.machine import on_all
from balsad.balsadm.operations.certs.issuing import Issuer
from balsad.balsadm.operations.engine.goal import FinalState, Goal
from balsad.balsadm.operations.engine.intent import Intent, MemberChange
from balsad.balsadm.operations.engine.rolling import BACKUP, RollingOperation
from balsad.balsadm.operations.engine.steps import Outcome, Step
from balsad.balsadm.operations.membership.certificates import CertificateOrder, issue
from balsad.balsadm.operations.membership.create import leaf_template
from balsad.balsadm.operations.secure import certificates, wanted
from balsad.balsadm.operations.secure.certificates import Authority, MemberCertificate
from balsad.balsadm.output.report import NextStep
from balsad.balsadm.texts import Note


@dataclass(frozen=True, slots=True, kw_only=True)
class SecurePlan:
    """Journals store the fields by name."""

    hosts: tuple[MemberHost, ...]
    authority: Authority | None = None
    creates_ca: bool = False
    named_ca_pem: str = ""
    """The CA that the operator has named."""
    certificates: tuple[MemberCertificate, ...] = ()
    own_directory: str = ""
    """Where balsadm's own certificate is created; empty if it has one, or uses those of the members."""
    serving: tuple[MemberChange, ...] = ()
    peers: tuple[MemberChange, ...] = ()
    closing: tuple[MemberChange, ...] = ()

    @property
    def own_files(self) -> dict[str, str]:
        return own_files(self.own_directory)


@dataclass(frozen=True, slots=True, kw_only=True)
class SecureGoal(Goal[SecurePlan]):
    """Every member uses TLS with its peers and offers it to clients. If `is_closed`, they need a certificate."""

    is_closed: bool

    def require(self, survey: FinalState, plan: SecurePlan | None) -> None:
        members = survey.selected(())
        installations = on_all(members, lambda member: reinspect(survey.host_of(member)))
        for member, installation in zip(members, installations, strict=True):
            flags = {} if installation.running is None else installation.running.flags
            lacks_tls = wanted.to_serve(flags, "") or wanted.for_peers(flags, member.member.peerURLs)
            if lacks_tls or (self.is_closed and wanted.is_open(flags)):
                raise Problem("goal-not-secure", member=member.name)


class Secure(RollingOperation[SecurePlan]):
    KIND = "secure"
    PLAN = SecurePlan
    GOAL = SecureGoal
    _is_resumed = False

    def implied_goal(self) -> SecureGoal:
        return SecureGoal(is_closed=bool(self.plan.closing))

    def intent(self) -> Intent:
        plan = self.plan
        last = {change.host.name: change for change in (*plan.serving, *plan.peers, *plan.closing)}
        relisted = {change.host.name: change.peer_urls for change in plan.peers if change.peer_urls}
        return Intent(hosts=plan.hosts, restarted=tuple(last.values()), relisted=relisted)

    def way_forward(self) -> list[Advice]:
        return [balsadm("recover"), balsadm("secure", *(["--close"] if self.plan.closing else []))]

    @contextmanager
    def running(self) -> Iterator[None]:
        """Keep the record on the hosts. Use TLS if a resumed run skips the step that would switch to it."""
        self._is_resumed = any(step.id in self.journal.begun or step.id in self.journal.done for step in self.steps())
        if "secure-record" in self.journal.done:
            self._connect(is_switched=True)
        record_move(self.plan.hosts, TlsMove(closes=bool(self.plan.closing), ca_pem=self.plan.named_ca_pem))
        try:
            yield
        finally:
            if END in self.journal.done:
                forget_move(self.plan.hosts)

    def steps(self) -> list[Step]:
        plan, steps = self.plan, []
        if plan.authority is not None and plan.creates_ca:
            steps.append(Step("secure-ca", self._create_ca, {"key": str(plan.authority.key)}))
        if plan.certificates:
            places = {"members": ", ".join(item.host.name for item in plan.certificates), "path": wanted.DIRECTORY}
            steps.append(Step("secure-certificates", self._install, places))
        if plan.own_directory:
            steps.append(Step("secure-own", self._issue_own, {"path": plan.own_directory}))
        steps += [self.backup_step(), *self._roll_steps(plan.serving, "serve")]
        steps.append(Step("secure-record", self._record, is_listed=False))
        return [*steps, *self._roll_steps(plan.peers, "peers"), *self._roll_steps(plan.closing, "close")]

    def _roll_steps(self, changes: tuple[MemberChange, ...], phase: str) -> list[Step]:
        """The members have run with their certificates since the first roll, so a second one needs no observation."""
        steps = self.roll_steps(changes, phase=phase, observes=not (phase == "peers" and self.plan.serving))
        return [replace(step, text_id=f"step.secure-{phase}") for step in steps]

    def check_restarted(self, change: MemberChange) -> None:
        """Require that a member serves at its plain URL as before, and with TLS at the same port."""
        if change not in self.plan.serving or "listen-client-urls" not in change.settings:
            return
        self._connect(change.host)
        member = next(member for member in self.cluster.probe() if member.name == change.host.name)
        urls = [member.endpoint.replace("https://", "http://", 1), *wanted.with_tls([member.endpoint])]

        def check() -> None:
            if closed := set(urls).difference(self.cluster.serving(urls)):
                raise Problem("client-url-closed", member=member.name, urls=", ".join(sorted(closed)))

        self.cluster.settled(check)

    def _create_ca(self) -> SecurePlan:
        plan, title = self.plan, self.runtime.session.connection.name or self.plan.hosts[0].name
        assert plan.authority is not None
        if plan.own_directory:
            make_private_directory(plan.own_directory)
        return replace(plan, authority=certificates.create_ca(plan.authority, title, self.journal.stamp))

    def _install(self) -> None:
        assert self.plan.authority is not None
        install = partial(certificates.install, authority=self.plan.authority, stamp=self.journal.stamp)
        on_all(self.plan.certificates, install)

    def _issue_own(self) -> None:
        """The name `root` is that of the etcd user who may repair the cluster, once authentication is enabled."""
        files, authority = self.plan.own_files, self.plan.authority
        assert authority is not None
        make_private_directory(self.plan.own_directory)
        replace_file(files["cacert"], authority.certificate_pem.encode(), PUBLIC_FILE)
        order = CertificateOrder(
            ssh="",
            path=files["cert"],
            key_path=files["key"],
            template=leaf_template("root", ()),
            issuer=Issuer(authority.certificate_pem, authority.key),
        )
        issue(order, self.journal.stamp)

    def _record(self) -> None:
        """All members serve TLS now. balsadm and the cluster file use it from here on."""
        self._connect(is_switched=True)
        connection = self.runtime.session.connection
        if (known := connection.cluster) is None:
            return
        files = {name: getattr(connection, name) for name in self.plan.own_files}
        saved = {name: os.path.abspath(path) for name, path in files.items() if path and not known.text(name)}
        endpoints = {"endpoints": wanted.with_tls(map(_with_scheme, known.endpoints))}
        update_cluster(known.path, known.name, endpoints | ({} if connection.borrowed_from else saved))

    def _connect(self, lender: MemberHost | None = None, *, is_switched: bool = False) -> None:
        """Give the client certificates: its own, or else those of a member that serves TLS."""
        cluster, session = self.cluster, self.runtime.session
        connection = session.connection
        if self.plan.own_directory:
            connection = connection.with_files(self.plan.own_files)
        elif not connection.cert:
            host = lender or min(self.plan.hosts, key=lambda host: host.ssh)  # this machine's, if it has one
            server = reinspect(host).server
            if server is not None and (files := borrow_files(server, host)):
                connection = replace(connection.with_files(files), borrowed_from=host.ssh)
        endpoints = [*connection.endpoints, *cluster.client.endpoints]
        endpoints = wanted.with_tls(map(_with_scheme, endpoints)) if is_switched else endpoints
        connection = replace(connection, endpoints=tuple(dict.fromkeys(map(_with_scheme, endpoints))))
        if connection != session.connection:
            cluster.run(cluster.client.close())
            session.reconnect(connection)
            cluster.client = make_client(connection, session.loop, session.console)
            cluster.run(log_in(cluster.client))

    def outcome(self) -> Outcome:
        plan, backup = self.plan, self.journal.path(BACKUP)
        sentences = [Note("roll.files-kept", {"stamp": self.journal.stamp})]
        if plan.authority is not None and plan.creates_ca:
            sentences.append(Note("secure.ca-key", {"key": str(plan.authority.key)}))
        result = {"restarted": [change.host.name for change in self.intent().restarted], "backup": backup}
        if self._is_resumed and not plan.closing:  # otherwise the command says this, with the clients
            sentences.append(Note("secure.open", {}))
            return Outcome(
                result=result,
                sentences=tuple(sentences),
                next_steps=(NextStep.of("secure.clients", balsadm("secure")),),
            )
        return Outcome(result=result, sentences=tuple(sentences))


def _with_scheme(endpoint: str) -> str:
    return endpoint if "://" in endpoint else f"http://{endpoint}"
