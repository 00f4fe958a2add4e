"""Workloads of operators, who change and maintain the cluster while clients use it.

    MembershipWorkload   adds members and learners, promotes, removes and replaces them, and moves them to other URLs
    MaintenanceWorkload  defragments, and transfers leadership

The result of a request without a response is found in the list of members.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from balsad.server.proto import rpc_pb2
from sim.rpc import OK, is_refusal
from sim.seeding import hand_data
from sim.workloads import Workload

if TYPE_CHECKING:
    import random

    from sim.client import Client, Reply
    from sim.world import World

CLUSTER: Final = "/etcdserverpb.Cluster/"
MAINTENANCE: Final = "/etcdserverpb.Maintenance/"
MEMBERS_MAX: Final = 7
IDLE_S_MAX: Final = 15.0
# A change waits for the log, and maybe for a leader.
CHANGE_S_MAX: Final = 8.0


class MembershipWorkload(Workload):
    """Makes membership changes one at a time, regardless of the state of the cluster."""

    def __init__(self, world: World, client: Client, rnd: random.Random) -> None:
        super().__init__(world, client, rnd)
        self._moves = 0

    async def live(self) -> None:
        world, rnd = self.world, self.random
        while not world.is_over:
            await self.client.sleep(min(IDLE_S_MAX, rnd.expovariate(1.0 / world.plan.change_every_s)))
            members = await self._list_members()
            if world.is_over:
                return
            if not members:
                continue
            learners = [member for member in members if member.isLearner]
            # Neither of two voters can be removed safely: if the other one goes down before it learns that this was
            # committed, it waits for ever for the removed one's vote. Source: etcd's raft, README.
            removable = members if len(members) - len(learners) > 2 else learners
            roll = rnd.random()
            if learners and roll < 0.35:
                await self._promote(rnd.choice(learners))
            elif len(members) < MEMBERS_MAX and roll < (0.9 if len(members) < 3 else 0.55):
                await self._add(is_learner=rnd.random() < 0.5)
            elif roll < 0.65:
                await self._move(rnd.choice(members))
            elif removable and roll < 0.85:
                await self._remove(rnd.choice(removable))
            elif removable:
                await self._replace(rnd.choice(removable))

    async def _change(self, method: str, message: bytes) -> Reply:
        machine = self.target()
        response = await self.client.ask(machine, CLUSTER + method, message, CHANGE_S_MAX)
        self.world.note("change", method, machine.name, response.code, response.text)
        outcome = "unknown"
        if response.code == OK:
            outcome = "done"
        elif is_refusal(response.code, response.text):
            outcome = "refused"
        kind = f"{method} {outcome}"
        self.world.changes[kind] = self.world.changes.get(kind, 0) + 1
        return response

    async def _list_members(self) -> list[rpc_pb2.Member]:
        """The members as a quorum knows them; empty without a response."""
        request = rpc_pb2.MemberListRequest(linearizable=True).SerializeToString()
        response = await self.client.ask(self.target(), CLUSTER + "MemberList", request, CHANGE_S_MAX)
        if response.code != OK:
            self.home = self.random.choice(self.world.present())
            return []
        return list(rpc_pb2.MemberListResponse.FromString(response.message).members)

    async def _add(self, *, is_learner: bool) -> None:
        """Add a new machine to the cluster, and start it unless the request was certainly refused."""
        machine = self.world.install()
        request = rpc_pb2.MemberAddRequest(peerURLs=[machine.url], isLearner=is_learner)
        response = await self._change("MemberAdd", request.SerializeToString())
        if is_refusal(response.code, response.text):
            machine.is_removed = True
            return
        if response.code == OK and self.world.plan.is_seeded and (leader := self.world.leader()) is not None:
            # The new member starts with a prebuilt data directory (see `seeding`).
            added = rpc_pb2.MemberAddResponse.FromString(response.message).member.ID
            kind = "seeded" if hand_data(self.client, leader, machine, added) else "not seeded"
            self.world.changes[kind] = self.world.changes.get(kind, 0) + 1
        if self.random.random() < 0.2:
            await self.client.sleep(self.random.uniform(0.0, 5.0))
        # The outcome of a request without a response is unknown: the member may still be added, and retries until then.
        machine.start()

    async def _promote(self, member: rpc_pb2.Member) -> None:
        await self._change("MemberPromote", rpc_pb2.MemberPromoteRequest(ID=member.ID).SerializeToString())

    async def _remove(self, member: rpc_pb2.Member) -> Reply:
        return await self._change("MemberRemove", rpc_pb2.MemberRemoveRequest(ID=member.ID).SerializeToString())

    async def _replace(self, member: rpc_pb2.Member) -> None:
        """Break a machine permanently, and replace it by a new one once the members agree."""
        machine = self.world.peer_at(member.peerURLs[0])
        if machine is None:
            return
        machine.is_held = True
        machine.power_cut()
        if (await self._remove(member)).code != OK:
            machine.is_held = False
            machine.start()
            return
        machine.is_removed = True
        await self._add(is_learner=self.random.random() < 0.7)

    async def _move(self, member: rpc_pb2.Member) -> None:
        """Give a member a new peer URL. The old one keeps working unless the change is confirmed."""
        machine = self.world.peer_at(member.peerURLs[0])
        if machine is None:
            return
        self._moves += 1
        url = f"http://{machine.name}-{self._moves}:2380"
        self.world.move(machine, url)
        request = rpc_pb2.MemberUpdateRequest(ID=member.ID, peerURLs=[url])
        if (await self._change("MemberUpdate", request.SerializeToString())).code == OK:
            machine.url = url
            for old in member.peerURLs:
                self.world.forget(old)


class MaintenanceWorkload(Workload):
    """Maintenance that should not disturb clients."""

    async def live(self) -> None:
        world, rnd = self.world, self.random
        while not world.is_over:
            await self.client.sleep(min(IDLE_S_MAX, rnd.expovariate(1.0 / 5.0)))
            if world.is_over:
                return
            if rnd.random() < 0.5:
                machine = rnd.choice(world.present())
                response = await self.client.ask(machine, MAINTENANCE + "Defragment", b"", world.plan.timeout_s)
                world.note("defragmented", machine.name, response.code)
            else:
                await self._transfer()

    async def _transfer(self) -> None:
        leader, target = self.world.leader(), self.random.choice(self.world.present())
        if leader is None or target.member is None:
            return
        request = rpc_pb2.MoveLeaderRequest(targetID=target.member.service.member_id)
        response = await self.client.ask(
            leader, MAINTENANCE + "MoveLeader", request.SerializeToString(), self.world.plan.timeout_s
        )
        self.world.note("moved leader", leader.name, target.name, response.code)
