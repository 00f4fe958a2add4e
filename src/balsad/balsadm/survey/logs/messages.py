"""Recognition of etcd's messages: its API errors, and the log lines of its server and tools.

A phrase is found in any surrounding text: a JSON or plain log line, a client's error, a pasted screen.
`*` stands for names, IDs and numbers.

    found('{"level":"fatal","msg":"...","error":"member 8e9e05c52164694d has already been bootstrapped"}')
    -> [Message("already-bootstrapped", "member * has already been bootstrapped")]
"""

from __future__ import annotations

import difflib
import re
from dataclasses import dataclass
from functools import cache
from typing import Final

from balsad import errors
from balsad.balsadm.survey.logs.application_messages import APPLICATION_PHRASES
from balsad.errors import RequestError

SHOWN_MAX: Final = 3
_WORD_LIKENESS: Final = 0.8
_NEAR_CHARACTERS_MAX: Final = 200

_WRAPPERS: Final = frozenset({"write-failed", "log-broken", "log-missing", "database-broken"})
_ENVIRONMENT: Final = frozenset(
    {"disk-full", "file-locked", "too-many-files", "file-system-damaged", "read-only-disk"}
    | {"data-dir-not-accessible", "file-not-accessible"}
)
"""etcd reports these inside messages such as "failed to open database". The data is then not damaged."""
_OF_ANY_PROGRAM: Final = _ENVIRONMENT | {
    *("address-in-use", "connection-refused", "deadline-exceeded", "patroni-no-etcd", "message-too-large"),
    *("authority-unknown", "certificate-expired", "certificate-names", "certificate-refused"),
}
_SIGN_OF_ETCD: Final = re.compile(r"(?i)etcd|balsad|raft|\bmember\b|:23(79|80)\b")
_DENIALS: Final = (
    "unit-not-started",
    "read-only-disk",
    "data-dir-not-accessible",
    "file-not-accessible",
    "permission-denied",
)
"""All of these describe a denied access. Only the first one that a text has is explained."""
_SUPERSEDED: Final = {
    "certificate-names": ("certificate-refused",),
    "plain-for-tls": ("certificate-refused",),
    "proxy-in-the-way": ("peer-lost", "connection-refused"),
    "duplicate-name": ("advertised-urls-differ",),
    "v2-api-off": ("patroni-no-etcd", "cluster-unavailable"),
    "gateway-off": ("patroni-no-etcd",),
}
"""By message, those that only repeat it less exactly if the same text has them."""
GENERIC: Final = frozenset({"start-failed", "internal-error"})
"""Explained only if the text has no other known message."""

PHRASES: Final[dict[str, tuple[str, ...]]] = {
    # A member does not start, or not in the cluster it should.
    "already-bootstrapped": ("member * has already been bootstrapped",),
    "log-lost": (
        "tocommit(*) is out of range",
        "Was the raft log corrupted, truncated, or lost",
        "state.commit * is out of range",
        "applied(*) is out of range",
        "missing log entry [last:",
        "conflict with committed entry",
        "is out of bound lastindex",
        "exceeds the last WAL entry index",
        "the log ends with entry * but",
        "unexpected committed entry index",
        "unexpected leader snapshot from outdated index",
    ),
    "member-count-unequal": ("member count is unequal",),
    "peer-urls-differ": ("PeerURLs: no match found for existing member", "unmatched member while checking PeerURLs"),
    "member-removed": (
        "data-dir used by this member must be removed",
        "the member has been permanently removed from the cluster",
        "because it was removed",
    ),
    "data-inconsistent": ("found data inconsistency with peers", "alarm:CORRUPT"),
    "name-not-in-cluster": ("couldn't find local name * in the initial cluster configuration",),
    "advertised-urls-differ": (
        "but missing from --initial-advertise-peer-urls",
        "but missing from --initial-cluster=",
    ),
    "duplicate-name": (
        "two member with same name found",
        "two members with the given name * exist",
        "--initial-cluster has *,* but missing from --initial-advertise-peer-urls",
        "but missing from --initial-advertise-peer-urls=* (len(*) != len(*))",
    ),
    "duplicate-url": ("has duplicate url",),
    "no-cluster-information": (
        "could not retrieve cluster information from the given URLs",
        "cannot fetch cluster info from peer urls",
    ),
    "flag-shadowed": ("is shadowed by corresponding command-line flag", "conflicting environment variable"),
    "flag-unknown": ("flag provided but not defined",),
    "flag-invalid": ("invalid value * for flag", "invalid value * for ETCD_*:", "invalid boolean value * for"),
    "v2-content": (
        "illegal v2store content",
        "detected disallowed custom content in v2store",
        "detected disallowed v2 WAL",
    ),
    "version-incompatible": (
        "invalid downgrade; server version",
        "cluster cannot be downgraded",
        "incompatible with current running cluster",
        "cannot downgrade storage",
        "cannot create migration plan",
        "changing major storage version is not supported",
    ),
    "address-in-use": ("address already in use",),
    "address-not-local": ("cannot assign requested address",),
    "data-dir-not-accessible": (
        "cannot access data directory",
        "cannot access member directory",
        "cannot write to member directory",
        "cannot write to WAL directory",
        "failed to list data directory",
        "member/* permission denied",
    ),
    "file-not-accessible": (
        "open *: permission denied",
        "stat /*: permission denied",
        "mkdir *: permission denied",
        "[Errno 13] Permission denied",
    ),
    "unit-not-started": (
        "Failed at step * spawning",
        "Failed to locate executable",
        "status=200/CHDIR",
        "status=203/EXEC",
        "status=216/GROUP",
        "status=217/USER",
        "status=226/NAMESPACE",
    ),
    "data-dir-ambiguous": ("both member and proxy directories exist",),
    "listen-needs-ip": ("expected IP in URL for binding",),
    "advertise-needed": ("--advertise-client-urls is required when --listen-client-urls is set explicitly",),
    "election-too-short": ("should be at least as 5 times as",),
    "file-locked": (
        "cannot lock the database file",
        "file already locked",
    ),
    "database-not-opened": ("db file is flocked by another process", "another etcd process is using"),
    "tls-without-key-pair": (
        "must be provided for client url * with HTTPS scheme",
        "KeyFile and CertFile are not presented",
        "KeyFile and CertFile must both be present",
        "ClientKeyFile and ClientCertFile must both be present",
    ),
    "schema-undetected": ("missing confstate", "missing term information", "cannot detect storage schema version"),
    "flags-ignored": ("other configuration command line flags and environment variables will be ignored",),
    "stopped-by-signal": ("received signal; shutting down", "received terminated signal, shutting down"),
    "log-broken": (
        "crc mismatch",
        "max entry size limit exceeded",
        "failed to read WAL",
        "failed to repair WAL",
        "wal: slice bounds out of range",
        "wal: conflicting metadata found",
        "unexpected block type",
        "read wal error",
        "failed to unmarshal raft entry",
        "failed to unmarshal confChangeContext",
        "failed to parse WAL",
        "unknown entry type; must be either",
    ),
    "log-missing": (
        "wal: file not found",
        "wal: snapshot not found",
        "wal: snapshot mismatch",
        "do not increase continuously",
        "failed to open WAL",
        "open wal error",
        "but * has no log",
    ),
    "database-broken": (
        "invalid database",
        "failed to open database",
        "file size too small",
        "page * is broken",
        "failed to get all reachable pages",
        # bbolt's panics.
        "page * already freed",
        "invalid page type",
        "invalid freelist page",
        "invalid meta pages",
        "above high water mark",
        "cannot free page 0 or 1",
        "misplaced bucket header",
        "inline bucket non-zero page access",
        "was allocated by the same transaction",
        "assertion failed: Page expected to be",
        "has unexpected type/flags",
        "checksum error",
        "a valid meta page in page 0 or 1",
        # Records that etcd cannot decode.
        "failed to unmarshal mvccpb.KeyValue",
        "mvcc: cannot unmarshal event",
        "failed to Unmarshal lease proto item",
        "lease ID must be 8-byte",
        "invalid revision length",
        "with an unexpected smaller revision",
        "failed to restore mvcc store",
        "range failed to find revision pair",
        "got an unexpected empty keyIndex",
        "got an unexpected non-empty generations",
        "failed to tombstone an existing key",
        "failed to find a bucket",
        "failed to unmarshal authpb",
        "failed to unmarshal member",
        "failed to unmarshal downgrade information",
        "Cannot unmarshal confState",
        "couldn't read members from backend",
        "when getting cluster version from backend",
        "downgrade target version from backend",
        "failed to restore alarm store",
    ),
    "database-missing": (
        "failed to find database snapshot file",
        "failed to find [SNAPSHOT-INDEX].snap.db",
        "snapshot file doesn't exist",
        "failed to recover v3 backend from snapshot",
        "recovering backend from snapshot error",
        "failed to open snapshot backend",
        "database file (*) of the backend is missing",
        "does not match with snapshot (index",
        "is older than snapshot index",
        "the database of the received snapshot is missing",
    ),
    "write-failed": (
        "failed to save Raft hard state and entries",
        "failed to save Raft snapshot",
        "failed to commit tx",
        "failed to create WAL",
        "failed to save hard state and entries",
        "failed to save snapshot",
        "failed to sync Raft snapshot",
        "failed to create snapshot directory",
        "failed to purge * file",
        "failed to release Raft wal",
        "failed to release wal",
        "failed to rename tmp database",
        "failed to rename WAL",
        "failed to close WAL",
        "failed to close tmp database",
        "failed to close database",
        "failed to close old backend",
        "failed to close Raft storage",
        "the member cannot go on",
        "the member cannot continue",
        "input/output error",
        "the process that syncs the log is gone",
        "pwrite: wrote * of * bytes",
    ),
    "read-only-disk": ("read-only file system",),
    "entry-undecodable": ("unmarshal should never fail", "panic: proto:"),
    "file-system-damaged": ("structure needs cleaning",),
    "out-of-memory": (
        "killed by the OOM killer",
        "Failed with result 'oom-kill'",
        "Out of memory: Killed process",
        "OOMKilled",
        "runtime: out of memory",
    ),
    "no-voter-left": ("removed all voters",),
    "lease-without-lessor": ("no lessor to attach lease",),
    "learners-at-start": (
        "membership: too many learner members in cluster",
        "discovery failed*too many learner members in cluster",
    ),
    "unit-timeout": ("operation timed out. Terminating", "timed out. Terminating", "timed out. Killing"),
    "disk-full": ("no space left on device",),
    "too-many-files": ("too many open files", "file descriptor limit of etcd process is too low"),
    "foreign-history": ("has another history than this member",),
    "others-still-run": (
        "members of the cluster that --force-new-cluster leaves still run",
        "--force-new-cluster is set, but other members are still running",
    ),
    "membership-broken": (
        "failed to update; member unknown",
        "failed to find local ID in cluster members",
        "got different member ID",
        "unexpected removal of unknown remote peer",
        "failed to nodeToMember",
        "failed to parse member id from key",
        "failed to save member to",
        "failed to delete member from",
        "failed to create removedMember",
        "failed to get members from store",
        "failed to get removed members from store",
        "failed to update attributes",
        "failed to update raftAttributes",
    ),
    "self-signed-failed": (
        "failed to get * self-signed certs",
        "failed to get self-signed certs",
        "failed to initialize self-signed client cert",
    ),
    "v2-proxy-removed": ("v2 http proxy has already been deprecated",),
    # Warnings of a running member.
    "many-watches": ("a client has many open watches on one stream",),
    "clock-differs": ("the clock difference against peer", "prober found high clock drift"),
    "disk-slow": (
        "slow fdatasync",
        "sync duration of * expected less than",
        "failed to send out heartbeat on time",
        "server is likely overloaded",
        "leader is overloaded likely from slow disk",
    ),
    "apply-slow": ("apply request took too long", "took too long (*) to execute", "request stats"),
    "read-slow": ("waiting for ReadIndex response took too long", "timed out waiting for read index response"),
    "not-published": ("failed to publish local member to cluster through raft", "publish error: etcdserver"),
    "proxy-in-the-way": ("proxyconnect tcp",),
    "peer-lost": (
        "lost TCP streaming connection with remote peer",
        "lost the TCP streaming connection with peer",
        "prober detected unhealthy status",
        "health check for peer * could not connect",
    ),
    "peer-overloaded": ("since sending buffer is full",),
    "health-false": ("serving /health false",),
    # The tools.
    "restore-not-empty": ("not empty or could not be read", "data-dir * exists"),
    "snapshot-without-hash": ("snapshot missing hash but --skip-hash-check=false",),
    "snapshot-damaged": ("expected sha256 * got",),
    "snapshot-of-several": ("snapshot must be requested to one selected node, not multiple",),
    "compact-needs-revision": ("compaction command needs 1 argument",),
    "restore-moved": (
        "unknown flag: --data-dir",
        "unknown flag: --skip-hash-check",
        "unknown flag: --initial-cluster",
        "unknown flag: --initial-advertise-peer-urls",
        "Manages etcd node snapshots",
    ),
    "other-api": (
        "No help topic for",
        "flag provided but not defined: -cacert",
        "unknown flag: --ca-file",
        "unknown flag: --cert-file",
        'unknown command * for "etcdctl"',
    ),
    "member-unstarted": (", unstarted,", "unstarted"),
    "endpoint-unhealthy": ("is unhealthy: failed to commit proposal",),
    # Connections and certificates.
    "connection-refused": ("connection refused",),
    "cluster-unavailable": ("etcd cluster is unavailable or misconfigured",),
    "authority-unknown": ("certificate signed by unknown authority", "unknown certificate authority"),
    "certificate-expired": ("certificate has expired or is not yet valid", "tls: expired certificate"),
    "certificate-names": (
        "certificate is valid for * not *",
        "doesn't contain any IP SANs",
        "certificate is not valid for any names",
        "does not match any of DNSNames",
    ),
    "certificate-key-mismatch": ("private key does not match public key",),
    "plain-for-tls": (
        "first record does not look like a TLS handshake",
        "server gave HTTP response to HTTPS client",
        "client sent an HTTP request to an HTTPS server",
        "error reading server preface",
    ),
    "certificate-refused": (
        "bad certificate",
        "tls: certificate required",
        "client didn't provide a certificate",
        "rejected connection",
    ),
    # Fatal messages that name no cause; see GENERIC.
    "start-failed": (
        "discovery failed",
        "listener failed",
        "failed to start etcd",
        "unsupported bootstrap config",
        "failed to verify flags",
    ),
    "internal-error": (
        "unexpected error during txn",
        "unexpected panic during defrag",
        "unexpected multiple revisions in watch notification",
        "unexpected sort target",
        "not implemented apply",
        "unknown ConfChange type",
        "unimplemented alarm activation",
        "could not find a header",
        "failed to begin tx",
        "failed to rollback tx",
        "failed to write to a bucket",
        "failed to create a bucket",
        "failed to delete a bucket",
        "failed to delete a key",
        "failed to delete during compaction",
        "failed to compact",
        "failed to create snapshot",
        "failed to get snapshot from Raft storage",
        "failed to recover from snapshot",
        "failed to restore v2 store",
        "failed to save v2 store",
        "failed to save cluster version to store",
        "failed to get cluster version from store",
        "failed to marshal",
        "failed to unmarshal",
        "failed to assign already-used simple token",
        "panic: runtime error",
    ),
    **APPLICATION_PHRASES,
}
"""Phrases by id. None is a part of another id's phrase, unless that one is more specific."""

MORE_PHRASES: Final[dict[str, tuple[str, ...]]] = {
    "no-space": ("alarm:NOSPACE", "applying raft message exceeded backend quota"),
    "cluster-id-mismatch": (
        "request cluster ID mismatch",
        "streaming request; ID mismatch",
        "request sent was ignored by remote peer due to cluster ID mismatch",
    ),
    "deadline-exceeded": ("code = DeadlineExceeded", "context deadline exceeded", "i/o timeout"),
    "no-leader": ("lost leader",),
    "member-not-enough-started": ("rejecting member add request; not enough healthy members",),
    "unhealthy": ("rejecting member add request; local member has not been connected to all peers",),
}
"""Other phrases for API errors."""


@dataclass(frozen=True, slots=True)
class Message:
    """A recognized message: `id` selects its explanation, and `phrase` is etcd's wording."""

    id: str
    phrase: str


def table() -> list[type[RequestError]]:
    """Every API error that has its own message."""
    known = [error for error in vars(errors).values() if isinstance(error, type) and issubclass(error, RequestError)]
    return [error for error in known if error.message]


def id_of(error: type[RequestError]) -> str:
    """The ID of an API error: NoSpaceError -> no-space."""
    name = error.__name__.removesuffix("Error").replace("URLs", "Urls")
    return re.sub(r"(?<=[a-z])(?=[A-Z])|(?<=[A-Z])(?=[A-Z][a-z])", "-", name).lower()


@cache
def catalogue() -> dict[str, tuple[str, ...]]:
    """All phrases by id; the first one is the title of the message."""
    named = {id_of(error): (error.message,) for error in table()} | PHRASES
    return {id: phrases + MORE_PHRASES.get(id, ()) for id, phrases in named.items()}


def found(text: str) -> list[Message]:
    """The messages in a text, in its order; none twice, none that is only a part of another."""
    plain = _plain(text)
    hits = [
        (match.start(), match.end(), Message(id, title))
        for id, title, word, pattern in _searches()
        if word in plain and (match := pattern.search(plain))
    ]
    ids = {message.id for _, _, message in hits}
    denials = [id for id in _DENIALS if id in ids]
    less_specific = {*denials[1:], *(other for id in ids for other in _SUPERSEDED.get(id, ()))}
    hits = [hit for hit in hits if hit[2].id not in less_specific]
    hits.sort(key=lambda hit: (hit[0] - hit[1], hit[0]))
    kept: list[tuple[int, int, Message]] = []
    for start, end, message in hits:
        is_part = any(start < other_end and other_start < end for other_start, other_end, _ in kept)
        if not is_part and all(message.id != other.id for _, _, other in kept):
            kept.append((start, end, message))
    if any(message.id in _ENVIRONMENT for _, _, message in kept):
        kept = [hit for hit in kept if hit[2].id not in _WRAPPERS]
    kept = [hit for hit in kept if hit[2].id not in GENERIC] or kept
    return [message for _, _, message in sorted(kept, key=lambda hit: hit[0])][:SHOWN_MAX]


def may_be_unrelated(message: Message, text: str) -> bool:
    """Whether any program prints this message, and nothing in the text points to etcd."""
    return message.id in _OF_ANY_PROGRAM and not _SIGN_OF_ETCD.search(text)


def by_id(id: str) -> Message | None:
    phrases = catalogue().get(id)
    return Message(id, phrases[0]) if phrases else None


def nearest(text: str) -> Message | None:
    """The known message of which a text is a misspelling. One that merely shares words with it would mislead."""
    words = _words(text) if len(text) <= _NEAR_CHARACTERS_MAX else []
    for id, phrases in catalogue().items():
        for wanted in (_words(_without_prefix(phrase)) for phrase in phrases):
            if len(words) == len(wanted) > 1 and all(map(_is_alike, words, wanted)):
                return Message(id, phrases[0])
    return None


def _is_alike(word: str, other: str) -> bool:
    return difflib.SequenceMatcher(None, word, other).ratio() >= _WORD_LIKENESS


def _plain(text: str) -> str:
    r"""Collapsed whitespace, and no quotation marks or backslashes: JSON puts \" where a log has "."""
    unescaped = re.sub(r"\\+[nt]", " ", text)
    return re.sub(r"\s+", " ", re.sub(r"[\\\"'`“”‘’]", "", unescaped)).lower()


@cache
def _searches() -> list[tuple[str, str, str, re.Pattern[str]]]:
    """For each phrase: its message's ID and title, its longest word, which is cheap to look for, and its pattern."""
    return [
        (id, phrases[0], max(re.split(r"[ *]", _plain(_without_prefix(phrase))), key=len), _pattern(phrase))
        for id, phrases in catalogue().items()
        for phrase in phrases
    ]


def _without_prefix(phrase: str) -> str:
    """Other programs often omit the prefix of etcd's errors."""
    return re.sub(r"^etcdserver: (mvcc: )?", "", phrase)


def _pattern(phrase: str) -> re.Pattern[str]:
    """A pattern of whole words."""
    short = _without_prefix(phrase)
    parts = [re.escape(part) for part in _plain(short).split("*")]
    body = "[^\n]{1,200}?".join(parts)
    return re.compile((r"\b" if short[0].isalnum() else "") + body + (r"\b" if short[-1].isalnum() else ""))


def _words(text: str) -> list[str]:
    return [word for word in re.findall(r"[a-z0-9-]+", text.lower()) if word not in ("etcdserver", "mvcc")]
