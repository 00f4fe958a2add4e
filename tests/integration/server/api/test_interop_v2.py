"""The v2 API returns the same statuses, headers and bodies on balsad and real etcd.

Values that necessarily differ are excluded from the comparison: member ids, raft indexes and timestamps.
"""

from __future__ import annotations

import http.client
import json
import random
import re
import socket
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from urllib.parse import quote, urlencode

import pytest

from tests.kit.processes.servers import HeldPort, Member, balsad, fetch, program, real, start, subjects
from tests.kit.real import need_recent
from tests.kit.waiting import TIMEOUT_S, wait_until

pytestmark = pytest.mark.real

FORM = {"Content-Type": "application/x-www-form-urlencoded"}
JSON = {"Content-Type": "application/json"}
KEPT = ("Content-Type", "X-Etcd-Index", "Allow")
Answer = tuple[int, str, dict[str, str]]


def ask(
    member: Member, method: str, path: str, body: str | None = None, headers: dict[str, str] | None = None
) -> Answer:
    data = body.encode("utf-8", "surrogateescape") if body is not None else None
    status, content, fields = fetch(member.client_url + path, method, data, headers)
    text = content.decode("utf-8", "surrogateescape")
    text = re.sub(r'"expiration":"[^"]*"', '"expiration":"T"', text)
    text = re.sub(r'"(ttl)":(-?\d+)', lambda match: f'"ttl":{round(int(match[2]) / 10)}', text)
    return status, text, {name: value for name, value in fields.items() if name in KEPT}


@pytest.fixture(scope="module")
def pair(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[Member, Member]]:
    directory = tmp_path_factory.mktemp("v2")
    # With a heartbeat of 10 ms the version of the cluster may be set later than the first request: both have been up.
    with (
        start(balsad(), directory / "ours", "--enable-v2") as ours,
        start(real(), directory / "theirs", "--enable-v2") as theirs,
    ):
        for member in (ours, theirs):
            wait_until(lambda: member.get("/version")["etcdcluster"] != "not_decided")
        yield ours, theirs


def form(**fields: Any) -> str:
    return urlencode({name.rstrip("_"): value for name, value in fields.items()})


STEPS: list[tuple[str, str, str | None]] = [
    ("GET", "/v2/keys", None),
    ("GET", "/v2/keys/", None),
    ("GET", "/v2/keys/nope", None),
    ("PUT", "/v2/keys/a", form(value="1")),
    ("PUT", "/v2/keys/a", form(value="2")),
    ("PUT", "/v2/keys/a?value=query", None),
    ("PUT", "/v2/keys/a?value=query", form(value="body first")),
    ("HEAD", "/v2/keys/a", None),
    ("GET", "/v2/keys/a?quorum=true", None),
    ("GET", "/v2/keys/a/b", None),
    ("PUT", "/v2/keys/a/b", form(value="a file is on the way")),
    ("PUT", "/v2/keys/dir/sub/leaf", form(value="x")),
    ("PUT", "/v2/keys/dir/_hidden", form(value="x")),
    ("PUT", "/v2/keys/dir", form(value="x")),
    ("PUT", "/v2/keys/dir", form(dir="true")),
    ("PUT", "/v2/keys/dir2", form(dir="true")),
    ("PUT", "/v2/keys/dir2", form(dir="true", prevExist="false")),
    ("GET", "/v2/keys/dir", None),
    ("GET", "/v2/keys/dir?recursive=true&sorted=true", None),
    ("GET", "/v2/keys/dir/_hidden", None),
    ("GET", "/v2/keys/?recursive=true&sorted=true", None),
    ("PUT", "/v2/keys/a", form(value="3", prevExist="true")),
    ("PUT", "/v2/keys/new", form(value="3", prevExist="true")),
    ("PUT", "/v2/keys/a", form(value="3", prevExist="false")),
    ("PUT", "/v2/keys/new", form(value="3", prevExist="false")),
    ("PUT", "/v2/keys/a", form(value="4", prevValue="no")),
    ("PUT", "/v2/keys/a", form(value="4", prevValue="3")),
    ("PUT", "/v2/keys/a", form(value="4", prevIndex="1")),
    ("PUT", "/v2/keys/a", form(value="4", prevValue="no", prevIndex="1")),
    ("PUT", "/v2/keys/dir", form(value="4", prevValue="no")),
    ("PUT", "/v2/keys/a", form(value="5", noValueOnSuccess="true")),
    ("POST", "/v2/keys/queue", form(value="first")),
    ("POST", "/v2/keys/queue", form(value="second", ttl="100")),
    ("POST", "/v2/keys/queue", form(dir="true", noValueOnSuccess="1")),
    ("GET", "/v2/keys/queue?sorted=true", None),
    ("DELETE", "/v2/keys/dir", None),
    ("DELETE", "/v2/keys/dir?dir=true", None),
    ("DELETE", "/v2/keys/dir2?dir=true", None),
    ("DELETE", "/v2/keys/dir?recursive=true", None),
    ("DELETE", "/v2/keys/a?prevValue=no", None),
    ("DELETE", "/v2/keys/a?prevIndex=3", None),
    ("DELETE", "/v2/keys/a?prevValue=5", None),
    ("DELETE", "/v2/keys/a", None),
    ("DELETE", "/v2/keys/", None),
    ("DELETE", "/v2/keys/?recursive=true", None),
    ("PUT", "/v2/keys/", form(value="x")),
    ("PUT", "/v2/keys/ttl", form(value="x", ttl="1000")),
    ("PUT", "/v2/keys/ttl", form(ttl="2000", refresh="true")),
    ("PUT", "/v2/keys/ttl", form(ttl="2000", refresh="true", prevExist="true")),
    ("PUT", "/v2/keys/ttl", form(value="y", ttl="2000", refresh="true")),
    ("PUT", "/v2/keys/ttl", form(refresh="true")),
    ("PUT", "/v2/keys/ttl", form(refresh="maybe")),
    ("PUT", "/v2/keys/ttl", form(value="x", ttl="")),
    ("PUT", "/v2/keys/ttl", form(value="x", ttl="soon")),
    ("PUT", "/v2/keys/ttl", form(value="x", ttl="-1")),
    ("PUT", "/v2/keys/ttl", form(value="x", ttl="99999999999999999999")),
    ("PUT", "/v2/keys/x", form(value="x", prevIndex="x")),
    ("PUT", "/v2/keys/x", form(value="x", prevIndex="")),
    ("PUT", "/v2/keys/x", form(value="x", prevValue="")),
    ("PUT", "/v2/keys/x", form(value="x", prevExist="")),
    ("PUT", "/v2/keys/x", form(value="x", dir="yes")),
    ("PUT", "/v2/keys/x?wait=true", form(value="x")),
    ("GET", "/v2/keys/x?recursive=maybe", None),
    ("GET", "/v2/keys/x?sorted=2", None),
    ("GET", "/v2/keys/x?wait=T&waitIndex=-1", None),
    ("GET", "/v2/keys/x?stream=y", None),
    ("GET", "/v2/keys/x?quorum=y", None),
    ("PUT", "/v2/keys/x?noValueOnSuccess=y", form(value="x")),
    ("PUT", "/v2/keys/x", "value=%zz"),
    ("PUT", "/v2/keys/x?value=%z", None),
    ("PUT", "/v2/keys/x", "value=1;dir=false"),
    ("PUT", "/v2/keys/" + quote("ünï/cödé <&>"), form(value='quotes " and <tags> & \u2028 and \x01')),
    ("GET", "/v2/keys/" + quote("ünï/cödé <&>"), None),
    ("PUT", "/v2/keys/bytes", "value=%ff%fe"),
    ("GET", "/v2/keys/bytes", None),
    ("PUT", "/v2/keys/a//b", form(value="x")),
    ("PUT", "/v2/keys/a/../b", form(value="x")),
    ("PUT", "/v2/keys/empty", None),
    ("GET", "/v2/keys/ttl?wait=true&waitIndex=1&recursive=true", None),
    ("PATCH", "/v2/keys/a", None),
    ("GET", "/v2/keysandmore", None),
    ("GET", "/v2/", None),
    ("GET", "/v2/nothing", None),
    ("PUT", "/v2/machines", None),
    ("POST", "/v2/stats/self", None),
    ("GET", "/v2/stats/nothing", None),
    ("PATCH", "/v2/members", None),
    ("GET", "/v2/members/nobody", None),
    ("POST", "/v2/members", "{}"),
    ("PUT", "/v2/members", "{}"),
    ("DELETE", "/v2/members", None),
    ("DELETE", "/v2/members/zz", None),
    ("DELETE", "/v2/members/1234", None),
]


def test_each_request_gets_the_same_response_as_from_etcd(pair: tuple[Member, Member]) -> None:
    need_recent()
    ours, theirs = pair
    different = []
    for method, path, body in STEPS:
        headers = FORM if body is not None else None
        actual, expected = (ask(member, method, path, body, headers) for member in (ours, theirs))
        if actual != expected:
            different.append(f"{method} {path} {body}:\n  ours   {actual}\n  theirs {expected}")
    # Equal counters show that the same requests failed. Gets are excluded, as etcd also reads its own store.
    counts = [re.sub(r'"gets\w+":\d+', "", ask(member, "GET", "/v2/stats/store")[1]) for member in (ours, theirs)]
    if counts[0] != counts[1]:
        different.append(f"stats/store: {counts[0]} {counts[1]}")
    assert not different, "\n".join(different)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(3))
def test_random_histories_get_the_same_responses_as_from_etcd(pair: tuple[Member, Member], seed: int) -> None:
    ours, theirs = pair
    rng = random.Random(seed)
    names = [f"/r{seed}/{'/'.join(rng.choices('abc_', k=rng.randint(1, 3)))}" for _ in range(12)]
    for step in range(150):
        path = "/v2/keys" + rng.choice(names)
        fields: dict[str, str] = {}
        method = rng.choice(("GET", "GET", "PUT", "PUT", "PUT", "POST", "DELETE", "HEAD"))
        for name, values in (
            ("recursive", ("true", "false")),
            ("sorted", ("true",)),
            ("dir", ("true", "false")),
            ("quorum", ("true",)),
            ("prevValue", ("1", "2")),
            ("prevIndex", (str(rng.randint(1, 400)),)),
            ("prevExist", ("true", "false")),
            ("ttl", ("1000", "")),
            ("refresh", ("true",)),
            ("noValueOnSuccess", ("true",)),
        ):
            if rng.random() < 0.12:
                fields[name] = rng.choice(values)
        if method == "GET":
            fields["sorted"] = "true"  # without it both list in an order of their own
        if method in ("PUT", "POST"):
            fields["value"] = rng.choice("123")
        text = urlencode(fields)
        if method in ("PUT", "POST"):
            responses = [ask(member, method, path, text, FORM) for member in pair]
        else:
            responses = [ask(member, method, f"{path}?{text}") for member in pair]
        assert responses[0] == responses[1], f"step {step}: {method} {path} {text}"
    assert ours is not theirs


class Waiting:
    """A GET that waits, in a thread; `lines` are what has come."""

    def __init__(self, member: Member, path: str) -> None:
        self.lines: list[str] = []
        self._connection = http.client.HTTPConnection("127.0.0.1", member.client_port.number, timeout=TIMEOUT_S)
        self._connection.request("GET", path)
        self._socket = self._connection.sock
        self.answer = self._connection.getresponse()  # the headers come at once
        self._thread = threading.Thread(target=self._read, daemon=True)
        self._thread.start()

    def _read(self) -> None:
        try:
            for line in self.answer:
                self.lines.append(re.sub(r'"expiration":"[^"]*"', '"expiration":"T"', line.decode()))
        except (OSError, http.client.IncompleteRead):
            pass
        finally:
            self.answer.close()
            self._connection.close()

    def wait_for(self, count: int) -> list[str]:
        wait_until(lambda: len(self.lines) >= count, lambda: self.lines, interval_s=0.01)
        return self.lines

    def hang_up(self) -> None:
        self._socket.shutdown(socket.SHUT_RDWR)
        self.wait_end()

    def wait_end(self) -> list[str]:
        self._thread.join(120)
        assert not self._thread.is_alive(), self.lines
        return self.lines


def test_watches_get_the_same_events_as_from_etcd(pair: tuple[Member, Member]) -> None:
    results: list[list[object]] = []
    for member in pair:
        ask(member, "PUT", "/v2/keys/w/dir/leaf", form(value="1"), FORM)
        single = Waiting(member, "/v2/keys/w/a?wait=true")
        deep = Waiting(member, "/v2/keys/w?wait=true&recursive=true")
        stream = Waiting(member, "/v2/keys/w?wait=true&recursive=true&stream=true")
        below = Waiting(member, "/v2/keys/w/dir/leaf?wait=true")
        first = int(single.answer.headers["X-Etcd-Index"])
        for method, path, body in (
            ("PUT", "/v2/keys/w/b", form(value="1")),
            ("PUT", "/v2/keys/w/_hidden", form(value="1")),
            ("PUT", "/v2/keys/w/a", form(value="1", ttl="4")),
            ("PUT", "/v2/keys/w/dir/x", form(value="1")),
            ("DELETE", "/v2/keys/w/dir?recursive=true", None),
        ):
            ask(member, method, path, body, FORM)
        # The expiry of /w/a is the last that the stream sees.
        events = stream.wait_for(5)
        stream.hang_up()
        past = ask(member, "GET", f"/v2/keys/w/b?wait=true&waitIndex={first + 1}")
        numbered = "\n".join([*single.wait_end(), *deep.wait_end(), *below.wait_end(), *events, past[1]])
        results.append(
            [
                re.sub(r'Index":(\d+)', lambda match, first=first: f'Index":{int(match[1]) - first}', numbered),
                single.answer.status,
                single.answer.headers["Content-Type"],
            ]
        )
    assert results[0] == results[1]


def wait_until_raft_has_advanced(member: Member) -> None:
    """Raft drops a membership change until it learns that the last one was applied, and etcd then never responds.

    Raft hands out a later entry only after it has learned that.
    """
    member.etcdctl("put", "advanced", "")


@pytest.mark.parametrize("who", subjects())
def test_members_are_listed_changed_and_refused(who: str, tmp_path: Path) -> None:
    absent = HeldPort()
    with start(program(who), tmp_path / "data", "--enable-v2") as member:
        listed = json.loads(ask(member, "GET", "/v2/members")[1])["members"]
        assert [(entry["name"], entry["peerURLs"], entry["clientURLs"]) for entry in listed] == [
            ("default", [member.peer_url], [member.client_url])
        ]
        own = listed[0]["id"]
        assert json.loads(ask(member, "GET", "/v2/members/leader")[1]) == listed[0]
        assert ask(member, "GET", "/v2/machines")[1] == member.client_url
        url = f"http://127.0.0.1:{absent.number}"
        bad = ask(member, "POST", "/v2/members", "{}", {"Content-Type": "text/plain"})
        assert bad[:2] == (415, '{"message":"Bad Content-Type text/plain, accept application/json"}')
        assert ask(member, "POST", "/v2/members", "nonsense", JSON)[0] == 400
        wait_until_raft_has_advanced(member)
        same = ask(member, "POST", "/v2/members", json.dumps({"peerURLs": [member.peer_url]}), JSON)
        assert same[:2] == (409, '{"message":"membership: peerURL exists"}')
        wait_until_raft_has_advanced(member)
        missing = ask(member, "PUT", "/v2/members/1234", json.dumps({"peerURLs": [url]}), JSON)
        assert missing[:2] == (404, '{"message":"No such member: 1234"}')
        wait_until_raft_has_advanced(member)
        changed = ask(member, "PUT", f"/v2/members/{own}", json.dumps({"peerURLs": [url]}), JSON)
        assert changed[:2] == (204, "")
        assert json.loads(ask(member, "GET", "/v2/members")[1])["members"][0]["peerURLs"] == [url]
        state = json.loads(ask(member, "GET", "/v2/stats/self")[1])
        assert (state["name"], state["id"], state["state"]) == ("default", own, "StateLeader")
        assert state["leaderInfo"]["leader"] == own
        assert json.loads(ask(member, "GET", "/v2/stats/leader")[1]) == {"leader": own, "followers": {}}
        # Last, because it breaks the quorum. An unstarted member's client URLs are [], not null.
        status, body, _ = ask(member, "POST", "/v2/members", json.dumps({"peerURLs": [f"{url}0"]}), JSON)
        assert status == 201, body
        assert body.endswith(f',"name":"","peerURLs":["{url}0"],"clientURLs":[]}}\n'), body
        listed = json.loads(ask(member, "GET", "/v2/members")[1])["members"]
        assert [entry["clientURLs"] for entry in listed if not entry["name"]] == [[]]


@pytest.mark.parametrize("flags", [("--enable-v2=false",), ("--v2-deprecation=write-only",)])
def test_v2_can_be_turned_off(flags: tuple[str, ...], tmp_path: Path) -> None:
    responses: list[Answer] = []
    for name, who in (("ours", balsad()), ("theirs", real())):
        with start(who, tmp_path / name, *flags) as member:
            responses.append(ask(member, "GET", "/v2/keys/a"))
            assert responses[-1][0] == 404
    assert responses[0] == responses[1]
