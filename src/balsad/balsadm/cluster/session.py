"""`ClusterSession`: the selected cluster, a client for it, and the event loop that runs the client."""

from __future__ import annotations

import os
import sys
from collections.abc import Callable, Coroutine, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import cached_property
from typing import TYPE_CHECKING, Any, Final, TypeVar

from balsad.balsadm.base.addresses import address_of
from balsad.balsadm.base.next_command import (
    Advice,
    for_cluster,
    of_cluster,
)
from balsad.balsadm.base.problem import REFUSED, USAGE, LoginSlow, NoResponse, Problem
from balsad.base.go.errors import reason
from balsad.ctl.console import Console, Failure
from balsad.ctl.flags import FlagSet
from balsad.errors import RequestError, UserEmptyError

if TYPE_CHECKING:
    from balsad.balsadm.cluster.connection import Connection
    from balsad.balsadm.cluster.member_records import Membership
    from balsad.balsadm.cluster.members import MemberStatus
    from balsad.balsadm.cluster.progress_record import ProgressRecord, SampleCheck, Setback
    from balsad.balsadm.config.cluster_file import ClusterFile
    from balsad.client.client import Client
    from balsad.client.loops import SmallLoop

T = TypeVar("T")
FAILURES: Final = (Problem, RequestError, OSError, Failure)
"""How a cluster, a target or this machine can fail. Any other exception is a bug in balsadm."""
KUBERNETES_FLAGS: Final = ("kubernetes", "context", "container", "helper-image")


class ClusterSession:
    """Everything is set up on first use, so a command that needs no cluster reads no file and opens no connection."""

    def __init__(self, flags: FlagSet, console: Console, command: str) -> None:
        """`console` is used to ask for a password. `command` is recorded with changes of the membership."""
        self.cluster_name = ""
        """The name in the cluster file; empty until `connection` is used, and for a cluster without a name."""
        self.runs_in_pods = False
        """Also unknown until `connection` is used."""
        self.needs_login = True
        """A login needs a quorum. Commands that only inspect members set this to False."""
        self.needs_one_cluster = False
        """Operations set this: even without a recorded ID, their requests must not alternate between two clusters."""
        self.complete: Callable[[Connection], Connection] = lambda connection: connection
        """Adds what the members' own settings say. Hosts are known only to higher layers, which set it."""
        self.before_connecting: Callable[[], None] = lambda: None
        """A hook that is called before `client` is created."""
        self.setback: Setback | None = None
        """Set if the last probe has found the cluster behind a state in which it was seen."""
        self._flags = flags
        self.console = console
        self._command = command
        self._login_failure: Problem | None = None
        """Why the login failed, if the session continues anonymously. It is reported once a request needs a user."""

    @cached_property
    def cluster_file(self) -> ClusterFile:
        from balsad.balsadm.config.cluster_file import load

        return load(os.environ)

    @cached_property
    def connection(self) -> Connection:
        from balsad.balsadm.cluster.connection import connection_of

        connection = self.complete(connection_of(self._flags, os.environ, self.cluster_file))
        self.cluster_name = connection.name
        self.runs_in_pods = connection.statefulset is not None
        return connection

    @property
    def recorded_id(self) -> str:
        """The id that the cluster file has for the cluster; empty without one."""
        return "" if self.connection.cluster is None else self.connection.cluster.text("id")

    @cached_property
    def loop(self) -> SmallLoop:
        from balsad.client.loops import SmallLoop

        return SmallLoop()

    @property
    def has_client(self) -> bool:
        """Whether `client` has been created. That fails if the settings are invalid."""
        return "client" in vars(self)

    @cached_property
    def client(self) -> Client:
        """A client of the cluster, with its token if there is a user. Raises Problem."""
        from balsad.balsadm.cluster.connection import make_client
        from balsad.balsadm.cluster.members import log_in, without_foreign_endpoints

        self.before_connecting()
        self.expect_members()
        client = make_client(self.connection, self.loop, self.console)
        client = self.call(
            without_foreign_endpoints(
                client,
                self.connection.endpoints,
                self.recorded_id,
                self.other_urls,
                needs_one_cluster=self.needs_one_cluster or self.connection.detected is not None,
                others_id="".join(record.cluster_id for record in self.recorded[-1:]),
            )
        )
        try:
            self.call(log_in(client))
        except Problem as problem:
            if problem.code == USAGE or not self.connection.user:
                raise
            self.call(client.close())
            client = make_client(self.connection.of_user("", ""), self.loop, self.console)
            # The new client is anonymous. A command that needs no login continues with it.
            failure = self._explain_failed_login(client, problem)
            if self.needs_login or isinstance(failure, LoginSlow):
                self.call(client.close())
                raise failure from None
            self._login_failure = failure
        return client

    def _explain_failed_login(self, anonymous: Client, problem: Problem) -> Problem:
        """Find out, with anonymous reads, whether a login has failed for lack of a quorum or was merely slow."""
        from balsad.balsadm.cluster.members import read_at_each
        from balsad.balsadm.cluster.verdict import Read

        reads = self.call(read_at_each(anonymous))
        name, user = self.connection.label, self.connection.user_name
        if Read.SERVED in reads and isinstance(problem, NoResponse):
            return Problem("login-slow", seconds=f"{self.connection.dial_timeout_s:g}", name=name, user=user)
        if Read.NO_LEADER in reads and Read.SERVED not in reads:
            return Problem("no-login", name=name, user=user)
        return problem

    def ask_for_login(self) -> bool:
        """On a terminal, ask for the user that etcd requires. Returns whether the next request will log in."""
        is_terminal = os.isatty(0) and os.isatty(2)
        if self.connection.user or not is_terminal or self._flags.text("write-out") == "json":
            return False
        self.console.flush()
        os.write(2, b"User [root]: ")
        self._flags.flags["user"].set(user := sys.stdin.readline().strip() or "root")
        self._flags.flags["user"].changed = True
        self.reconnect(self.connection.of_user(user, ""))
        return True

    def reconnect(self, connection: Connection) -> None:
        """Use these settings from the next request on."""
        if self.has_client:
            self.loop.run(self.client.close())
            del self.client
        self.connection, self._login_failure = connection, None

    def add_endpoints(self, urls: Sequence[str]) -> None:
        """Also ask at these client URLs of members."""
        if new := [url for url in urls if url not in self.connection.endpoints]:
            self.reconnect(replace(self.connection, endpoints=(*self.connection.endpoints, *dict.fromkeys(new))))

    @property
    def timeout_s(self) -> float:
        """The timeout of a short request. Every call needs one, or it waits for a cluster that is gone."""
        return self.connection.command_timeout_s

    def call(self, call: Coroutine[Any, Any, T]) -> T:
        """Run a coroutine of the client to its end; a refusal becomes a Problem."""
        try:
            return self.loop.run(call)
        except RequestError as error:
            raise self.problem_of(error) from error

    def disconnect(self) -> None:
        """Close the connections. The next request opens them again."""
        if self.has_client:
            self.client.channel.disconnect()

    def close(self) -> None:
        """Disconnect. The next request reads the cluster file again and reconnects."""
        if self.has_client:
            self.loop.run(self.client.close())
        for name in ("client", "loop", "connection", "cluster_file"):
            vars(self).pop(name, None)

    def release_routes(self) -> None:
        """At the end of the command: close its port forwards, and remove its helper pods."""
        if "cluster_file" in vars(self):
            from balsad.balsadm.cluster import routes

            routes.close()

    @property
    def recorded(self) -> tuple[Membership, ...]:
        """The members of the cluster whenever they were seen to have changed, the oldest first."""
        from balsad.balsadm.cluster.member_records import notes_path, read_notes

        cluster = self.connection.cluster
        if (replicas := self.connection.replicas) and all(member.peer_urls for member in replicas.members):
            return (replicas,)
        return () if cluster is None or not cluster.path else read_notes(notes_path(cluster.path), cluster.name)

    def expect_members(self) -> None:
        """Pass on the members that are known without asking the cluster: from this host's data, or from the record."""
        from balsad.balsadm.cluster import routes

        members = [member for record in self.recorded[-1:] for member in record.members]
        if self.connection.detected is not None:
            members = list(self.connection.detected.stored_members)
        client_urls = [*self.connection.endpoints, *(url for member in members for url in member.client_urls)]
        routes.expect_members(client_urls, [member.peer_urls for member in members if not member.is_learner])

    @property
    def other_urls(self) -> tuple[str, ...]:
        """The recorded client URLs of members, for when the cluster file's endpoints fail; none with --endpoints."""
        cluster = self.connection.cluster
        if cluster is None or tuple(cluster.endpoints) != self.connection.endpoints:
            return ()
        recorded = [record for record in self.recorded if self.recorded_id in ("", record.cluster_id)][-1:]
        urls = (url for record in recorded for member in record.members for url in member.client_urls)
        return tuple(url for url in urls if url not in self.connection.endpoints)

    def cluster_id(self) -> str:
        """The id of the cluster that responds. Raises Problem."""
        listed = self.call(self.client.cluster.members(linearizable=False, timeout=self.timeout_s))
        return f"{listed.header.cluster_id:x}"

    def probe(self) -> list[MemberStatus]:
        """All members, each asked by itself; a change of members is recorded. Raises Problem."""
        from balsad.balsadm.cluster.connection import page_tls
        from balsad.balsadm.cluster.members import probe_cluster
        from balsad.balsadm.cluster.raft_traffic import in_doubt, refine_verdicts

        record = self._progress_record()
        seen = self.call(probe_cluster(self.client, self.timeout_s))
        if in_doubt(seen):
            refine_verdicts(seen, page_tls(self.connection))
        self.setback = None if record is None else self.call(record.compare(self.client, seen))
        self.note_members(seen)
        return seen

    def accept_setback(self) -> None:
        """Record that the operator keeps the cluster, although it has gone back. Raises Problem."""
        if self.setback is not None and (record := self._progress_record()) is not None:
            self.call(record.accept(self.client, self.probe()))
            self.setback = None

    def _progress_record(self) -> ProgressRecord | None:
        from balsad.balsadm.cluster.progress_record import ProgressRecord

        cluster = self.connection.cluster
        return ProgressRecord(cluster, self._sample_check) if cluster is not None and cluster.path else None

    @cached_property
    def _sample_check(self) -> SampleCheck:
        from balsad.balsadm.cluster.progress_record import SampleCheck

        return SampleCheck()

    def note_members(self, seen: Sequence[MemberStatus], *, is_new: bool = False) -> None:
        """Remember who belongs to the cluster. `is_new`: it was recreated with another ID."""
        from balsad.balsadm.cluster.member_records import membership_of, note, notes_path

        cluster, found = self.connection.cluster, membership_of(seen, self._command)
        if cluster is not None and (is_new or self.recorded_id in ("", found.cluster_id)):
            note(notes_path(cluster.path), cluster.name, found, is_new=is_new or self._replaces_record(found))

    def _replaces_record(self, found: Membership) -> bool:
        """Whether these are the members of a reinstalled cluster, and not one member that has left the others."""
        peer_urls = {url for member in found.members for url in member.peer_urls}
        last_recorded = [member for record in self.recorded[-1:] for member in record.members]
        missing = [member for member in last_recorded if peer_urls.isdisjoint(member.peer_urls)]
        missing_addresses = {address_of(url) for member in missing for url in member.client_urls}
        endpoints = self.connection.cluster.endpoints if self.connection.cluster else ()
        # With a recorded ID, the caller has matched it. Otherwise no configured endpoint may be a missing member's.
        return bool(self.recorded_id) or missing_addresses.isdisjoint(address_of(url) for url in endpoints)

    def check_cluster(self, found: str = "") -> None:
        """Compare the cluster's id with the recorded one: addresses may belong to another by now. Raises Problem."""
        cluster, recorded = self.connection.cluster, self.recorded_id
        if cluster is None or not recorded:
            return
        found = found or self.cluster_id()
        if found != recorded:
            raise Problem(
                "other-cluster", code=REFUSED, path=cluster.path, name=cluster.name, noted=recorded, found=found
            )

    def problem_of(self, error: Exception) -> Problem:
        """Convert one of FAILURES into a Problem."""
        if isinstance(error, UserEmptyError) and self._login_failure is not None:
            return self._login_failure  # the members do not respond to anonymous clients
        if isinstance(error, RequestError):
            from balsad.balsadm.cluster.call_problem import problem_of_call

            return problem_of_call(error, self.connection.endpoints, self.connection.user_name)
        if isinstance(error, OSError):
            return Problem("system", path=error.filename or "", reason=reason(error))
        if isinstance(error, Failure):
            return Problem("tool", text=error.text)
        assert isinstance(error, Problem), error
        return error

    def etcdctl(self, *arguments: str, user: str = "") -> str:
        """An etcdctl command that acts on this cluster in any shell. `user` replaces the session's user."""
        from balsad.balsadm.cluster import routes

        connection = self.connection.of_user(user, "") if user else self.connection
        # Only the client knows the endpoints that were discovered.
        is_discovered = connection.discovery_srv and self.has_client
        endpoints = self.client.endpoints if is_discovered else connection.endpoints
        return routes.etcdctl(endpoints, connection.etcdctl_credentials, *arguments)

    def for_this_cluster(self, command: Advice) -> str:
        """Write a command with this command's cluster and credentials."""
        return str(for_cluster(command, self.selection()))

    def for_any_machine(self, command: Advice) -> str:
        """Write a command with the cluster's name, for a reader whose machine may have another default."""
        return str(of_cluster(command, self.connection.name))

    def selection(self) -> list[str]:
        """The flags that give this command's cluster and credentials to another. That will ask for the password."""
        address = given_flags(self._flags, "cluster", "endpoints", "discovery-srv", *KUBERNETES_FLAGS)
        login = given_flags(self._flags, "cacert", "cert", "key", "insecure-skip-tls-verify")
        login += [flag.partition(":")[0] for flag in given_flags(self._flags, "user")]
        if not (address or login):
            return []
        named = self._flags.text("cluster")
        with suppress(Problem):  # the command may be suggested because the connection's settings are wrong
            if not named and not given_flags(self._flags, "kubernetes"):
                named = self.connection.name
        cluster_flags = ["-C", named] if named else address
        return [*cluster_flags, *login]


def given_flags(flags: FlagSet, *names: str) -> list[str]:
    """Those of the named flags that the user gave, as arguments for another command."""
    arguments = []
    for name in names:
        flag = flags.flags.get(name)
        if flag is not None and flag.changed:
            values = flags.texts(name) if isinstance(flag.value, list) else [flag.text()]
            arguments += [f"--{name}={value}" for value in values]
    return arguments
