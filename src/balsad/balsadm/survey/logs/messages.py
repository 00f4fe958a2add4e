"""Recognition of etcd's messages: its API errors, and the log lines of its server and tools.

A phrase is found in any surrounding text: a JSON or plain log line, a client's error, a pasted screen.
`*` stands for names, IDs and numbers.

    find_messages('{"level":"fatal","msg":"...","error":"member 8e9e05c52164694d has already been bootstrapped"}')
    -> [Message("already-bootstrapped", "member * has already been bootstrapped")]
"""

from __future__ import annotations

import difflib
import re
from collections.abc import Sequence
from dataclasses import dataclass
from functools import cache
from typing import Final

from balsad import errors
from balsad.balsadm.survey.logs.application_messages import APPLICATION_PHRASES
from balsad.balsadm.survey.logs.etcd_messages import API_ERROR_PHRASES, ETCD_PHRASES
from balsad.errors import RequestError

SHOWN_MAX: Final = 3
"""The most messages that are explained for one text."""
_WORD_LIKENESS: Final = 0.8
"""From this similarity on, a word counts as a misspelling of another."""
_NEAR_CHARACTERS_MAX: Final = 200

_WRAPPERS: Final = frozenset({"write-failed", "log-broken", "log-missing", "database-broken"})
"""Failures to use a file. They mean damaged data, unless the text also has a message of `_ENVIRONMENT`."""
_ENVIRONMENT: Final = frozenset(
    {"disk-full", "file-locked", "too-many-files", "file-system-damaged", "read-only-disk"}
    | {"data-dir-not-accessible", "file-not-accessible"}
)
"""Faults of the host, which etcd reports inside messages such as "failed to open database"."""
_OF_ANY_PROGRAM: Final = _ENVIRONMENT | {
    *("service-failed", "unit-timeout", "config-file-invalid"),
    *("address-in-use", "connection-refused", "deadline-exceeded", "patroni-no-etcd", "message-too-large"),
    *("authority-unknown", "certificate-expired", "certificate-names", "certificate-refused"),
    *("certificate-usage", "mount-failed"),
}
"""Messages that may have nothing to do with etcd."""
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
"""A text that has the message on the left is not also explained by the vaguer ones on the right."""
_OUTER_PHRASES: Final = frozenset({"error reading server preface", "rejected connection"})
"""Go puts the cause of an error after these. They count only if that cause is unknown."""
GENERIC: Final = frozenset({"start-failed", "internal-error", "service-failed"})
"""Explained only if the text has no other known message."""


@dataclass(frozen=True, slots=True)
class Message:
    """A recognized message: `id` selects its explanation, and `phrase` is etcd's wording."""

    id: str
    phrase: str


@dataclass(frozen=True, slots=True)
class _Search:
    """How one phrase of a message is found in normalized text."""

    message: Message
    phrase: str
    longest_word: str
    """It is cheaper to look for than the pattern, and rules out most texts."""
    pattern: re.Pattern[str]


@dataclass(frozen=True, slots=True)
class _Hit:
    """Where a text has a phrase of a message."""

    message: Message
    start: int
    end: int
    is_outer: bool

    @property
    def length(self) -> int:
        return self.end - self.start

    def overlaps(self, other: _Hit) -> bool:
        return self.start < other.end and other.start < self.end


def api_errors() -> list[type[RequestError]]:
    """Every API error that has its own message."""
    classes = [value for value in vars(errors).values() if isinstance(value, type)]
    return [error for error in classes if issubclass(error, RequestError) and error.message]


def id_of(error: type[RequestError]) -> str:
    """The ID of an API error: NoSpaceError -> no-space."""
    name = error.__name__.removesuffix("Error").replace("URLs", "Urls")
    word_boundary = r"(?<=[a-z])(?=[A-Z])|(?<=[A-Z])(?=[A-Z][a-z])"
    return re.sub(word_boundary, "-", name).lower()


@cache
def catalogue() -> dict[str, tuple[str, ...]]:
    """All phrases by message ID; the first one is the title of the message."""
    phrases = {id_of(error): (error.message,) for error in api_errors()} | ETCD_PHRASES | APPLICATION_PHRASES
    for message_id, further in API_ERROR_PHRASES.items():
        phrases[message_id] += further
    return phrases


def by_id(message_id: str) -> Message | None:
    phrases = catalogue().get(message_id)
    return Message(message_id, phrases[0]) if phrases else None


def find_messages(text: str) -> list[Message]:
    """The known messages in a text, in its order. Of several that describe one fault, only the most exact is kept."""
    normalized = _normalize(text)
    hits = []
    for search in _searches():
        if search.longest_word in normalized and (match := search.pattern.search(normalized)):
            hits.append(_Hit(search.message, match.start(), match.end(), search.phrase in _OUTER_PHRASES))
    hits = [hit for hit in hits if not (hit.is_outer and any(other.start >= hit.end for other in hits))]
    # Superseded hits go first: a longer, vaguer phrase would otherwise displace the exact one that it overlaps.
    hits = _without_overlaps(_without_superseded(hits))
    if any(hit.message.id in _ENVIRONMENT for hit in hits):
        hits = [hit for hit in hits if hit.message.id not in _WRAPPERS]
    if specific := [hit for hit in hits if hit.message.id not in GENERIC]:
        hits = specific
    hits.sort(key=lambda hit: hit.start)
    return [hit.message for hit in hits[:SHOWN_MAX]]


def _without_superseded(hits: Sequence[_Hit]) -> list[_Hit]:
    """Apply `_DENIALS` and `_SUPERSEDED`."""
    present = {hit.message.id for hit in hits}
    denials = [message_id for message_id in _DENIALS if message_id in present]
    superseded: set[str] = set(denials[1:])
    for message_id in present:
        superseded.update(_SUPERSEDED.get(message_id, ()))
    return [hit for hit in hits if hit.message.id not in superseded]


def _without_overlaps(hits: Sequence[_Hit]) -> list[_Hit]:
    """Keep the longest of hits that overlap or belong to the same message."""
    kept: list[_Hit] = []
    for hit in sorted(hits, key=lambda hit: (-hit.length, hit.start)):
        if not any(hit.overlaps(longer) or hit.message == longer.message for longer in kept):
            kept.append(hit)
    return kept


def quote(message: Message, text: str) -> str:
    """Return the words of a text in which the message was found, as they are written there."""
    gap = r"""(?:[\\"'`“”‘’]|\s|(?<=\\)[nt])*"""  # what `_normalize` removes, or turns into a space
    found = []
    for phrase in catalogue().get(message.id, (message.phrase,)):
        for spelled in (phrase, _without_prefix(phrase)):
            parts = (gap.join(map(re.escape, _normalize(part).replace(" ", ""))) for part in spelled.split("*"))
            if match := re.search(".{1,200}?".join(parts), text, re.IGNORECASE):
                # Prefer a cause to its outer phrase, then the title, then the longest phrase.
                rank = (spelled not in _OUTER_PHRASES, phrase == message.phrase, len(spelled))
                found.append((rank, match[0]))
    if not found:
        return message.phrase
    _rank, words = max(found)
    return " ".join(words.split())


def _without_prefix(phrase: str) -> str:
    """Remove `etcdserver: ` and `mvcc: ` from the start of a phrase. Other programs often omit them."""
    return re.sub(r"^etcdserver: (mvcc: )?", "", phrase)


def may_be_unrelated(message: Message, text: str) -> bool:
    """Whether any program prints this message, and nothing in the text points to etcd."""
    return message.id in _OF_ANY_PROGRAM and not _SIGN_OF_ETCD.search(text)


def nearest(text: str) -> Message | None:
    """The known message of which a text is a misspelling. One that merely shares words with it would mislead."""
    if len(text) > _NEAR_CHARACTERS_MAX:
        return None
    typed = _words(text)
    if len(typed) < 2:
        return None
    for message_id, phrases in catalogue().items():
        for phrase in phrases:
            known = _words(phrase)
            if len(typed) == len(known) and all(map(_is_alike, typed, known)):
                return by_id(message_id)
    return None


def _words(text: str) -> list[str]:
    return [word for word in re.findall(r"[a-z0-9-]+", text.lower()) if word not in ("etcdserver", "mvcc")]


def _is_alike(word: str, other: str) -> bool:
    return difflib.SequenceMatcher(None, word, other).ratio() >= _WORD_LIKENESS


def _normalize(text: str) -> str:
    """Remove what differs between a JSON log, a plain log and a pasted screen: escapes, quotes, spacing and case."""
    unescaped = re.sub(r"\\+[nt]", " ", text)
    unquoted = re.sub(r"[\\\"'`“”‘’]", "", unescaped)
    return re.sub(r"\s+", " ", unquoted).lower()


@cache
def _searches() -> list[_Search]:
    searches = []
    for message_id, phrases in catalogue().items():
        message = Message(message_id, phrases[0])
        searches += [_compile(message, phrase) for phrase in phrases]
    return searches


def _compile(message: Message, phrase: str) -> _Search:
    """Build the search for a phrase, which matches only whole words."""
    phrase = _without_prefix(phrase)
    normalized = _normalize(phrase)
    pattern = "[^\n]{1,200}?".join(re.escape(part) for part in normalized.split("*"))
    if phrase[0].isalnum():
        pattern = rf"\b{pattern}"
    if phrase[-1].isalnum():
        pattern = rf"{pattern}\b"
    longest_word = max(re.split(r"[ *]", normalized), key=len)
    return _Search(message, phrase, longest_word, re.compile(pattern))
