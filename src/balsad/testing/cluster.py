"""Several members of one cluster, each of which can be stopped, paused and cut off."""

from __future__ import annotations

import time
from collections.abc import Iterator, Mapping, Sequence
from typing import Final, Self

from balsad.errors import RequestError
from balsad.server.config.server_config import StartError
from balsad.server.storage.errors import StorageError
from balsad.testing.emptying import empty
from balsad.testing.member import Member, leads

LEADER_S: Final = 30.0
START_S: Final = 20.0
# Halves the time that a test waits for an election, to half a second.
_FAST_ELECTION_FLAGS: Final = ("--heartbeat-interval=50", "--election-timeout=500")


class Cluster:
    """`size` members m1, m2, ..., for a `with` block or between `start` and `close`.

    flags: of the `etcd` command, for each member.
    tls, users, for_containers: as of a `Member`; all members have one `ca_file`.
    """

    def __init__(
        self,
        size: int = 3,
        *flags: str,
        tls: bool = False,
        users: Mapping[str, str] | None = None,
        for_containers: bool = False,
    ) -> None:
        self.members = [
            Member(
                *_FAST_ELECTION_FLAGS, *flags, name=f"m{number}", tls=tls, users=users, for_containers=for_containers
            )
            for number in range(1, size + 1)
        ]
        founders = ",".join(member.initial_cluster for member in self.members)
        for member in self.members:
            member.initial_cluster = founders
        self._isolated_ports: set[int] = set()  # the peer ports of the isolated members

    @property
    def endpoints(self) -> list[str]:
        """`127.0.0.1:34567` of each member."""
        return [member.endpoint for member in self.members]

    @property
    def ca_file(self) -> str:
        """The path of the CA certificate for clients, "" without `tls`."""
        return self.members[0].ca_file

    def __getitem__(self, at: int) -> Member:
        return self.members[at]

    def __iter__(self) -> Iterator[Member]:
        return iter(self.members)

    def __len__(self) -> int:
        return len(self.members)

    def start(self) -> Self:
        """Start all stopped members. Returns once each serves clients."""
        for member in self.members:
            member.launch()
        for member in self.members:
            member.wait_until_ready()
        self.members[0].add_users()
        return self

    def reset(self) -> None:
        """Reset the cluster for the next test: all members run and reach each other, with no keys or leases.

        Revisions are not reset. With users, or after a change of members or alarms, it is recreated with revision 1.
        """
        for member in self.members:
            member.fix_disk()
            member.resume()
        self.rejoin()
        if not self._try_to_empty():
            for member in self.members:
                member.set_data_aside()
            self.start()

    def _try_to_empty(self) -> bool:
        """Start all members, and delete their keys and leases. False if the cluster must be recreated instead."""
        if self.members[0].users:
            return False  # their roles and passwords may have changed
        try:
            for member in self.members:
                member.launch()
            for member in self.members:
                member.wait_until_ready(START_S)
            return self.members[0].call(lambda client: empty(client, len(self.members)))
        except (RequestError, StartError, StorageError, TimeoutError):
            return False

    def close(self) -> None:
        """Stop all and remove their data."""
        for member in self.members:
            member.resume()
        for member in self.members:
            member.close()

    def __enter__(self) -> Self:
        try:
            return self.start()
        except BaseException:
            self.close()
            raise

    def __exit__(self, *_exc: object) -> None:
        self.close()

    def advance_clock(self, seconds: float) -> None:
        """Advance the clock of all members; returns once the leases that expired as a result are gone."""
        for member in self.members:
            member.advance_clock(seconds)

    # ---- network partitions

    def cut_off(self, *members: Member) -> None:
        """Isolate these members from all other members. Clients still reach them."""
        self._isolated_ports |= {member.peer_port for member in members}
        self._apply_cuts()

    def rejoin(self, *members: Member) -> None:
        """Reconnect these members, or all of them."""
        self._isolated_ports -= {member.peer_port for member in members or self.members}
        self._apply_cuts()

    def _apply_cuts(self) -> None:
        all_ports = frozenset(member.peer_port for member in self.members)
        for member in self.members:
            others = all_ports - {member.peer_port}
            member.cut_off_from(others if member.peer_port in self._isolated_ports else others & self._isolated_ports)

    # ---- leadership

    def leader(self, *, among: Sequence[Member] = ()) -> Member:
        """The leader, as soon as there is one. `among`: the members to ask, by default all running ones."""
        until = time.monotonic() + LEADER_S
        while time.monotonic() < until:
            for member in among or self.members:
                if member.is_running and _leads(member):
                    return member
            time.sleep(0.02)
        raise TimeoutError(f"no leader was elected within {LEADER_S:.0f} s")


def _leads(member: Member) -> bool:
    try:
        return member.call(leads)
    except RequestError:
        return False
