"""What the files and the early releases of etcd say about members is only a hint."""

import subprocess

import pytest

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.base.timing import TIMING
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.operations.certs.peer_trust import require_mutual_trust
from balsad.balsadm.operations.recover.db_metadata import membership_in
from balsad.balsadm.survey.member_files.positions import read_positions
from balsad.client.sync import Client
from tests.integration.balsadm.operations.test_interop_serve_first import lose, run
from tests.kit.certs.pki import Pki
from tests.kit.hosts.recover_hosts import operated
from tests.kit.processes.servers import HeldPort, clean_environment, member_flags, real
from tests.kit.waiting import TIMEOUT_S, wait_until

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def no_data_is_small(monkeypatch, tmp_path):
    monkeypatch.setattr(TIMING, "small_data_mib", 0)
    monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path / "state"))


def position_of(data_dir):
    return read_positions([MemberHost(name="m", data_dir=str(data_dir))])[0]


@pytest.mark.long
def test_a_promoted_member_of_etcd_351_is_a_voter_with_its_name(tmp_path, monkeypatch):
    """The rebuild adds m2 as a learner. Its name is first only in the log, and then only in a .snap file."""
    with operated(tmp_path, "3.5.1", monkeypatch, "--snapshot-count=30", size=2) as cluster:
        survivor = cluster[0]
        lose(cluster[1])
        assert "join-all" in run("recover", "quorum", "--yes")["result"]["done"]

        for writes in (0, 40):
            for number in range(writes):
                cluster.put("key", str(number))
            position = position_of(survivor.data_dir)
            assert ([member.name for member in position.members].count("m2"), len(position.voters)) == (1, 2)

        survivor.stop()
        in_db_alone = membership_in(f"{survivor.data_dir}/member/snap/db").members
        assert [member.is_learner for member in in_db_alone] == [False, False]


@pytest.mark.long
def test_logins_work_at_each_member_of_etcd_351_after_its_repairs(tmp_path, monkeypatch):
    def assert_logins_work():
        for host in cluster.hosts:
            with Client([host.client_url], user="root", password="secret", timeout=TIMEOUT_S) as application:
                assert application.get("key") == b"value"

    with operated(tmp_path, "3.5.1", monkeypatch, "--bcrypt-cost=4") as cluster:
        with Client([cluster[0].client_url], timeout=TIMEOUT_S) as client:
            client.put("key", "value")
            client.auth.user_add("root", "secret")
            client.auth.user_grant_role("root", "root")
            client.auth.enable()
        wait_until(lambda: b"authEnabled\x01" in (cluster[0].data_dir / "member/snap/db").read_bytes())
        lose(cluster[1], cluster[2])

        assert "join-all" not in run("recover", "quorum", "--yes", "--user=root:secret")["result"]["done"]
        assert_logins_work()

        lose(cluster[2])
        run("recover", "member", "m3", "--yes", "--user=root:secret")
        assert_logins_work()


def test_the_db_that_a_failed_start_leaves_is_no_data(tmp_path):
    client, peer, absent = (f"http://127.0.0.1:{HeldPort().number}" for _ in range(3))
    flags = member_flags(tmp_path / "data", client, peer, f"m={peer},other={absent}")
    command = [*real().command, "--name=m", *flags, "--initial-cluster-state=existing"]
    assert subprocess.run(command, env=clean_environment(), capture_output=True, timeout=TIMEOUT_S).returncode
    assert (tmp_path / "data/member/snap/db").exists()

    position = position_of(tmp_path / "data")

    assert (position.has_files, position.has_data, position.has_never_served) == (False, False, True)


def host_with_certificates(directory, name, signer, trusted):
    (directory / name / "member").mkdir(parents=True)
    (directory / f"{name}.pem").write_text(signer.leaf(name, signer.new_key()))
    (directory / f"{name}-ca.pem").write_text("".join(pki.ca() for pki in trusted))
    url = f"https://127.0.0.1:{HeldPort().number}"
    flags = f"--initial-advertise-peer-urls={url} --peer-key-file=/key"
    flags += f" --peer-cert-file={directory}/{name}.pem --peer-trusted-ca-file={directory}/{name}-ca.pem"
    return MemberHost(name=name, peer_urls=(url,), data_dir=str(directory / name), stop="true", start=f"true {flags}")


@pytest.mark.parametrize(("signer", "trusted"), [("old", "old"), ("old", "new"), ("new", "old"), ("new", "old new")])
def test_a_member_joins_only_if_it_and_its_peers_trust_each_other(signer, trusted, tmp_path):
    cas = {"old": Pki(), "new": Pki()}
    hosts = [host_with_certificates(tmp_path, name, cas["new"], [cas["new"]]) for name in ("m1", "m2")]
    hosts.append(host_with_certificates(tmp_path, "m3", cas[signer], [cas[name] for name in trusted.split()]))

    try:
        require_mutual_trust(hosts, ["m1", "m2", "m3"])
    except Problem as problem:
        refused = problem.id, problem.facts["member"]
    else:
        refused = None

    assert refused == (None if trusted == "old new" else ("peer-untrusted", "m3"))
