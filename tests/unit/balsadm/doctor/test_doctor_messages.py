"""`balsadm explain` covers every error in etcd's table, and those that Kubernetes operators encounter."""

from __future__ import annotations

import json
import re
from pathlib import Path

import pytest

from balsad.balsadm.commands import make_root
from balsad.balsadm.survey.logs.log_ranking import rank_messages
from balsad.balsadm.survey.logs.messages import api_errors, catalogue, find_messages, id_of, may_be_unrelated, nearest
from balsad.balsadm.texts.en.messages import TEXTS as ENGLISH
from balsad.balsadm.texts.zh.messages import TEXTS as CHINESE
from balsad.errors import RequestError, status_text
from tests.kit.balsadm.balsadm_kit import balsadm

GUIDE = [
    # A backup, and the way back.
    ("Error: snapshot must be requested to one selected node, not multiple [a:2379 b:2379]", "snapshot-of-several"),
    ('Error: data-dir "/data/etcd/data" not empty or could not be read', "restore-not-empty"),
    ("Error: snapshot missing hash but --skip-hash-check=false", "snapshot-without-hash"),
    ("Error: expected sha256 [1 2 3], got [4 5 6]", "snapshot-damaged"),
    ("Error: couldn't find local name \"etcd01\" in the initial cluster configuration", "name-not-in-cluster"),
    ("--initial-cluster has etcd-m2=http://10.0.0.32:2380 but missing from "
     "--initial-advertise-peer-urls=https://10.0.0.32:2380", "advertised-urls-differ"),
    ("Error: unknown flag: --ca-file", "other-api"),
    ("No help topic for 'put'", "other-api"),
    ("Error:  client: etcd cluster is unavailable or misconfigured; error #0: EOF", "cluster-unavailable"),
    # One member is dead.
    ("f1bc007d404a1fee, unstarted, , http://10.0.0.32:2380, , false", "member-unstarted"),
    ("2021-02-10 17:32:10.747 C | etcdmain: member f1ec1f6015c9d4a4 has already been bootstrapped",
     "already-bootstrapped"),
    ('{"level":"panic","ts":"2021-02-10T17:32:10Z","caller":"raft/log.go:251","msg":"tocommit(8) is out of range '
     '[lastIndex(3)]. Was the raft log corrupted, truncated, or lost?"}', "log-lost"),
    ('{"level":"fatal","msg":"discovery failed","error":"error validating peerURLs {ClusterID:7763ba8f3602 Members:'
     '[&{ID:1ffab5c9fbd3e060}]}: member count is unequal"}', "member-count-unequal"),
    ("Error: etcdserver: Peer URLs already exists", "peer-url-exist"),
    ("Error: etcdserver: unhealthy cluster", "unhealthy"),
    ('{"level":"error","msg":"data-dir used by this member must be removed"}', "member-removed"),
    ("https://10.0.0.33:2379 is unhealthy: failed to commit proposal: context deadline exceeded", "endpoint-unhealthy"),
    ('conflicting environment variable "ETCD_NAME" is shadowed by corresponding command-line flag '
     "(either unset environment variable or unset flag)", "flag-shadowed"),
    ('{"level":"warn","msg":"prober detected unhealthy status","remote-peer-id":"f1ec","error":"dial tcp"}',
     "peer-lost"),
    ("dial tcp 10.0.0.33:2379: connect: connection refused", "connection-refused"),
    ("x509: certificate is valid for 10.0.0.31, 127.0.0.1, not 10.0.0.34", "certificate-names"),
    ("x509: certificate signed by unknown authority", "authority-unknown"),
    ("x509: certificate has expired or is not yet valid: current time 2026-01-01", "certificate-expired"),
    # The majority is lost; two clusters.
    ("etcdserver: no leader", "no-leader"),
    ('{"level":"fatal","msg":"failed to start","error":"cannot fetch cluster info from peer urls: could not retrieve '
     'cluster information from the given URLs"}', "no-cluster-information"),
    ("rafthttp: request cluster ID mismatch (got 7763ba8f3602 want 1ffab5c9fbd3e060)", "cluster-id-mismatch"),
    ("checkInitialHashKV failed: 8e9e05c52164694d found data inconsistency with peers", "data-inconsistent"),
    # The database is full.
    ("Error: etcdserver: mvcc: database space exceeded", "no-space"),
    ("memberID:13803658152347727308 alarm:NOSPACE ", "no-space"),
    ("Error: compaction command needs 1 argument", "compact-needs-revision"),
    ("Error: etcdserver: mvcc: required revision has been compacted", "compacted"),
    # A namespace that stays.
    ("test                   Terminating   4h51m", "namespace-terminating"),
]  # fmt: skip


def ranked(text: str) -> list[str]:
    return [logged.message.id for logged in rank_messages(text)]


def commands(text: str) -> list[str]:
    return sorted(re.findall("`.*?`", text))


def test_each_message_is_explained_in_both_languages_with_the_same_commands() -> None:
    wanted = {f"{kind}.{id}" for id in catalogue() for kind in ("means", "do")}

    assert wanted == ENGLISH.keys() == CHINESE.keys()
    assert [id for id in wanted if commands(ENGLISH[id]) != commands(CHINESE[id])] == []


@pytest.mark.parametrize("error", api_errors(), ids=id_of)
def test_each_etcd_error_is_recognised_in_every_format(error: type[RequestError]) -> None:
    texts = [
        f"Error: {error.message}",
        status_text(error.code, error.message),
        json.dumps({"level": "warn", "msg": "retrying of unary invoker failed", "error": error.message}),
        f"E0210 17:32:10.747 storage.go:12] {error.message.removeprefix('etcdserver: ')}\n",
    ]
    for text in texts:
        assert id_of(error) in [message.id for message in find_messages(text)], text


@pytest.mark.parametrize(("text", "id"), GUIDE)
def test_the_messages_of_the_guide_are_recognised(text: str, id: str) -> None:
    assert find_messages(text)[0].id == id


FATAL = [
    ("panic: page 4711 already freed", "database-broken"),
    ("panic: freepages: failed to get all reachable pages (page 3: multiple references)", "database-broken"),
    ("panic: invalid page type: 27: 10", "database-broken"),
    ("panic: assertion failed: Page expected to be: 5, but self identifies as 0", "database-broken"),
    ('{"level":"fatal","msg":"failed to open WAL","error":"wal: file not found"}', "log-missing"),
    ('{"level":"fatal","msg":"failed to read WAL, cannot be repaired","error":"unexpected EOF"}', "log-broken"),
    ("panic: 8e9e05c52164694d state.commit 120 is out of range [0, 0]", "log-lost"),
    ("database file (/var/lib/etcd/member/snap/db) of the backend is missing", "database-missing"),
    ('{"level":"error","msg":"illegal v2store content"}', "v2-content"),
    ("flag provided but not defined: -enable-v2", "flag-unknown"),
    ("flag provided but not defined: -cacert", "other-api"),
    ("invalid downgrade; server version is lower than determined cluster version", "version-incompatible"),
    ("listen tcp 10.0.0.9:2380: bind: cannot assign requested address", "address-not-local"),
    ('"msg":"failed to commit tx","error":"write /d/member/snap/db: input/output error"', "write-failed"),
    ('"msg":"failed to commit tx","error":"write /d/member/snap/db: no space left on device"', "disk-full"),
    ('"msg":"failed to open database","error":"open /d/member/snap/db: permission denied"', "data-dir-not-accessible"),
    ('"msg":"failed to open WAL","error":"fileutil: file already locked"', "file-locked"),
    ('"msg":"db file is flocked by another process, or taking too long"', "database-not-opened"),
    ('"error":"cannot detect storage schema version: missing confstate information"', "schema-undetected"),
    (
        '"msg":"discovery failed","error":"cannot listen on TLS for [::]:2380: KeyFile and CertFile are not presented"',
        "tls-without-key-pair",
    ),
    (
        '"msg":"failed to open database","error":"read /d/db: structure needs cleaning"',
        "file-system-damaged",
    ),
    ('"msg":"discovery failed","error":"open /etc/etcd/ssl/etcd-key.pem: permission denied"', "file-not-accessible"),
    ("Error: open client.key: permission denied", "file-not-accessible"),
    ("cannot access data directory: open /d/.touch: permission denied", "data-dir-not-accessible"),
    ("etcd.service: Failed at step EXEC spawning /usr/local/bin/etcd: Permission denied", "unit-not-started"),
    ("etcd.service: Main process exited, code=exited, status=217/USER", "unit-not-started"),
    ("cannot access data directory: open /d/.touch: read-only file system", "read-only-disk"),
    ("panic: removed all voters", "no-voter-left"),
    ("panic: no lessor to attach lease", "lease-without-lessor"),
    ('"msg":"discovery failed","error":"membership: too many learner members in cluster"', "learners-at-start"),
    ("systemd[1]: etcd.service: start operation timed out. Terminating.", "unit-timeout"),
    ("systemd[1]: etcd.service: A process of this unit has been killed by the OOM killer.", "out-of-memory"),
    ("Error: unknown flag: --data-dir", "restore-moved"),
    ("etcdserver: mvcc: database\n  space exceeded", "no-space"),
]


@pytest.mark.parametrize(("text", "id"), FATAL)
def test_a_fatal_message_is_explained_by_its_cause_alone(text: str, id: str) -> None:
    assert ranked(text) == [id]


@pytest.mark.parametrize("id", ["log-lost", "log-broken", "log-missing", "database-broken", "database-missing"])
def test_the_advice_for_damaged_data_names_the_salvage_command(id: str) -> None:
    assert "`balsadm recover data`" in ENGLISH[f"do.{id}"]


@pytest.mark.parametrize("name", ["error-messages.md", "error-messages.zh.md"])
def test_the_messages_of_the_manual_are_recognised(name: str) -> None:
    manual = (Path(__file__).parents[4] / "docs/guides" / name).read_text()
    cells = re.findall(r"^\| `([^|]+)` \|", manual, re.MULTILINE)

    assert len(cells) > 15
    assert [cell for cell in cells if not find_messages(cell)] == []


def test_each_message_in_a_log_is_explained_once() -> None:
    lines = [GUIDE[10][0], GUIDE[11][0], "2021-02-10 17:32:11 I | raft: started", GUIDE[10][0]]

    assert [message.id for message in find_messages("\n".join(lines))] == ["already-bootstrapped", "log-lost"]


@pytest.mark.parametrize("text", ["", "started streaming with peer 8e9e05c52164694d", "ready to serve client requests"])
def test_lines_without_a_problem_are_not_explained(text: str) -> None:
    assert find_messages(text) == []


def test_an_unknown_text_suggests_the_nearest() -> None:
    near = nearest("databse space exeeded")
    assert near is not None
    assert near.id == "no-space"

    result = balsadm("explain", "databse space exeeded", "--lang=en")
    assert (result.code, result.out, result.error.count("\n")) == (1, "", 1)
    assert "balsadm explain no-space" in result.error
    assert balsadm("explain", "no-space", "--lang=en").code == 0

    nothing = balsadm("explain", "quux", "--lang=en")
    assert (nothing.code, nothing.error.count("\n")) == (1, 1)


def test_a_message_may_start_with_a_flag_and_span_arguments() -> None:
    text = "--advertise-client-urls is required when --listen-client-urls is set explicitly"

    assert balsadm("explain", text, "-w", "json").json["result"]["messages"][0]["id"] == "advertise-needed"
    assert (
        balsadm("explain", *["etcdserver:", "no", "leader"], "-w=json").json["result"]["messages"][0]["id"]
        == "no-leader"
    )


def test_the_tail_of_a_log_file_is_searched(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("balsad.balsadm.cli.diagnosis.explain._LOG_BYTES_MAX", 1000)
    usual = '{"level":"info","msg":"kvstore restored","current-rev":1}\n'
    log = tmp_path / "etcd.log"
    log.write_text("etcdserver: no leader\n" + usual * 100 + "etcdserver: mvcc: database space exceeded\n")

    messages = balsadm("explain", log, "-w", "json").json["result"]["messages"]

    assert [message["id"] for message in messages] == ["no-space"]


@pytest.mark.parametrize("text", ["404 page not found", "failed to read URL", "user failed to open the database"])
def test_a_text_that_only_shares_words_with_a_message_gets_no_suggestion(text: str) -> None:
    assert nearest(text) is None


def test_each_command_of_balsadm_that_is_advised_exists() -> None:
    advised = {match for text in ENGLISH.values() for match in re.findall(r"`balsadm ([a-z0-9 ]+)", text)}
    root = make_root()

    assert "recover member" in {command.strip() for command in advised}
    for command in advised:
        found_command, _ = root.find(command.split())
        assert found_command.run, command


def test_the_cause_of_a_server_exit_is_listed_first() -> None:
    log = """{"level":"warn","msg":"lost TCP streaming connection with remote peer"}
{"level":"warn","msg":"rejected connection","error":"remote error: tls: bad certificate"}
{"level":"warn","msg":"slow fdatasync"}
{"level":"panic","msg":"failed to open database","error":"invalid database"}
panic: failed to open database
goroutine 131 [running]:"""

    assert ranked(log) == [
        "database-broken",
        "disk-slow",
        "certificate-refused",
    ]


def test_a_panic_that_repeats_a_fatal_line_does_not_suggest_damage() -> None:
    crash = """
etcd[7]: {"level":"panic","msg":"failed to open database","error":"open /d/member/snap/db: permission denied"}
etcd[7]: panic: failed to open database
etcd[7]: goroutine 131 [running]:
"""

    assert ranked(2 * crash) == ["data-dir-not-accessible"]


def test_an_orderly_shutdown_is_not_explained_as_a_fault() -> None:
    log = """{"level":"info","msg":"skipped leadership transfer; local server is not leader"}
{"level":"warn","msg":"rejected connection on peer endpoint","error":"read tcp: use of closed network connection"}
{"level":"fatal","msg":"discovery failed","error":"walpb: crc mismatch"}"""

    assert ranked(log) == ["log-broken"]


@pytest.mark.parametrize(
    ("text", "id"),
    [
        ("sync_data(): waitdir [/apisix/routes] err: compacted, will read the configuration again", "watch-compacted"),
        ('{"level":"fatal","msg":"range failed to find revision pair"}', "database-broken"),
        ('{"level":"panic","msg":"failed to update; member unknown"}', "membership-broken"),
        ('{"level":"fatal","msg":"failed to purge wal file"}', "write-failed"),
        ('{"level":"fatal","msg":"discovery failed","error":"something new"}', "start-failed"),
        ('{"level":"fatal","msg":"discovery failed","error":"bind: address already in use"}', "address-in-use"),
        ('{"level":"fatal","msg":"failed to begin tx","error":"no space left on device"}', "disk-full"),
    ],
)
def test_only_the_most_specific_cause_in_a_line_is_explained(text: str, id: str) -> None:
    assert [message.id for message in find_messages(text)] == [id]


def log_line(time: str, text: str, level: str = "warn") -> str:
    return json.dumps({"level": level, "ts": f"2026-03-{time}:00.000Z", "msg": text}) + "\n"


ROUTINE = ("lost TCP streaming connection with remote peer", "apply request took too long", "rejected connection")


def test_a_cause_precedes_the_routine_warnings_around_it() -> None:
    routine = "".join(log_line("05T10:00", text) for text in ROUTINE)

    assert ranked(routine + log_line("05T10:00", "x509: certificate has expired or is not yet valid") + routine) == [
        "certificate-expired",
        "certificate-refused",
        "peer-lost",
    ]


def test_an_exit_before_a_successful_start_is_past() -> None:
    log = log_line("05T10:00", "no space left on device", "fatal")
    log += log_line("05T10:01", "ready to serve client requests", "info") + log_line("05T10:02", "slow fdatasync")

    assert [(logged.message.id, logged.is_past) for logged in rank_messages(log)] == [
        ("disk-slow", False),
        ("disk-full", True),
    ]


def test_a_cause_of_days_ago_is_past_unless_it_is_an_alarm() -> None:
    log = log_line("02T08:00", "certificate signed by unknown authority") + log_line("02T09:00", "alarm:NOSPACE")
    log += "".join(log_line(f"05T10:{minute:02}", "slow fdatasync") for minute in range(60))

    messages = rank_messages(log)

    assert [logged.message.id for logged in messages] == ["no-space", "disk-slow", "authority-unknown"]
    assert (messages[1].count, str(messages[1].last_seen)) == (60, "2026-03-05 10:59:00")


@pytest.mark.parametrize(("minutes", "expected"), [(range(40), []), ([0] * 40, ["certificate-names"])])
def test_only_frequent_rejections_are_blamed_on_the_certificate_of_a_peer(minutes, expected) -> None:
    rejection = "rejected connection on peer endpoint: x509: certificate is valid for 127.0.0.1, not 10.0.0.1"
    log = log_line("05T09:59", "configuring peer listeners")
    log += "".join(log_line(f"05T10:{minute:02}", rejection) for minute in minutes)

    assert ranked(log) == expected


POSTED = [
    ('"failed to verify flags","error":"error converting YAML to JSON: yaml: line 2: found', "config-file-invalid"),
    ('"failed to verify flags","error":"error unmarshaling JSON: while decoding JSON', "config-file-invalid"),
    ("W | etcdserver: failed to send out heartbeat on time (exceeded the 100ms timeout for 1.2s)", "disk-slow"),
    ("code = ResourceExhausted desc = grpc: received message larger than max (5 vs. 4)", "message-too-large"),
    ("[lua] config_etcd.lua:568: no healthy etcd endpoint available, next retry after 2s", "apisix-no-endpoint"),
    ('Failed to get list of machines from http://a:2379/v2: EtcdException("Bad response : 404 page not found")',
     "v2-api-off"),
    ('http://a:2379 "GET /v2/machines HTTP/1.1" 404 19', "v2-api-off"),
    ("Failed to get list of machines from http://a:2379/v3: <Unknown error: '404 page not found'>", "gateway-off"),
    ("INFO: demoting self because DCS is not accessible and I was a leader", "patroni-demoted"),
    ('[ERROR] ["Proxy disconnected from etcd, process will exit"]', "milvus-session-lost"),
    ("etcd cluster join failed: duplicate node name found, please use a unique name", "k3s-duplicate-node"),
    ("[-]etcd failed: reason withheld", "apiserver-no-etcd"),
    ("panic: unmarshal should never fail (proto: wrong wireType = 6 for field Sorted)", "entry-undecodable"),
    ('{"level":"panic","msg":"two member with same name found"}', "duplicate-name"),
    ('rejected connection from "10.0.0.2:4" (tls: "10.0.0.2" does not match any of DNSNames ["a"])',
     "certificate-names"),
    ('"msg":"rejected connection","error":"x509: certificate is valid for 10.0.0.1, not 10.0.0.2"',
     "certificate-names"),
]  # fmt: skip


@pytest.mark.parametrize(("text", "id"), POSTED)
def test_a_posted_line_is_explained_by_its_cause_alone(text: str, id: str) -> None:
    assert ranked(text) == [id]


def test_the_cause_precedes_an_application_that_cannot_reach_etcd() -> None:
    assert ranked("Unable to create storage backend: x509: certificate has expired or is not yet valid") == [
        "certificate-expired",
        "apiserver-no-etcd",
    ]


@pytest.mark.parametrize(
    ("text", "is_doubtful"),
    [
        ("nginx: [emerg] bind() to 0.0.0.0:80 failed (98: Address already in use)", True),
        ("listen tcp 127.0.0.1:2380: bind: address already in use", False),
        ("Error communicating with DCS: 'Consul is not responding properly'", True),
        ("mvcc: database space exceeded", False),
    ],
)
def test_a_message_of_any_program_is_doubtful_without_a_sign_of_etcd(text: str, is_doubtful: bool) -> None:
    (message,) = find_messages(text)

    assert may_be_unrelated(message, text) is is_doubtful
