"""The decisions of membership changes that need no cluster."""

from __future__ import annotations

import shutil
import socket
import tarfile
from pathlib import Path

import pytest

from balsad.balsadm.base import pem
from balsad.balsadm.base.journal import Journal
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.cluster.member_records import is_peer_url
from balsad.balsadm.cluster.members import MemberStatus
from balsad.balsadm.cluster.verdict import Health
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.transport.machine import Machine
from balsad.balsadm.operations.certs.inventory import CertificateFile, Inventory, Role, Trust, Use
from balsad.balsadm.operations.engine.gate import Disruption, require_quorum
from balsad.balsadm.operations.membership import program
from balsad.balsadm.operations.membership.addresses import parse_address, readdressed, require_free
from balsad.balsadm.operations.membership.certificates import NewUrls, issue, order_for_addresses
from balsad.balsadm.operations.membership.create import check_files, parse_hosts
from balsad.balsadm.operations.membership.installation import require_separate
from balsad.client.messages import Member
from tests.kit.certs.pki import Pki, key_pem

HERE = Machine("", "m1")
needs_openssl = pytest.mark.skipif(not shutil.which("openssl"), reason="openssl is not installed")


@pytest.mark.parametrize("text", ["", "0.0.0.0", "::", "10.0.0.256", "10.0.0.1:2380", "https://a", "-oProxy", "a b"])
def test_invalid_addresses_are_rejected(text: str) -> None:
    with pytest.raises(Problem, match="address-syntax"):
        parse_address(text)


def test_hosts_get_default_names_and_urls() -> None:
    hosts = parse_hosts(["root@127.0.0.2", "b=admin@[::1]"])
    assert [(host.name, host.ssh, host.peer_urls) for host in hosts] == [
        ("etcd1", "root@127.0.0.2", ("https://127.0.0.2:2380",)),
        ("b", "admin@::1", ("https://[::1]:2380",)),
    ]


@pytest.mark.parametrize("texts", [["127.0.0.2", "127.0.0.2"], ["a=127.0.0.2", "a=127.0.0.3"]])
def test_repeated_hosts_are_rejected(texts: list[str]) -> None:
    with pytest.raises(Problem, match="host-repeated"):
        parse_hosts(texts)


def test_only_urls_on_the_old_address_move() -> None:
    values = {
        "initial-advertise-peer-urls": "https://127.0.0.2:2380",
        "listen-peer-urls": "https://0.0.0.0:2380",
        "listen-client-urls": "https://127.0.0.2:2379,https://127.0.0.1:2379",
        "advertise-client-urls": "https://127.0.0.2:2379",
        "listen-metrics-urls": "http://127.0.0.1:2381",
    }
    assert readdressed(values, ["https://127.0.0.3:12380"], HERE) == {
        "initial-advertise-peer-urls": "https://127.0.0.3:12380",
        "listen-peer-urls": "https://0.0.0.0:12380",
        "listen-client-urls": "https://127.0.0.3:2379,https://127.0.0.1:2379",
        "advertise-client-urls": "https://127.0.0.3:2379",
    }


@pytest.mark.parametrize(
    ("states", "refusal"),
    [
        ("H", "last-member"),
        ("HL", "last-member"),
        ("HH", ""),
        ("DHH", ""),
        ("HHD", "quorum-would-be-lost"),
        ("HHHD", ""),
        ("HHHDD", "quorum-would-be-lost"),
        ("DHHHD", ""),
    ],
)
def test_the_first_member_is_removed_only_if_a_quorum_remains(states: str, refusal: str) -> None:
    """H: healthy, D: down, L: a healthy learner."""
    members = [
        MemberStatus(Member(ID=number, isLearner=state == "L"), health=Health.DOWN if state == "D" else Health.HEALTHY)
        for number, state in enumerate(states, 1)
    ]
    problem_id = ""
    try:
        require_quorum(members, Disruption(name="m1", member_id=1, removes=True))
    except Problem as problem:
        problem_id = problem.id
    assert problem_id == refusal


def peer_inventory(directory: Path) -> Inventory:
    pki = Pki()
    key = pki.new_key()
    texts = {"ca": pki.ca(), "ca-key": key_pem(pki.key), "peer": pki.leaf("m1", key, ["127.0.0.2"])}
    for name, text in {**texts, "peer-key": key_pem(key)}.items():
        (directory / f"{name}.pem").write_text(text)
    uses = {
        "peer": Use(role=Role.PEER, member="m1", key_path=str(directory / "peer-key.pem")),
        "ca": Use(role=Role.CA, member="m1", trust=Trust.PEERS),
    }
    files = [
        CertificateFile(ssh="", path=str(directory / f"{name}.pem"), uses=[use], certificates=pem.parse(texts[name]))
        for name, use in uses.items()
    ]
    return Inventory([], files, {})


def orders_for(inventory: Inventory, address: str) -> list:
    return order_for_addresses(inventory, {"m1": NewUrls(peer=[f"https://{address}:2380"], client=[])}, [], [])


@needs_openssl
def test_a_reissued_certificate_keeps_its_key_and_old_names(tmp_path: Path) -> None:
    inventory = peer_inventory(tmp_path)
    (order,) = orders_for(inventory, "127.0.0.3")
    issue(order, "1")
    issue(order, "1")
    (old,), (new,) = (pem.parse((tmp_path / name).read_text()) for name in ("peer.pem.before-1", "peer.pem"))
    assert old == inventory.files[0].certificates[0]
    assert pem.have_same_key(old, new)
    assert pem.names(new) == ["127.0.0.2", "127.0.0.3"]


@needs_openssl
def test_the_ca_key_is_needed_only_for_a_missing_address(tmp_path: Path) -> None:
    inventory = peer_inventory(tmp_path)
    (tmp_path / "ca-key.pem").unlink()
    assert orders_for(inventory, "127.0.0.2") == []
    with pytest.raises(Problem, match="cannot-issue"):
        orders_for(inventory, "127.0.0.3")


def test_only_the_programs_of_a_directory_are_packed(tmp_path: Path) -> None:
    for name in ("etcd", "etcdctl", "unrelated"):
        shutil.copy("/bin/true", tmp_path / name)
    program.pack_release(str(tmp_path), Journal(str(tmp_path)))
    with tarfile.open(tmp_path / program.ARCHIVE) as archive:
        assert sorted(info.name for info in archive if info.isfile()) == ["./etcd", "./etcdctl"]


@pytest.mark.parametrize("name", ["etcd", "missing", "damaged.tar.gz"])
def test_other_files_are_not_a_release(name: str, tmp_path: Path) -> None:
    for existing in ("etcd", "damaged.tar.gz"):
        (tmp_path / existing).write_text("#!/bin/sh\n")
        (tmp_path / existing).chmod(0o755)
    with pytest.raises(Problem, match="not-a-release"):
        program.pack_release(str(tmp_path / name), Journal(str(tmp_path)))


@pytest.mark.parametrize(
    "text", ["https://a", "https://a:x", "http://a:99999", "http://a:1/", "tcp://a:1", "http://[:1"]
)
def test_invalid_peer_urls_are_rejected(text: str) -> None:
    assert not is_peer_url(text)


@pytest.mark.parametrize("text", ["https://a:2380", "http://[::1]:2380", "unix://peer:1"])
def test_valid_peer_urls_are_accepted(text: str) -> None:
    assert is_peer_url(text)


def test_the_client_port_is_refused_as_peer_port() -> None:
    values = {"initial-advertise-peer-urls": "http://127.0.0.1:2380", "listen-client-urls": "http://127.0.0.1:2379"}
    with pytest.raises(Problem, match="peer-port-is-client-port"):
        readdressed(values, ["http://127.0.0.1:2379"], HERE)


def test_an_address_in_use_is_refused_unless_the_member_has_it() -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        urls = [f"https://127.0.0.1:{listener.getsockname()[1]}"]
        require_free(HERE, urls, own=urls)
        with pytest.raises(Problem, match="address-in-use"):
            require_free(HERE, urls)


def test_members_cannot_share_a_data_directory(tmp_path: Path) -> None:
    def hosts(*directories: str) -> list[MemberHost]:
        return [
            MemberHost(name=f"m{number}", peer_urls=(), ssh="", data_dir=str(tmp_path / directory))
            for number, directory in enumerate(directories)
        ]

    require_separate(hosts("a/data", "b/data"))
    with pytest.raises(Problem, match="data-dir-shared"):
        require_separate(hosts("a/data", "a/data"))


def files_checked(root: Path, files: dict[str, str]) -> list[str]:
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)
    return check_files(MemberHost(name="m1"), str(root))


def test_settings_files_that_a_new_cluster_replaces_are_listed(tmp_path: Path) -> None:
    assert files_checked(tmp_path, {"etc/systemd/system/etcd.service.d/limits.conf": "[Service]\nNice=-5\n"}) == []
    files = {"etc/default/etcd": "# from a package\n", "etc/systemd/system/etcd.service": ""}
    assert files_checked(tmp_path, files) == [str(tmp_path / name) for name in files]


@pytest.mark.parametrize(
    ("name", "refusal"),
    [
        ("etc/etcd/pki/ca.pem", "host-has-certificates"),
        ("etc/etcd/pki/member-key.pem", "host-has-certificates"),
        ("etc/systemd/system/etcd.service.d/old.conf", "host-has-drop-ins"),
    ],
)
def test_a_new_cluster_refuses_existing_keys_and_overriding_drop_ins(name: str, refusal: str, tmp_path: Path) -> None:
    with pytest.raises(Problem, match=refusal):
        files_checked(tmp_path, {name: "[Service]\nExecStart=\nExecStart=/usr/bin/etcd\n"})
