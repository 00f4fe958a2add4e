"""Startup flags: automatic certificates, and the identity check of a bootstrapping member."""

from __future__ import annotations

import json
import re
import ssl
import urllib.request
from pathlib import Path

import grpc
import pytest

from balsad.server.proto import health_pb2
from tests.kit.clients.v3 import connect
from tests.kit.processes.servers import Member, Program, balsad, fetch, newest, program, start, subjects
from tests.kit.waiting import TIMEOUT_S, wait_for_success, wait_until

START_S = 120.0
FORM = {"Content-Type": "application/x-www-form-urlencoded"}


@pytest.mark.real
@pytest.mark.parametrize("who", subjects())
def test_auto_tls_serves_https_and_nothing_else(who: str, tmp_path: Path) -> None:
    """Source: embed.Config.ClientSelfCert. The certificate proves nothing, so it is not checked here."""
    unverified = ssl.create_default_context()
    unverified.check_hostname = False
    unverified.verify_mode = ssl.CERT_NONE
    data_dir = tmp_path / "data"

    with start(program(who), data_dir, "--auto-tls", healthy=False) as member:
        # The usual flags say http; the client URLs that win are these.
        url = member.client_url.replace("http://", "https://")
        member.stop()
        flags = (f"--listen-client-urls={url}", f"--advertise-client-urls={url}", "--auto-tls")
        with start(program(who), data_dir, *flags, like=member, healthy=False) as again:
            assert b'"health":"true"' in _fetch_when_ready(f"{url}/health", unverified)
            with pytest.raises(OSError):
                fetch(f"{again.client_url}/health")

    assert sorted(path.name for path in (data_dir / "fixtures/client").iterdir()) == ["cert.pem", "key.pem"]
    assert (data_dir / "fixtures/client/key.pem").stat().st_mode & 0o777 == 0o600


@pytest.mark.real
@pytest.mark.parametrize("who", subjects())
def test_an_address_listed_with_and_without_tls_accepts_both(who: str, tmp_path: Path) -> None:
    unverified = ssl.create_default_context()
    unverified.check_hostname = False
    unverified.verify_mode = ssl.CERT_NONE
    with start(program(who), tmp_path / "data", healthy=False) as member:
        plain, secure = member.client_url, member.client_url.replace("http://", "https://")
        member.stop()
        for urls in (f"{plain},{secure}", f"{secure},{plain}"):
            flags = (f"--listen-client-urls={urls}", f"--advertise-client-urls={urls}", "--auto-tls")
            with start(program(who), tmp_path / "data", *flags, like=member, healthy=False):
                assert b'"health":"true"' in _fetch_when_ready(f"{secure}/health", unverified)
                assert b'"health":"true"' in _fetch_when_ready(f"{plain}/health", unverified)


@pytest.mark.real
@pytest.mark.parametrize("who", subjects())
def test_v2_deprecation_refuses_a_data_dir_with_v2_keys(who: str, tmp_path: Path) -> None:
    """Only the content of the .snap file is checked."""
    with start(program(who), tmp_path / "data", "--enable-v2", "--snapshot-count=2") as member:
        for number in range(10):
            fetch(f"{member.client_url}/v2/keys/k{number}", "PUT", b"value=x", FORM)
        wait_until(lambda: _has_saved_snapshot_with(member, b"/1/k0"), member.logs)
        member.stop()
        with start(program(who), tmp_path / "data", "--v2-deprecation=write-only", like=member, healthy=False) as again:
            assert again.process.wait(START_S) == 1
            message = "detected disallowed custom content in v2store for stage --v2-deprecation=write-only"
            assert message in again.logs()
        with start(program(who), tmp_path / "data", "--v2-deprecation=not-yet", "--enable-v2", like=member) as again:
            assert b'"value":"x"' in fetch(f"{again.client_url}/v2/keys/k0")[1]
    with start(program(who), tmp_path / "other", "--snapshot-count=2", "--v2-deprecation=write-only") as member:
        for _ in range(10):
            member.etcdctl("put", "a", "1")
        member.stop()
        with start(program(who), tmp_path / "other", "--v2-deprecation=write-only", like=member):
            pass


def _has_saved_snapshot_with(member: Member, content: bytes) -> bool:
    """A .snap file counts once it is logged as saved: a stop drops one that the WAL does not record yet."""
    indexes = re.findall(r'"saved snapshot","snapshot-index":(\d+)', member.log_path.read_text())
    paths = [path for index in indexes for path in member.data_dir.glob(f"member/snap/*-{int(index):016x}.snap")]
    return any(content in path.read_bytes() for path in paths)


def _fetch_when_ready(url: str, context: ssl.SSLContext) -> bytes:
    def read() -> bytes:
        with urllib.request.urlopen(url, timeout=TIMEOUT_S, context=context) as response:
            return bytes(response.read())

    return wait_for_success(read, OSError, url)


@pytest.mark.real
@pytest.mark.parametrize("who", subjects())
def test_a_bootstrapping_member_must_advertise_its_initial_cluster_urls(who: str, tmp_path: Path) -> None:
    """Source: ServerConfig.advertiseMatchesCluster."""
    flag = "--initial-cluster=default=http://127.0.0.1:1"
    with start(program(who), tmp_path / "data", flag, healthy=False) as member:
        assert member.process.wait(START_S) == 1

    assert "--initial-cluster has default=http://127.0.0.1:1 but missing from " in member.logs()
    assert not (tmp_path / "data/member/wal").exists()


@pytest.mark.real
@pytest.mark.parametrize("who", subjects())
def test_startup_reclaims_unused_db_space(tmp_path: Path, who: str) -> None:
    """`--experimental-bootstrap-defrag-threshold-megabytes`: at least so much, or it is left alone."""

    def db_size(member: Member) -> int:
        with connect(member.address) as v3:
            return int(v3.status().dbSize)

    with start(program(who), tmp_path / "data") as member:
        with connect(member.address) as v3:
            for at in range(6):
                v3.put(b"k%d" % at, bytes(1 << 20))
            # Once it is in the db, its pages stay there when it is gone.
            wait_until(lambda: v3.status().dbSize >= 6 << 20, timeout_s=START_S)
            v3.delete(b"k", range_end=b"l")
            v3.compact(8)
        before = db_size(member)
    flag = "--experimental-bootstrap-defrag-threshold-megabytes"
    with start(program(who), tmp_path / "data", f"{flag}=100", like=member) as member:
        assert db_size(member) == before
        assert "Skipping defragmentation" in member.logs()
    with start(program(who), tmp_path / "data", f"{flag}=2", like=member) as member:
        assert db_size(member) < before // 2
        member.etcdctl("put", "a", "1")
    with start(program(who), tmp_path / "data", like=member) as member:
        assert member.etcdctl("get", "a", "--print-value-only") == "1\n"


def _startup_log_fields(who: Program, data_dir: Path, *flags: str) -> dict[str, object]:
    with start(who, data_dir, *flags, "--max-wals=7", "--auto-compaction-retention=1h") as member:
        lines = [line for line in member.log_path.read_text().splitlines() if "starting an etcd server" in line]
    own = ("ts", "caller", "git-sha", "go-version")
    # Ports and directories differ between the members.
    return {
        name: value
        for name, value in json.loads(lines[0]).items()
        if name not in own and not name.endswith(("-dir", "-urls", "initial-cluster"))
    }


@pytest.mark.real
@pytest.mark.parametrize("line", ["3.5", "3.6", "3.7"])
def test_the_configuration_is_logged_as_by_the_etcd_release(line: str, tmp_path: Path) -> None:
    ours = _startup_log_fields(balsad(), tmp_path / "ours", f"--etcd-level={line}")
    theirs = _startup_log_fields(newest(line), tmp_path / "theirs")

    assert ours == theirs


@pytest.mark.real
def test_the_health_check_reports_a_defragmentation_when_configured(tmp_path: Path) -> None:
    """Source: etcd v3rpc/health.go. etcd's own stream may leave out a state that was short."""
    flag = "--feature-gates=StopGRPCServiceOnDefrag=true"
    with start(balsad(), tmp_path / "data", flag) as member, grpc.insecure_channel(member.address) as channel:
        states = channel.unary_stream(
            "/grpc.health.v1.Health/Watch",
            request_serializer=health_pb2.HealthCheckRequest.SerializeToString,
            response_deserializer=health_pb2.HealthCheckResponse.FromString,
        )(health_pb2.HealthCheckRequest(), timeout=120)
        assert next(states).status == health_pb2.HealthCheckResponse.SERVING
        channel.unary_unary("/etcdserverpb.Maintenance/Defragment")(b"", timeout=120)
        assert next(states).status == health_pb2.HealthCheckResponse.NOT_SERVING
        assert next(states).status == health_pb2.HealthCheckResponse.SERVING
        states.cancel()
