"""Keys and handshakes of the oldest supported OpenSSL, against real etcd."""

import subprocess

import pytest

from balsad.balsadm.base import pem
from balsad.balsadm.operations.certs.handshake import connect
from balsad.balsadm.operations.certs.issuing import Issuer
from balsad.balsadm.operations.certs.keys import KeyFile
from tests.integration.balsadm.hosts.test_hosts_scripts import OLD_TOOLS, require
from tests.kit.certs.pki import Pki, key_pem
from tests.kit.processes.servers import HeldPort, newest
from tests.kit.waiting import wait_until


@pytest.mark.long
@pytest.mark.parametrize("key_type", ["rsa", "ecdsa"])
def test_etcd_accepts_the_keys_and_connections_of_openssl_1_0_2(key_type, tmp_path, monkeypatch):
    (tmp_path / "openssl").symlink_to(require(f"{OLD_TOOLS}/openssl"))
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    root, issuing = Pki("root", key_type), Pki("issuing", key_type)
    for name, pki in (("root", root), ("issuing", issuing)):
        (tmp_path / f"{name}.key").write_text(key_pem(pki.key))
    intermediate = Issuer(root.ca(), KeyFile("", f"{tmp_path}/root.key")).issue(pem.parse(issuing.ca())[0], days=9)
    key = KeyFile("", f"{tmp_path}/key.pem")
    public_key = key.generate(like=root.key.public_key())
    template = pem.parse(issuing.leaf("m1", issuing.new_key(), ["127.0.0.1"]))[0]
    issuer = Issuer(pem.encode([intermediate]), KeyFile("", f"{tmp_path}/issuing.key"))
    chain = [issuer.issue(template, public_key=public_key, days=5), intermediate]
    (tmp_path / "cert.pem").write_text(pem.encode(chain))
    (tmp_path / "ca.pem").write_text(root.ca())
    port = HeldPort()
    url = f"https://127.0.0.1:{port.number}"
    flags = ["--cert-file=cert.pem", "--key-file=key.pem", "--trusted-ca-file=ca.pem", "--client-cert-auth"]
    flags += [f"--listen-client-urls={url}", f"--advertise-client-urls={url}", "--listen-peer-urls=http://127.0.0.1:0"]

    with subprocess.Popen([*newest("3.5").command, *flags], cwd=tmp_path, stderr=subprocess.DEVNULL) as server:
        try:
            wait_until(lambda: connect(key, chain, url).has_response, "etcd responds", process=server)
            assert connect(key, chain, url).presented == chain[0]
            assert connect(key, chain[:1], url).is_rejected
        finally:
            server.kill()
            port.release()
