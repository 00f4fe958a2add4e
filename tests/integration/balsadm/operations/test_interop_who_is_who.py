"""What the files and the early releases of etcd say about members is only a hint."""

import subprocess
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from balsad.balsadm.base.problem import NoResponse, Problem
from balsad.balsadm.base.timing import TIMING
from balsad.balsadm.cli.diagnosis import doctor
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.operations.engine.joining import refuse_dropped_writes
from balsad.balsadm.operations.engine.links import refuse_broken_links
from balsad.balsadm.operations.member_data.db_metadata import members_and_zombies
from balsad.balsadm.operations.rebuild.planning import old_hosts as rebuild_hosts
from balsad.balsadm.survey import cluster_survey
from balsad.balsadm.survey.member_files.positions import read_positions
from balsad.balsadm.texts import Texts
from balsad.client.client import Client as AsyncClient
from balsad.client.loops import SmallLoop
from balsad.client.sync import Client
from balsad.testing import Member
from tests.integration.balsadm.operations.test_interop_serve_first import lose, run, wait_until_members_are_stored
from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.certs.pki import Pki
from tests.kit.hosts.recover_hosts import operated
from tests.kit.processes.servers import HeldPort, clean_environment, member_flags, newest, real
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
        in_db_alone = members_and_zombies(f"{survivor.data_dir}/member/snap/db")[0].members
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


def install(cluster, host, program):
    host.stop()
    host.program = program
    host.write_script(cluster.initial)


@pytest.mark.long
def test_a_program_that_is_too_old_is_refused_before_any_change(tmp_path, monkeypatch):
    with operated(tmp_path, "3.6", monkeypatch) as cluster:
        wait_until_members_are_stored(cluster)
        lose(cluster[2])
        install(cluster, cluster[2], newest("3.5"))
        assert "would start as etcd 3.5" in balsadm("recover", "member", "m3", "--yes").error

        lose(cluster[1])
        refused = balsadm("recover", "quorum", "--yes")

        assert (refused.code, "m3 would start as etcd 3.5" in refused.error) == (3, True), refused.error
        assert not list(tmp_path.glob("m?/member.*"))


@pytest.mark.long
def test_a_rebuild_says_if_the_members_that_it_leaves_out_have_held_the_version_back(tmp_path, monkeypatch):
    with operated(tmp_path, "3.5", monkeypatch, size=2) as cluster:
        install(cluster, cluster[0], newest("3.6"))
        cluster[0].start()
        cluster.wait()
        lose(cluster[1])

        whole, alone = (balsadm("recover", "quorum", "--dry-run", *more) for more in ([], ["--only=m1"]))

    assert (whole.code, alone.code) == (0, 0), whole.error + alone.error
    assert ["version rises from 3.5 to 3.6" in plan.out for plan in (whole, alone)] == [False, True]


@pytest.mark.long
def test_a_quorum_that_returns_during_the_survey_needs_no_repair(tmp_path, monkeypatch):
    examine, had_quorum = cluster_survey.survey_members, []

    def examine_and_start(*args, **options):
        report = examine(*args, **options)
        had_quorum.append(report.facts.has_quorum)
        cluster[1].start()
        cluster.wait()
        return report

    with operated(tmp_path, "3.5", monkeypatch, size=2) as cluster:
        cluster[1].kill()
        monkeypatch.setattr(cluster_survey, "survey_members", examine_and_start)

        result = run("recover", "--yes")["result"]

    assert (had_quorum[:2], result["situation"], result["steps"]) == ([False, True], "healthy", [])


def test_a_rebuild_names_the_loopback_peer_url_that_has_kept_a_new_member_out(tmp_path, monkeypatch):
    monkeypatch.setattr(rebuild_hosts, "is_loopback", "127.0.0.1".__eq__)  # 127.0.0.2 stands for another host
    with operated(tmp_path, "3.5", monkeypatch, size=1) as cluster:
        with Client([cluster[0].client_url], timeout=TIMEOUT_S) as client:
            client.cluster.add([f"http://127.0.0.2:{HeldPort().number}"])

        plan = balsadm("recover", "quorum", "--dry-run")

    said = plan.out + plan.error
    assert (plan.code, said.count(f"The peer URL of m1 is {cluster[0].peer_url}")) == (0, 1), said
    assert "balsadm member move m1" in said


@pytest.mark.parametrize("version", ["3.4.20", "3.4.21", "3.5.5"])
def test_a_release_that_drops_writes_is_refused_once_another_user_than_root_must_log_in(version):
    loop = SmallLoop()

    def check(member, version, **login):
        client = loop.run(AsyncClient([member.url], loop=loop, **login).connect())
        try:
            cluster = ClusterClient(client, loop, SimpleNamespace(timeout_s=TIMEOUT_S))
            refuse_dropped_writes(cluster, MemberHost(name="m4"), version)
        finally:
            loop.run(client.close())

    root = {"user": "root", "password": "secret"}
    with Member("--bcrypt-cost=4") as member, Client([member.url], timeout=TIMEOUT_S) as client:
        for user in ("root", "application"):
            client.auth.user_add(user, "secret")
        client.auth.user_grant_role("root", "root")
        check(member, version)
        client.auth.enable()
        check(member, "3.5.6", **root)
        with pytest.raises(Problem) as refused:
            check(member, version, **root)
        with Client([member.url], timeout=TIMEOUT_S, **root) as admin:
            admin.auth.user_delete("application")
        check(member, version, **root)

    assert (refused.value.id, refused.value.code) == ("release-drops-writes", 3)


def test_a_doctor_that_times_out_twice_does_not_advise_itself(monkeypatch):
    url = f"http://127.0.0.1:{HeldPort().number}"
    examine = Mock(side_effect=NoResponse("no-answer", endpoints=url))
    monkeypatch.setattr(doctor, "examine", examine)

    done = balsadm("doctor", f"--endpoints={url}")

    said = done.out + done.error
    assert (done.code, examine.call_count) == (1, 2)
    assert "timed out" in said and "recover --dry-run" in said and "doctor" not in said, said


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
        refuse_broken_links(Texts("en"), hosts, ["m1", "m2", "m3"])
    except Problem as problem:
        refused = problem.id, problem.facts["member"]
    else:
        refused = None

    assert refused == (None if trusted == "old new" else ("peer-untrusted", "m3"))


@pytest.mark.long
def test_a_start_that_has_failed_is_not_advised_as_if_it_were_new(tmp_path, monkeypatch):
    def failure_times(command):
        situations = [finding["facts"].get("situation") for finding in run(command, code=1)["findings"]]
        return [situation.get("failed_at") for situation in situations if situation]

    with operated(tmp_path, "3.5", monkeypatch, size=1) as cluster:
        cluster[0].kill()
        cluster[0].flags = ["--no-such-flag"]
        cluster[0].write_script(cluster.initial)
        assert not any(failure_times("doctor"))

        assert balsadm("recover", "--yes").code == 1

        assert any(failure_times("doctor"))
        assert any(failure_times("status"))
        cluster[0].flags = []
        cluster[0].write_script(cluster.initial)
        run("recover", "--yes")
        assert not list((cluster.state / "failed").iterdir())
