"""Workloads with users and roles: authentication is switched on and off, a user's permission granted and revoked.

    PermissionWorkload   creates users, switches authentication on and off, grants and revokes the guests' permission
    GuestWorkload        reads and writes the guests' keys; the checker compares its responses with those changes

All other clients are root, and log in when a member requires it.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from balsad.errors import PermissionNotGrantedError, RoleAlreadyExistError, UserAlreadyExistError
from balsad.server.proto import auth_pb2, rpc_pb2
from sim import rpc
from sim.history import DONE, REFUSED, PermissionStep
from sim.requests import Delete, Put, Range, Request, Txn, prefix_end
from sim.rpc import OK
from sim.workloads import Workload

if TYPE_CHECKING:
    import random

    from google.protobuf.message import Message

    from sim.client import Client, Reply
    from sim.world import World

AUTH: Final = "/etcdserverpb.Auth/"
ROOT: Final = ("root", "secret of root")
GUEST: Final = ("guest", "secret of guest")
ROLE: Final = "guests"
PREFIX: Final = b"g/"
KEYS: Final = (b"g/0", b"g/1")
_ALREADY_EXISTS: Final = frozenset((UserAlreadyExistError.message, RoleAlreadyExistError.message))


class PermissionWorkload(Workload):
    """Makes one change after the other, and repeats each until its result is known."""

    async def live(self) -> None:
        world, rnd = self.world, self.random
        await self.client.sleep(rnd.uniform(0.5, 6.0))
        for name, password in (ROOT, GUEST):
            role = "root" if name == "root" else ROLE
            await self._create("UserAdd", rpc_pb2.AuthUserAddRequest(name=name, password=password))
            await self._create("RoleAdd", rpc_pb2.AuthRoleAddRequest(name=role))
            await self._create("UserGrantRole", rpc_pb2.AuthUserGrantRoleRequest(user=name, role=role))
        is_enabled = is_granted = False
        while not world.is_over:
            if not is_enabled or rnd.random() < 0.1:
                is_enabled = not is_enabled
                await self._change("enable" if is_enabled else "disable")
            else:
                is_granted = not is_granted
                await self._change("grant" if is_granted else "revoke")
            await self.client.sleep(rnd.expovariate(1.0 / 2.0))

    async def _create(self, method: str, request: Message) -> None:
        """Create a user or role: repeat until it exists, as an attempt without a response may have succeeded."""
        while not self.world.is_over:
            response = await self._ask(method, request)
            if response.code == OK or response.text in _ALREADY_EXISTS:
                return
            await self._pause_and_switch_member()

    async def _change(self, kind: str) -> None:
        """Make a change: repeat until it is confirmed, or the run is over."""
        allowed = auth_pb2.Permission(permType=auth_pb2.Permission.READWRITE, key=PREFIX, range_end=prefix_end(PREFIX))
        method, request = {
            "enable": ("AuthEnable", rpc_pb2.AuthEnableRequest()),
            "disable": ("AuthDisable", rpc_pb2.AuthDisableRequest()),
            "grant": ("RoleGrantPermission", rpc_pb2.AuthRoleGrantPermissionRequest(name=ROLE, perm=allowed)),
            "revoke": (
                "RoleRevokePermission",
                rpc_pb2.AuthRoleRevokePermissionRequest(role=ROLE, key=PREFIX, range_end=prefix_end(PREFIX)),
            ),
        }[kind]
        step = PermissionStep(kind, self.client.now)
        self.world.history.permissions.append(step)
        while not self.world.is_over:
            response = await self._ask(method, request)
            # An attempt that got no response may have succeeded.
            if response.code == OK or response.text == PermissionNotGrantedError.message:
                step.returned, step.outcome = self.client.now, DONE
                return
            if response.code != rpc.REFUSED:
                # The request may have reached a member, and may still take effect later.
                step.is_tried_blindly = True
            await self._pause_and_switch_member()

    async def _pause_and_switch_member(self) -> None:
        self.home = self.random.choice(self.world.present())
        await self.client.sleep(self.random.uniform(0.05, 0.5))

    async def _ask(self, method: str, request: Message) -> Reply:
        message = request.SerializeToString()
        response = await self.client.ask(self.target(), AUTH + method, message, self.world.plan.timeout_s)
        self.world.note("auth", method, response.code, response.text)
        return response


class GuestWorkload(Workload):
    """Sends random requests for the guests' keys as the user `guest`, whose permission comes and goes."""

    def __init__(self, world: World, client: Client, rnd: random.Random) -> None:
        super().__init__(world, client, rnd)
        client.user = GUEST
        self._written = 0

    def _request(self) -> Request:
        rnd = self.random
        key = rnd.choice(KEYS)
        self._written += 1
        value = b"%s:%d" % (self.client.name.encode(), self._written)
        roll = rnd.random()
        if roll < 0.4:
            return Put(key, value, wants_previous=rnd.random() < 0.3)
        if roll < 0.7:
            return Range(key)
        if roll < 0.8:
            return Range(PREFIX, prefix_end(PREFIX))
        if roll < 0.9:
            return Txn((), (Put(key, value), Range(key)))
        return Delete(key, wants_previous=True)

    async def live(self) -> None:
        world, rnd = self.world, self.random
        while not world.is_over:
            await self.client.sleep(rnd.expovariate(1.0 / world.plan.think_s))
            if world.is_over:
                return
            operation = await self.do(self._request())
            if operation.outcome != DONE and operation.outcome != REFUSED:
                self.home = rnd.choice(world.present())
