"""The guard does not replace a member whose certificate has expired; it sends an alert with the command to run."""

from __future__ import annotations

import ssl
import time
from pathlib import Path

import pytest

from balsad.client import Client
from balsad.client.loops import SmallLoop
from tests.kit.balsadm.guarded import guarded
from tests.kit.hosts.recover_hosts import Host, Hosts, programs_of
from tests.kit.processes.variants import soak
from tests.kit.programs.quick_guard import PACE

LASTS_S = 5.0


class TlsHosts(Hosts):
    """Members that show a certificate to clients and to each other."""

    def __init__(self, directory: Path, kind: str) -> None:
        from tests.kit.certs.authority import Authority

        self.authority, self.ca = Authority(), directory / "ca.pem"
        super().__init__(directory, programs_of(kind), ())
        self.ca.write_bytes(self.authority.pem)
        self.http_tls = ssl.create_default_context(cafile=self.ca)
        for host in self.hosts:
            host.client_url, host.peer_url = (
                url.replace("http:", "https:") for url in (host.client_url, host.peer_url)
            )
            own = f"cert-file={directory}/{host.name}.pem", f"key-file={directory}/{host.name}-key.pem"
            host.flags = [
                *(f"--{flag}" for flag in own),
                *(f"--peer-{flag}" for flag in own),
                f"--peer-trusted-ca-file={self.ca}",
                "--peer-client-cert-auth",
            ]
            self.certify(host, 3600.0)
        self.initial = ",".join(f"{host.name}={host.peer_url}" for host in self.hosts)
        for host in self.hosts:
            host.write_script(self.initial)
        self.write_config(dict.fromkeys((host.name for host in self.hosts), ""))
        self.config.write_text(
            self.config.read_text().replace("[clusters.prod]", f'[clusters.prod]\ncacert = "{self.ca}"')
        )

    def certify(self, host: Host, lasts_s: float) -> None:
        for name, pem in zip(("", "-key"), self.authority.issue_pem(host.name, lasts_s=lasts_s), strict=True):
            (self.directory / f"{host.name}{name}.pem").write_bytes(pem)

    def client(self, *hosts: Host, loop: SmallLoop | None = None) -> Client:
        tls = ssl.create_default_context(cafile=str(self.ca))
        tls.set_alpn_protocols(["h2"])
        return Client([host.client_url for host in hosts or self.hosts], loop=loop or self.loop, tls=tls)


@pytest.mark.soak
@pytest.mark.parametrize("kind", ["3.7", *soak("balsad", "3.5", release=False)])
def test_an_expired_certificate_gives_an_alert_instead_of_a_replacement(
    kind: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    pytest.importorskip("cryptography")
    cluster = TlsHosts(tmp_path, kind)
    monkeypatch.setenv("BALSAD_CONFIG", str(cluster.config))
    monkeypatch.setenv("BALSAD_STATE_DIR", str(cluster.state))
    late = cluster[1]
    try:
        for host in cluster.hosts:
            host.start()
        cluster.wait()
        with guarded(cluster, 2, member="always") as guards:
            cluster.certify(late, LASTS_S)
            time.sleep(LASTS_S)
            late.stop()
            late.start()
            time.sleep(3 * PACE.member_s)
            guards.wait(lambda: "certificate" in guards.told(), "the alert")
            assert guards.did() == []
            late.stop()
            cluster.certify(late, 3600.0)
            late.start()
            cluster.wait()
    finally:
        for host in cluster.hosts:
            host.kill()
