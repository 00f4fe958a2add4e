"""Removes credentials from messages. `Output` applies it to every message and finding."""

from __future__ import annotations

import re
from typing import Any, Final

MASK: Final = "***"
# The password ends at the last `@` before the host, because people do not percent-encode it.
_URL_PASSWORD: Final = re.compile(r"(://[^\s/:@]*:)[^\s/]*(?=@)")
_URL_QUERY: Final = re.compile(r"(https?://[^\s?\"'`]*\?)[^\s\"'`)]+")
_PASSWORD_OR_QUERY: Final = re.compile(r"^\w+://([^/@]*:[^/]*@|.*\?.*=)")
_FLAG_PASSWORD: Final = re.compile(r"(--password=|--user=[^\s:]*:)[^\s\"'`]+")
_TOKEN: Final = re.compile(r'(simple_token: ?\\*")[^"\\]+')
"""etcd logs it with a slow login."""
_NAMED_SECRET: Final = re.compile(
    r"""((?:password|passwd|secret|token|authorization)[\w-]*\\*["']?\s*[=:]\s*)"""
    r"""(\\*"[^"]*"|'[^']*'|(?:Bearer |Basic )?\S+)""",
    re.IGNORECASE,
)
_SECRET_FLAG_VALUE: Final = re.compile(r'(value )".*"(?= for \S*(?: \S*)?(?:password|secret|token))', re.IGNORECASE)


def has_credentials(url: str) -> bool:
    """Whether a URL has a password or query parameters, such as a token."""
    return bool(_PASSWORD_OR_QUERY.match(url))


def redact_log(line: str) -> str:
    """`redact` for a line that another program has logged, which may also repeat its settings."""
    return _NAMED_SECRET.sub(rf"\1{MASK}", _SECRET_FLAG_VALUE.sub(rf"\1{MASK}", redact(line)))


def redact(text: str) -> str:
    """Mask passwords, tokens, and the query of an HTTP URL, which often holds a token. For errors and log lines."""
    return _URL_QUERY.sub(rf"\1{MASK}", _TOKEN.sub(rf"\1{MASK}", redact_passwords(text)))


def redact_passwords(text: str) -> str:
    """Mask passwords in URLs and flags. For results and suggested commands, whose URLs must stay usable."""
    return _FLAG_PASSWORD.sub(rf"\1{MASK}", _URL_PASSWORD.sub(rf"\1{MASK}", text))


def redact_all(value: Any) -> Any:
    """`redact` for every string in nested lists and dicts."""
    if isinstance(value, str):
        return redact(value)
    if isinstance(value, list | tuple):
        return [redact_all(item) for item in value]
    if isinstance(value, dict):
        return {name: redact_all(item) for name, item in value.items()}
    return value


def origin(url: str) -> str:
    """Scheme, host and port of a URL whose other parts are secret, such as a webhook's."""
    match = re.match(r"(\w+://)(?:[^/?#]*@)?([^/?#]*)", url)
    return match[1] + match[2] if match else MASK
