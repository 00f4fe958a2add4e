"""With v3 authentication enabled, /v2 admits v3's root, and v2 users if v2 authentication is also enabled.

Real etcd leaves /v2 unauthenticated in this configuration.
"""

from __future__ import annotations

import base64
import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from balsad.server.proto import rpc_pb2 as rpc
from tests.kit.clients.auth_calls import ROOT, AuthCalls, connect
from tests.kit.processes.servers import Member, balsad, fetch, start

ROOT_V3, ROOT_V2, ALICE, GUEST_V3 = "root:rpw", "root:v2pw", "alice:pw", "guest:pw"
FORM = {"Content-Type": "application/x-www-form-urlencoded"}
JSON = {"Content-Type": "application/json"}
READS = ("/v2/members", "/v2/machines", "/v2/stats/self", "/v2/stats/store", "/v2/stats/leader", "/v2/auth/enable")
NEW_MEMBER = json.dumps({"peerURLs": ["http://127.0.0.1:1"]}).encode()


@pytest.fixture
def served(tmp_path: Path) -> Iterator[tuple[Member, AuthCalls]]:
    with start(balsad(), tmp_path / "data", "--bcrypt-cost=4") as member, connect(member.address) as calls:
        calls.add_user("guest", "pw")
        calls.enable()
        yield member, calls


def ask(member: Member, who: str, method: str, path: str, body: bytes | None = None) -> int:
    """The status."""
    headers = dict(JSON if path.startswith(("/v2/members", "/v2/auth")) else FORM)
    if who:
        headers["Authorization"] = "Basic " + base64.b64encode(who.encode()).decode()
    return fetch(member.client_url + path, method, body, headers)[0]


def test_unauthenticated_clients_are_refused(served: tuple[Member, AuthCalls]) -> None:
    member, _ = served
    before = member.http("GET", "/v2/members", headers=basic(ROOT_V3))[1]

    for who in ("", "root:wrong", GUEST_V3, "nosuch:x"):
        for path in READS:
            assert ask(member, who, "GET", path) == 401, (who, path)
        assert ask(member, who, "GET", "/v2/keys") == 401
        assert ask(member, who, "PUT", "/v2/keys/a", b"value=1") == 401
        assert ask(member, who, "POST", "/v2/members", NEW_MEMBER) == 401
        assert ask(member, who, "DELETE", f"/v2/members/{before['members'][0]['id']}") == 401
        assert ask(member, who, "PUT", "/v2/auth/users/root", b'{"user":"root","password":"x"}') == 401
        assert ask(member, who, "PUT", "/v2/auth/enable", b"") == 401
    assert member.http("GET", "/v2/members", headers=basic(ROOT_V3))[1] == before


def basic(who: str) -> dict[str, str]:
    return {"Authorization": "Basic " + base64.b64encode(who.encode()).decode()}


def test_the_v3_root_user_has_full_access(served: tuple[Member, AuthCalls]) -> None:
    member, _ = served

    assert [ask(member, ROOT_V3, "GET", path) for path in READS] == [200] * len(READS)
    assert ask(member, ROOT_V3, "PUT", "/v2/keys/a", b"value=1") == 201
    assert ask(member, ROOT_V3, "GET", "/v2/keys/a") == 200
    # As far as the page itself: there is no such member.
    assert ask(member, ROOT_V3, "DELETE", "/v2/members/1") == 404


def test_v2_etcdctl_works_with_credentials(served: tuple[Member, AuthCalls]) -> None:
    member, _ = served
    env = {"ETCDCTL_API": "2"}

    assert "isLeader=true" in member.etcdctl("-u", ROOT_V3, "member", "list", env=env)
    assert member.etcdctl("-u", ROOT_V3, "set", "b", "2", env=env).strip() == "2"
    assert member.etcdctl("-u", ROOT_V3, "get", "b", env=env).strip() == "2"
    assert "nsufficient credentials" in member.etcdctl("get", "b", env=env, check=False)


def test_v2_users_coexist_with_the_v3_root_user(served: tuple[Member, AuthCalls]) -> None:
    member, calls = served
    assert ask(member, ROOT_V3, "PUT", "/v2/keys/a", b"value=1") == 201
    for name, password in (ROOT_V2.split(":"), ALICE.split(":")):
        body = json.dumps({"user": name, "password": password}).encode()
        assert ask(member, ROOT_V3, "PUT", f"/v2/auth/users/{name}", body) == 201
    role = {"role": "r", "permissions": {"kv": {"read": ["/a"], "write": []}}}
    assert ask(member, ROOT_V3, "PUT", "/v2/auth/roles/r", json.dumps(role).encode()) == 201
    assert ask(member, ROOT_V3, "PUT", "/v2/auth/users/alice", b'{"user":"alice","grant":["r"]}') == 200
    # While v2 asks nobody itself, its users are strangers.
    assert ask(member, ALICE, "GET", "/v2/keys/a") == 401
    assert ask(member, ROOT_V3, "PUT", "/v2/auth/enable", b"") == 200

    assert ask(member, ALICE, "GET", "/v2/keys/a") == 200
    assert ask(member, ALICE, "PUT", "/v2/keys/a", b"value=2") == 401
    assert ask(member, ALICE, "GET", "/v2/members") == 200
    assert ask(member, ALICE, "POST", "/v2/members", NEW_MEMBER) == 401
    for root in (ROOT_V2, ROOT_V3):
        assert ask(member, root, "PUT", "/v2/keys/a", b"value=2") == 200
        assert ask(member, root, "GET", "/v2/auth/users") == 200
    # The guest of v2 is anybody, and nobody may be that.
    assert [ask(member, "", "GET", path) for path in (*READS, "/v2/keys/a")] == [401] * (len(READS) + 1)

    # Without v3's authentication, v2 judges alone, as ever.
    calls.call("Auth/AuthDisable", rpc.AuthDisableRequest(), calls.login(*ROOT))
    assert ask(member, "", "GET", "/v2/members") == 200
    assert ask(member, "", "GET", "/v2/keys/a") == 200
    assert ask(member, ROOT_V3, "PUT", "/v2/keys/a", b"value=2") == 401
    assert ask(member, ROOT_V2, "DELETE", "/v2/auth/enable") == 200
    assert ask(member, "", "POST", "/v2/members", b"{}") == 400
