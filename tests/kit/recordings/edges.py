"""The functions through which balsadm reaches hosts, members and this machine's network, put on a tape.

A host's fact is stored under its name, and not under its script, so that an edit of a script needs no new recording.
"""

import hashlib
import io
import socket
import subprocess
import sys
import time
from functools import partial
from pkgutil import resolve_name
from types import SimpleNamespace

from balsad.balsadm.cluster import probing, routes
from balsad.balsadm.hosts.transport.machine import Machine
from balsad.balsadm.hosts.transport.reading import UNANSWERED
from balsad.client import loops
from balsad.client.channel import Channel
from balsad.client.encoding import decode, encode
from balsad.client.maintenance import Maintenance
from balsad.client.messages import SnapshotResponse
from tests.kit.recordings.tape import NotRecorded

_YIELD_S = 0.01
_FUNCTIONS = {
    "balsad.balsadm.backup.members.access:require_backup_access": lambda _session: (),
    "balsad.balsadm.base.local_address:is_local_address": lambda address: address,
    "balsad.balsadm.cluster.containers:may_be_in_containers": lambda endpoints: endpoints,
    "balsad.balsadm.cluster.peer_ports:is_quorum_impossible": lambda voters, **_: voters,
    "balsad.balsadm.doctor.http_probes:connect": lambda url: url,
    "balsad.balsadm.doctor.http_probes:presented_certificates": lambda places, _tls: places,
    "balsad.balsadm.hosts.transport.ssh_config:resolve": lambda _account, name: name,
    "balsad.balsadm.operations.engine.links:accepts_connections": lambda url: url,
}
"""Each with what tells its calls apart."""
_COROUTINES = {
    "balsad.balsadm.cluster.probing:classify_failure": lambda _loop, _cause, endpoint, _member: endpoint,
}


def put_on_tape(patch, tape):
    """`patch` is a `pytest.MonkeyPatch`. All of balsadm's modules that the command uses must be imported."""
    for names, call in ((_FUNCTIONS, tape.call), (_COROUTINES, tape.call_async)):
        for name, describe in names.items():
            original = resolve_name(name)
            _replace(patch, original, partial(_taped, call, name, describe, original))
    patch.setattr(routes, "offer_tunnels", lambda *_: None)  # the ssh of the recorded hosts opens none
    patch.setattr(socket, "gethostname", lambda: "workstation")
    _tape_hosts(patch, tape)
    _tape_grpc(patch, tape)
    _replace(patch, routes.connect_http, partial(_HttpConnection, tape, routes.connect_http))


def _taped(call, name, describe, original, *arguments, **options):
    return call(f"{name.partition(':')[2]} {describe(*arguments, **options)}", partial(original, *arguments, **options))


def _replace(patch, original, replacement):
    """Replace a function in every module that has imported it."""
    for name, module in list(sys.modules.items()):
        if name.startswith("balsad.") and vars(module).get(original.__name__) is original:
            patch.setattr(module, original.__name__, replacement)


def _tape_hosts(patch, tape):
    ask, run = Machine.ask, Machine.run

    def name_of(machine, command):
        return f"{machine.ssh}{'#' if machine.as_root else '$'} {command.name}"

    def taped_ask(machine, facts):
        if UNANSWERED.get() is not None:
            return ask(machine, facts)  # it contacts no host
        tape.scripts[machine.ssh] += 1
        names = [name_of(machine, fact.command) for fact in facts]
        if tape.is_replay:
            return [tape.take(name) for name in names]
        try:
            answers = ask(machine, facts)
        except Exception as error:
            for name in names:
                tape.add(name, error)
            raise
        for name, answer in zip(names, answers, strict=True):
            tape.add(name, answer)
        return answers

    def taped_run(machine, command, *, consume=None, **options):
        if UNANSWERED.get() is not None:
            return run(machine, command)
        tape.scripts[machine.ssh] += 1
        if consume is None:
            return tape.call(name_of(machine, command), partial(run, machine, command, **options))

        def receive():
            received = []
            run(machine, command, consume=lambda stream: received.append(stream.read()), **options)
            return received[-1]

        consume(io.BufferedReader(io.BytesIO(tape.call(name_of(machine, command), receive))))
        return ""

    patch.setattr(Machine, "ask", taped_ask)
    patch.setattr(Machine, "run", taped_run)


def _tape_grpc(patch, tape):
    reach, unary, reaching = probing.reach, Channel.unary, set()

    async def taped_reach(client, *arguments, **options):
        reaching.add(client.channel)  # a replay does not repeat its calls
        try:
            await tape.call_async(f"{client.channel.endpoints} reach", partial(reach, client, *arguments, **options))
        finally:
            reaching.discard(client.channel)

    async def taped_unary(channel, path, request, kind, **options):
        async def respond():
            return encode(await unary(channel, path, request, kind, **options))

        if channel in reaching:
            return await unary(channel, path, request, kind, **options)
        digest = hashlib.sha256(request if isinstance(request, bytes) else encode(request)).hexdigest()[:12]
        return decode(kind, await tape.call_async(f"{channel.endpoints} {path} {digest}", respond))

    async def taped_snapshot(maintenance, snapshot=Maintenance.snapshot):
        async def receive():
            return [encode(response) async for response in snapshot(maintenance)]

        for response in await tape.call_async("snapshot", receive):
            yield decode(SnapshotResponse, response)

    _replace(patch, reach, taped_reach)
    patch.setattr(Maintenance, "snapshot", taped_snapshot)
    patch.setattr(Channel, "unary", taped_unary)


class _HttpConnection:
    """Stands in for the result of `routes.connect_http`."""

    def __init__(self, tape, connect, endpoint, *arguments):
        self._tape, self._endpoint, self._real = tape, endpoint, None

        def open_real():
            self._real = connect(endpoint, *arguments)

        tape.call(f"{endpoint} open", open_real)

    def request(self, method, path, *arguments, **options):
        def respond():
            self._real.request(method, path, *arguments, **options)
            response = self._real.getresponse()
            return response.status, dict(response.getheaders()), response.read()

        self._response = self._tape.call(f"{self._endpoint} {method} {path}", respond)

    def getresponse(self):
        status, headers, body = self._response
        return SimpleNamespace(status=status, getheader=headers.get, read=io.BytesIO(body).read)

    def close(self):
        if self._real is not None:
            self._real.close()


def isolate(patch):
    """For a replay: refuse every other way to the outside, and let time pass only when balsadm waits."""
    connect, start, sleep = socket.socket.connect, subprocess.Popen.__init__, loops.sleep
    clock = SimpleNamespace(now=time.monotonic())

    def refuse(what, *arguments, **_):
        raise NotRecorded(f"{what} {arguments}")

    def connect_locally(sock, address):
        return connect(sock, address) if sock.family == socket.AF_UNIX else refuse("connect", address)

    def start_locally(process, command, *arguments, **options):
        return refuse("run", command) if command[0] in ("ssh", "sh") else start(process, command, *arguments, **options)

    def advance(seconds):
        clock.now += seconds

    def call_sooner(loop, delay_s, *call, call_later=loops.SmallLoop.call_later):
        """A short timer only yields to the loop. The others are deadlines, which the tape has decided."""
        return call_later(loop, 0 if delay_s < _YIELD_S else delay_s, *call)

    async def advance_async(loop, seconds):
        advance(seconds)
        await sleep(loop, 0)

    patch.setattr(Channel, "open_stream", lambda _channel, path, **_: refuse("stream", path))
    patch.setattr(socket.socket, "connect", connect_locally)
    patch.setattr(socket.socket, "connect_ex", connect_locally)
    patch.setattr(socket, "getaddrinfo", partial(refuse, "resolve"))
    patch.setattr(subprocess.Popen, "__init__", start_locally)
    patch.setattr(time, "sleep", advance)
    patch.setattr(time, "monotonic", lambda: clock.now)
    patch.setattr(loops, "monotonic", lambda: clock.now)
    patch.setattr(loops.SmallLoop, "call_later", call_sooner)
    _replace(patch, sleep, advance_async)
