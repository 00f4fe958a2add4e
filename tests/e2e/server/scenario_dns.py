"""Scenarios in a network whose DNS server is this process.

Usage: `python -m tests.e2e.server.scenario_dns SCENARIO DIR`.

It runs in namespaces of its own (tests.kit.processes.sandbox), with resolv.conf pointing at port 53 here.
"""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

from tests.kit.certs.authority import Authority
from tests.kit.clusters.settling import TIMING_FLAGS
from tests.kit.fakes.dns_server import DnsServer, Zone
from tests.kit.processes.servers import Program, balsad, clean_environment, finish, real
from tests.kit.real import real_etcdctl
from tests.kit.waiting import wait_until

DOMAIN = "example.com"
KINDS = {"o": balsad, "r": real}
OURS = (sys.executable, "-c", "import sys; from balsad.ctl.etcdctl import main; sys.exit(main())")
READY_S = 120.0


def host(at: int) -> str:
    return f"m{at + 1}.{DOMAIN}"


class Members:
    """Members that know nothing of each other but the domain."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.processes: list[subprocess.Popen[bytes]] = []
        self.logs: list[Path] = []

    def start(self, at: int, program: Program, *flags: str, scheme: str = "http") -> subprocess.Popen[bytes]:
        name = f"m{at + 1}"
        log = self.directory / f"{name}.log"
        command = [
            *program.command,
            f"--name={name}",
            f"--data-dir={self.directory / name}",
            f"--listen-client-urls=http://127.0.0.1:{12379 + 1000 * at}",
            f"--advertise-client-urls=http://{host(at)}:{12379 + 1000 * at}",
            f"--listen-peer-urls={scheme}://127.0.0.1:{12380 + 1000 * at}",
            f"--initial-advertise-peer-urls={scheme}://{host(at)}:{12380 + 1000 * at}",
            *TIMING_FLAGS,
            *flags,
        ]
        with log.open("wb") as out:
            process = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=out, stderr=out, env=clean_environment()
            )
        self.processes.append(process)
        self.logs.append(log)
        return process

    def said(self) -> str:
        return "\n".join(f"--- {log}\n{log.read_text()[-4000:]}" for log in self.logs)

    def stop(self) -> None:
        for process in self.processes:
            process.kill()


def zone(count: int = 3, *, secure: bool = False, name: str = "") -> Zone:
    """The records of a cluster."""
    service = f"_etcd-server{'-ssl' if secure else ''}{name}._tcp.{DOMAIN}"
    clients = f"_etcd-client{name}._tcp.{DOMAIN}"
    return Zone(
        srv={
            service: [(10, 5, 12380 + 1000 * at, host(at)) for at in range(count)],
            clients: [(10, 5, 12379 + 1000 * at, host(at)) for at in range(count)],
        },
        addresses={host(at): "127.0.0.1" for at in range(count)},
    )


def ctl(tool: tuple[str, ...], *arguments: str, timeout_s: float = 3) -> tuple[int, str]:
    """The default timeout is for commands that are repeated, or expected to fail."""
    return finish(*tool, f"--command-timeout={timeout_s:g}s", *arguments)


def wait_until_served(tool: tuple[str, ...], count: int, *flags: str) -> None:
    """Until all members have said their names, which DNS does not know."""

    def all_are_listed() -> bool:
        status, printed = ctl(tool, *flags, "member", "list")
        return status == 0 and all(f", m{at + 1}, " in printed for at in range(count))

    wait_until(all_are_listed, timeout_s=READY_S, interval_s=0.1)


def founds(dns: DnsServer, members: Members, kinds: str, *, secure: bool = False, name: str = "") -> None:
    """Bootstrap a cluster of these kinds of members from SRV records, and check that both etcdctls discover it."""
    dns.zone = zone(len(kinds), secure=secure, name=name)
    flags = [f"--discovery-srv={DOMAIN}"]
    ca = Authority(members.directory)
    if name:
        flags.append(f"--discovery-srv-name={name.removeprefix('-')}")
    for at, kind in enumerate(kinds):
        more = list(flags)
        if secure:
            cert, key = ca.issue(f"peer-{at}", (host(at), "127.0.0.1"))
            more += [f"--peer-cert-file={cert}", f"--peer-key-file={key}", f"--peer-trusted-ca-file={ca.file}"]
            more.append("--peer-client-cert-auth")
        members.start(at, KINDS[kind](), *more, scheme="https" if secure else "http")
    for tool in ((real_etcdctl(),), OURS):
        wait_until_served(tool, len(kinds), *flags)
        status, listed = ctl(tool, *flags, "member", "list", timeout_s=READY_S)
        assert status == 0, listed
        for at in range(len(kinds)):
            peer_url = f"{'https' if secure else 'http'}://{host(at)}:{12380 + 1000 * at}"
            assert f"started, m{at + 1}, {peer_url}, http://{host(at)}:{12379 + 1000 * at}, false" in listed, listed
        assert ctl(tool, *flags, "put", "a", "1", timeout_s=READY_S) == (0, "OK\n")
        # These commands use --endpoints and ignore the SRV records.
        status, printed = ctl(tool, *flags, "endpoint", "health")
        assert status == 1 and "127.0.0.1:2379 is unhealthy" in printed, printed
        status, printed = ctl(tool, *flags, "endpoint", "status")
        assert status == 1 and "Failed to get the status of endpoint 127.0.0.1:2379" in printed, printed


def ooo(dns: DnsServer, members: Members) -> None:
    founds(dns, members, "ooo")


def orr(dns: DnsServer, members: Members) -> None:
    founds(dns, members, "orr")


def named(dns: DnsServer, members: Members) -> None:
    founds(dns, members, "o", name="-blue")


def secure(dns: DnsServer, members: Members) -> None:
    founds(dns, members, "oor", secure=True)


def long(dns: DnsServer, members: Members) -> None:
    """Too many records for a datagram: balsad and etcd both retry over TCP."""
    dns.zone = zone(2)
    dns.zone.udp_records_max = 1
    flags = f"--discovery-srv={DOMAIN}"
    members.start(0, balsad(), flags)
    members.start(1, real(), flags)
    for tool in ((real_etcdctl(),), OURS):
        wait_until_served(tool, 2, flags)
    assert {transport for transport, _ in dns.asked} == {"udp", "tcp"}


def refusals(dns: DnsServer, members: Members) -> None:
    """balsad and etcd report the same errors for failed starts and for lookups that find no records."""
    no_records = Zone(addresses=zone().addresses)
    others = zone()
    others.srv = {f"_etcd-server._tcp.{DOMAIN}": [(1, 1, 13380, host(1)), (1, 1, 14380, host(2))]}
    wrong_scheme = zone(1, secure=True)
    gone = Zone(srv=zone(1).srv, addresses={})
    for records, expected in (
        (no_records, "error setting up initial cluster: error querying DNS SRV records for _etcd-server-ssl"),
        (others, 'error setting up initial cluster: cannot find local etcd member \\"m1\\" in SRV records'),
        (wrong_scheme, "has scheme mismatch with expected peer"),
        (gone, f"lookup {host(0)}"),
    ):
        dns.zone = records
        for program in (real(), balsad()):
            process = members.start(0, program, f"--discovery-srv={DOMAIN}")
            assert process.wait(READY_S) == 1, members.said()
            assert expected in members.logs[-1].read_text(), (expected, members.said())
    dns.zone = zone(1)
    results = []
    for tool in ((real_etcdctl(),), OURS):
        status, printed = ctl(tool, f"--discovery-srv={DOMAIN}", "--insecure-discovery=false", "get", "a")
        assert f'ignoring discovered insecure endpoint "http://{host(0)}.:12379"' in printed, printed
        status, printed = ctl(tool, "--discovery-srv=nowhere.org", "get", "a")
        results.append((status, printed))
    assert results[0] == results[1], results
    assert "dns lookup errors" in results[0][1]


STORIES = {story.__name__: story for story in (ooo, orr, named, secure, long, refusals)}


def run(name: str, directory: Path) -> None:
    config = directory / "resolv.conf"
    config.write_text("nameserver 127.0.0.1\n")
    for command in (["ip", "link", "set", "lo", "up"], ["mount", "--bind", str(config), "/etc/resolv.conf"]):
        subprocess.run(command, check=True)
    dns = DnsServer(Zone(), 53)
    members = Members(directory)
    try:
        STORIES[name](dns, members)
    except BaseException:
        print(members.said())
        raise
    finally:
        members.stop()


if __name__ == "__main__":
    run(sys.argv[1], Path(sys.argv[2]))
