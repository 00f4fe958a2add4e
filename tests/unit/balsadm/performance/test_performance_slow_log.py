"""The prefixes and clients in etcd's log."""

import json
from datetime import timedelta, timezone

import pytest

from balsad.balsadm.base.redaction import redact
from balsad.balsadm.performance.slow_log import SlowLog
from tests.kit.balsadm.balsadm_kit import balsadm

LIST = r'key:"/caf\303\251/a" range_end:"/caf\303\2510" '
UPDATE = 'compare:<key:"/lock/a" > success:<request_put:<key:"/registry/pods/a/b" value_size:900 >> failure:<>'
APPLY = {"ts": "2026-01-01T08:00:00.000+0800", "msg": "apply request took too long", "prefix": ""}
LOGIN = {**APPLY, "request": 'authenticate:<name:"root" simple_token:"SecretToken" > '}
STATS = {"ts": "2026-01-01T00:00:30.5Z", "msg": "request stats", "remote": "10.0.0.9:5000"}
STEPS = ["'agreement among raft nodes'  (duration: 2s)", "trace[1] 'range keys from bolt db'  (duration: 250ms)"]
ENTRIES = [
    {**APPLY, "prefix": "read-only range ", "request": LIST, "response": "range_response_count:9 size:9000"},
    {**STATS, "response type": "/etcdserverpb.KV/Range", "request content": LIST, "response size": 9000},
    {**STATS, "msg": "trace[1] range", "detail": "{range_begin:/café/a; range_end:/café0; }", "steps": STEPS},
    {**APPLY, "request": UPDATE},
    {**STATS, "request content": 5, "response size": None},
    LOGIN,
]
LOG = "".join(f"etcd[7]: {json.dumps(entry)}\n" for entry in ENTRIES) + '{"msg":"request stats", "rem'


def test_explain_lists_each_slow_request_once():
    result = balsadm("explain", LOG, "-w", "json").json["result"]

    assert [tuple(row.values()) for row in result["logged_prefixes"] + result["logged_clients"]] == [
        ("/café/", 1, 9000, 0, 0),
        ("/registry/pods/", 0, 0, 1, 900),
        ("10.0.0.9:5000", 1, 9000, 0, 0),
    ]


def test_old_lines_and_the_wait_for_raft_are_left_out():
    prefixes = SlowLog(LOG, since=1_767_225_610).prefixes

    assert {name: load.read_s for name, load in prefixes.items()} == {"/café/": pytest.approx(0.25)}


PLAIN = f'read-only range request {json.dumps(LIST)} with result "size:9000" took too long (120.9ms) to execute'
FIELDS = json.dumps({name: ENTRIES[0][name] for name in ("prefix", "request", "response")})
CONSOLE = f"2026-01-01T00:00:00.1Z\twarn\ttxn/util.go:93\tapply request took too long\t{FIELDS}"
FORMATS = {
    "3.4 in the journal": f"2026-01-01T01:00:00+0100 n1 etcd[54]: {PLAIN}",
    "3.4 in a file": f"2026-01-01 08:00:00.123456 W | etcdserver: {PLAIN}",
    "3.4 in a pod": f"2026-01-01T00:00:00.123456789Z stderr F 2026-01-01 00:00:00.123456 W | etcdserver: {PLAIN}",
    "console": CONSOLE,
    "console in the journal": CONSOLE.replace("\t", " " * 8),
    "Docker's file": json.dumps({"log": json.dumps(ENTRIES[0]) + "\n", "stream": "stderr"}),
}


@pytest.mark.parametrize("name", FORMATS)
def test_each_log_format_has_the_prefix_and_the_time(name):
    zone = timezone(timedelta(hours=8))

    assert SlowLog(FORMATS[name], 1_767_225_590, zone).prefixes["/café/"].read_bytes == 9000
    assert SlowLog(FORMATS[name], 1_767_225_610, zone).prefixes == {}


@pytest.mark.parametrize("text", [LOGIN["request"], json.dumps(LOGIN)])
def test_the_token_of_a_slow_login_is_masked(text):
    assert redact(text) == text.replace("SecretToken", "***")


def test_the_probes_of_balsadm_are_not_counted():
    stats = {"msg": "request stats", "response type": "/etcdserverpb.KV/Range", "response size": 9, "remote": "a:1"}
    lines = [json.dumps({**stats, "request content": f'key:"{key}" count_only:true'}) for key in ("balsadm", "/app/")]

    log = SlowLog("\n".join(lines))

    assert (list(log.prefixes), log.clients["a:1"].reads) == (["/app/"], 1)
