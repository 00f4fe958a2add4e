"""Authentication by JWT and by client certificate: balsad and etcd accept each other's and derive the same user."""

from __future__ import annotations

import ssl
import time
import urllib.error
import urllib.request
from functools import cache
from pathlib import Path
from typing import Any

import grpc
import pytest

from balsad.server.proto import auth_pb2
from balsad.server.proto import rpc_pb2 as rpc
from tests.kit.certs.authority import Authority
from tests.kit.clients.auth_calls import AuthCalls, connect
from tests.kit.processes.servers import HeldPort, balsad, newest, program, real, start, subjects
from tests.kit.waiting import TIMEOUT_S

pytest.importorskip("jwt")
pytest.importorskip("cryptography")

from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, PublicFormat

READWRITE: Any = 2
DENIED = ("PERMISSION_DENIED", "etcdserver: permission denied")
NOBODY = ("INVALID_ARGUMENT", "etcdserver: user name is empty")
BAD_TOKEN = ("UNAUTHENTICATED", "etcdserver: invalid auth token")
PUT = rpc.PutRequest(key=b"a", value=b"1")
GET = rpc.RangeRequest(key=b"a")
OLD_REVISION = r"auth: revision in header is old|etcdserver: revision of auth store is old"


def furnish(calls: AuthCalls) -> None:
    """A user `u` who may put `a`; authentication is on."""
    calls.add_role("r", auth_pb2.Permission(permType=READWRITE, key=b"a"))
    calls.add_user("u", "pw", "r")
    calls.enable()


# Web tokens.


@cache
def key_pair(kind: str) -> tuple[bytes, bytes]:
    key: Any = rsa.generate_private_key(65537, 2048) if kind == "rsa" else ec.generate_private_key(ec.SECP384R1())
    # PKCS1 and SEC1, the forms of `openssl genrsa` of old and `openssl ecparam -genkey`.
    return (
        key.private_bytes(Encoding.PEM, PrivateFormat.TraditionalOpenSSL, NoEncryption()),
        key.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo),
    )


def jwt_option(method: str, directory: Path, *, verify_only: bool = False) -> str:
    if method.startswith("HS"):
        (directory / "key").write_bytes(b"a secret of our own")
        return f"--auth-token=jwt,sign-method={method},priv-key={directory}/key"
    private, public = key_pair("ec" if method.startswith("ES") else "rsa")
    (directory / "key").write_bytes(private)
    (directory / "key.pub").write_bytes(public)
    private_option = "" if verify_only else f",priv-key={directory}/key"
    return f"--auth-token=jwt,sign-method={method},pub-key={directory}/key.pub{private_option},ttl=5m"


@pytest.mark.real
@pytest.mark.parametrize("method", ["RS512", "PS256", "ES384", "HS256"])
def test_balsad_and_etcd_accept_each_others_jwts(method: str, tmp_path: Path) -> None:
    option = jwt_option(method, tmp_path)
    with (
        start(balsad(), tmp_path / "ours", "--bcrypt-cost=4", option) as ours,
        start(real(), tmp_path / "theirs", "--bcrypt-cost=4", option) as theirs,
        connect(ours.address) as our_calls,
        connect(theirs.address) as their_calls,
    ):
        sides = (our_calls, their_calls)
        for side in sides:
            furnish(side)
        tokens = [side.login("u", "pw") for side in sides]

        for side in sides:
            for token in tokens:
                assert side.outcome("KV/Put", PUT, token).header.revision > 1
                assert side.outcome("KV/Range", GET, authorization=token).count == 1
                assert side.outcome("KV/Put", rpc.PutRequest(key=b"b"), token) == DENIED
            assert side.outcome("KV/Put", PUT, tokens[0][:-4]) == BAD_TOKEN
            assert side.outcome("KV/Put", PUT, "abcdefghijklmnop.1") == BAD_TOKEN
        assert our_calls.outcome("KV/Range", GET, authorization=f"Bearer {tokens[1]}").count == 1

        # What a token allowed is over once users or roles have changed.
        for side, token in zip(sides, tokens, strict=True):
            side.call("Auth/RoleAdd", rpc.AuthRoleAddRequest(name="another"), side.login("root", "rpw"))
            with pytest.raises(grpc.RpcError, match=OLD_REVISION):
                side.call("KV/Put", PUT, token)
            with pytest.raises(grpc.RpcError, match=OLD_REVISION):
                side.call("KV/Range", GET, token)


@pytest.mark.real
@pytest.mark.parametrize("name", subjects())
def test_a_member_without_the_private_key_issues_no_tokens(name: str, tmp_path: Path) -> None:
    option = jwt_option("RS256", tmp_path, verify_only=True)
    with (
        start(program(name), tmp_path / "data", "--bcrypt-cost=4", option) as member,
        connect(member.address) as calls,
    ):
        furnish(calls)

        assert calls.outcome("Auth/Authenticate", rpc.AuthenticateRequest(name="u", password="pw")) == (
            "UNKNOWN",
            "auth: token signing attempted with verify-only key",
        )


# Simple tokens.


@pytest.mark.real
@pytest.mark.parametrize("name", subjects())
def test_a_simple_token_stays_valid_while_it_is_used(name: str, tmp_path: Path) -> None:
    flags = ("--bcrypt-cost=4", "--auth-token-ttl=2")
    with start(program(name), tmp_path / "data", *flags) as member, connect(member.address) as calls:
        furnish(calls)
        used, unused = calls.login("u", "pw"), calls.login("u", "pw")

        for _ in range(40):
            time.sleep(0.1)
            assert calls.outcome("KV/Put", PUT, used).header.revision > 1

        assert calls.outcome("KV/Put", PUT, unused) == BAD_TOKEN
        calls.call("Auth/UserDelete", rpc.AuthUserDeleteRequest(name="u"), calls.login("root", "rpw"))
        assert calls.outcome("KV/Put", PUT, used) == BAD_TOKEN


# Certificates.


@pytest.mark.real
@pytest.mark.parametrize("name", subjects())
def test_a_certificate_identifies_a_client_without_a_token(name: str, tmp_path: Path) -> None:
    ca = Authority()
    certificate, key = ca.issue_pem("server")
    (tmp_path / "ca.crt").write_bytes(ca.pem)
    (tmp_path / "server.crt").write_bytes(certificate)
    (tmp_path / "server.key").write_bytes(key)
    with start(program(name), tmp_path / "data", "--bcrypt-cost=4") as member, connect(member.address) as calls:
        furnish(calls)
    secure_port = HeldPort()
    secure = f"127.0.0.1:{secure_port.number}"
    flags = (
        "--client-cert-auth",
        f"--trusted-ca-file={tmp_path}/ca.crt",
        f"--cert-file={tmp_path}/server.crt",
        f"--key-file={tmp_path}/server.key",
        f"--listen-client-urls={member.client_url},https://{secure}",
    )
    with (
        start(program(name), tmp_path / "data", "--bcrypt-cost=4", *flags, like=member) as member,
        connect(member.address) as plain,
        connect(secure, ca.credentials("u")) as user,
        connect(secure, ca.credentials("root")) as root,
        connect(secure, ca.credentials("nosuch")) as foreign_server,
        connect(secure, ca.credentials("")) as nameless,
    ):
        for calls in (user, root):
            assert calls.outcome("KV/Put", PUT).header.revision > 1
            assert calls.outcome("KV/Range", rpc.RangeRequest(key=b"a")).count == 1
        assert user.outcome("KV/Put", rpc.PutRequest(key=b"b")) == DENIED
        assert user.outcome("Auth/UserList", rpc.AuthUserListRequest()) == DENIED
        assert list(root.outcome("Auth/UserList", rpc.AuthUserListRequest()).users) == ["root", "u"]
        assert foreign_server.outcome("KV/Put", PUT) == DENIED
        assert foreign_server.outcome("Maintenance/HashKV", rpc.HashKVRequest()) == ("UNKNOWN", "auth: user not found")
        assert nameless.outcome("KV/Put", PUT) == DENIED
        assert nameless.outcome("Maintenance/HashKV", rpc.HashKVRequest()) == ("UNKNOWN", "auth: user name is empty")
        assert plain.outcome("KV/Put", PUT) == NOBODY

        # A token, even an invalid one, overrides the certificate. A gateway's certificate identifies no user.
        token = user.login("u", "pw")
        assert root.outcome("KV/Put", rpc.PutRequest(key=b"b"), token) == DENIED
        assert root.outcome("KV/Put", PUT, "abcdefghijklmnop.1") == BAD_TOKEN
        assert root.outcome("KV/Put", PUT, **{"grpcgateway-accept": "*/*"}) == NOBODY

        watched = user.watch(rpc.WatchCreateRequest(key=b"a"))
        assert (watched.created, watched.canceled) == (True, False)
        assert user.watch(rpc.WatchCreateRequest(key=b"b")).canceled

        # The JSON gateway rejects a certificate with a common name. The other endpoints ignore the name.
        ignored = "CommonName of client sending a request against gateway will be ignored and not used as expected\n"
        for path in ("/v3/kv/range", "/v3beta/kv/range", "/v3/nosuch"):
            assert web(ca, tmp_path, "root", f"https://{secure}{path}") == (400, ignored)
        empty_name_error = (
            '{"error":"etcdserver: user name is empty","code":3,"message":"etcdserver: user name is empty"}'
        )
        assert web(ca, tmp_path, "", f"https://{secure}/v3/kv/range") == (400, empty_name_error)
        assert web(ca, tmp_path, "root", f"https://{secure}/version")[0] == 405
        root.outcome("Auth/AuthDisable", rpc.AuthDisableRequest())
        assert web(ca, tmp_path, "root", f"https://{secure}/v3/kv/range")[0] == 200


def web(authority: Authority, directory: Path, name: str, url: str) -> tuple[int, str]:
    """Status and body of a JSON request that presents a certificate with this common name."""
    certificate, key = authority.issue_pem(name)
    (directory / "web.crt").write_bytes(certificate)
    (directory / "web.key").write_bytes(key)
    context = ssl.create_default_context(cafile=str(directory / "ca.crt"))
    context.load_cert_chain(directory / "web.crt", directory / "web.key")
    # Without this header etcd uses the common name of its own certificate as the user name.
    request = urllib.request.Request(url, b'{"key":"YQ=="}', {"Accept": "*/*"})
    try:
        with urllib.request.urlopen(request, timeout=TIMEOUT_S, context=context) as response:
            return response.status, response.read().decode()
    except urllib.error.HTTPError as refusal:
        with refusal:
            return refusal.code, refusal.read().decode()


# What may be watched.


@pytest.mark.parametrize("name", ["balsad", "3.5"])
def test_a_watch_requires_read_permission_at_creation(name: str, tmp_path: Path) -> None:
    who = balsad() if name == "balsad" else newest(name)
    denied = "rpc error: code = PermissionDenied desc = etcdserver: permission denied"
    empty_name_error = "rpc error: code = InvalidArgument desc = etcdserver: user name is empty"
    unknown = "rpc error: code = Unauthenticated desc = etcdserver: invalid auth token"
    with start(who, tmp_path / "data", "--bcrypt-cost=4") as member, connect(member.address) as calls:
        furnish(calls)
        token = calls.login("u", "pw")

        assert not calls.watch(rpc.WatchCreateRequest(key=b"a"), token).canceled
        assert not calls.watch(rpc.WatchCreateRequest(key=b"a", range_end=b"a\0"), token).canceled
        for key, end, shown, reason in (
            (b"b", b"", token, denied),
            (b"a", b"c", token, denied),
            (b"a", b"", None, empty_name_error),
            (b"a", b"", "x.1", unknown),
        ):
            refused = calls.watch(rpc.WatchCreateRequest(key=key, range_end=end), shown)
            assert (refused.created, refused.canceled, refused.cancel_reason) == (True, True, reason)
