"""Notification channels: a command that is run, or a webhook that is called."""

from __future__ import annotations

import base64
import hashlib
import http.client
import json
import os
import re
import ssl
import subprocess
import tempfile
import time
import urllib.error
import urllib.request
from contextlib import suppress
from dataclasses import astuple, dataclass
from typing import IO, Any, Final
from urllib.parse import unquote, unquote_plus, urlsplit

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.base.redaction import MASK
from balsad.balsadm.guard import formats
from balsad.balsadm.guard.formats import Format, Message
from balsad.base.go.errors import reason

TIMEOUT_S: Final = 30.0
VARIABLE: Final = "BALSAD_NOTICE"
"""The environment variable in which a command gets the message as JSON."""
_RESPONSE_BYTES_MAX: Final = 65536
_ERROR_CHARS_MAX: Final = 300
_SECRET_CHARS_MIN: Final = 4
_RETRY_AFTER_S_MAX: Final = 3600.0
_MESSAGE_ERRORS: Final = (400, 413, 422)
"""The HTTP statuses that refuse one message, rather than all."""
_TOKEN: Final = re.compile(r".{12,}")
"""A path segment that is too long to be an ordinary word."""
_URL: Final = re.compile(r"https?://[^\s'\"]+")
_VALUE: Final = re.compile(r"(?:=|:\s*(?:Bearer |Basic )?)([^\s'\"]+)")
"""The value in `NAME=VALUE` or in a header such as `Authorization: Bearer VALUE`."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Channel:
    """One table of `guard.notify` in the cluster file."""

    command: tuple[str, ...] = ()
    """The program and its arguments. If it is empty, the channel is a webhook."""
    webhook: str = ""
    form: str = Format.JSON
    """The `Format` of the service that receives the webhook."""
    template: str = ""
    """The JSON body of a request, with placeholders such as `$text`. It replaces the body of `form`."""
    key: str = ""
    """PagerDuty's routing key, or the signing secret of Feishu or DingTalk."""

    @property
    def fingerprint(self) -> str:
        """Identifies the destination among guards without revealing it."""
        return hashlib.sha256(json.dumps(astuple(self)).encode()).hexdigest()[:16]


class DeliveryError(Problem):
    """A message did not arrive."""

    def __init__(self, id: str, *, is_rejected: bool = False, retry_after_s: float = 0.0, **facts: object) -> None:
        """`is_rejected`: the destination works but refused this message, so it may accept others."""
        super().__init__(id, **facts)  # type: ignore[arg-type]
        self.is_rejected = is_rejected
        self.retry_after_s = retry_after_s


def send(channel: Channel, message: Message, name: str = "-") -> None:
    """Send one message to a channel. `name` is the channel's name in the cluster file. Raises DeliveryError."""
    try:
        if channel.command:
            _run_command(channel.command, message)
        else:
            _call_webhook(channel, message)
    except DeliveryError as error:
        error.facts["channel"] = name
        raise


def send_heartbeat(url: str) -> None:
    """GET the URL, to show an external monitor that the guard is running. Raises DeliveryError."""
    _request("guard-heartbeat", url, None)


def is_http_url(url: str) -> bool:
    try:
        parts = urlsplit(url)
        return parts.scheme in ("http", "https") and bool(parts.hostname) and parts.port != 0 and " " not in url
    except ValueError:
        return False


def _run_command(command: tuple[str, ...], message: Message) -> None:
    """The command gets the text on standard input, and the whole message in its environment."""
    environ = {**os.environb, VARIABLE.encode(): _encode(message)}
    text = f"{message['text']}\n".encode(errors="replace")
    try:
        # Not a pipe: a process that the command leaves in the background would keep it open.
        with tempfile.TemporaryFile() as errors:
            done = subprocess.run(
                command, input=text, env=environ, stdout=subprocess.DEVNULL, stderr=errors, timeout=TIMEOUT_S
            )
            errors.seek(0)
            output = errors.read(_RESPONSE_BYTES_MAX).decode(errors="replace")
    except subprocess.TimeoutExpired as error:
        raise DeliveryError("guard-command", command=command[0], reason=f"timeout ({TIMEOUT_S:.0f} s)") from error
    except OSError as error:
        raise DeliveryError("guard-command", command=command[0], reason=reason(error)) from error
    if done.returncode:
        secrets = [secret for argument in command[1:] for secret in _secrets_of_argument(argument)]
        detail = _redact(output, secrets) or f"exit code {done.returncode}"
        raise DeliveryError("guard-command", is_rejected=True, command=command[0], reason=detail)


def _call_webhook(channel: Channel, message: Message) -> None:
    """POST the message in the channel's format. Raises DeliveryError, also for an error inside a 2xx response."""
    now = time.time()
    if channel.template:
        body = formats.fill_template(channel.template, message)
        if isinstance(body, dict):
            body |= formats.signature_fields(channel.form, channel.key, now)
    else:
        body = formats.body_of(channel.form, message, key=channel.key, now=now)
    url = formats.signed_url(channel.form, channel.webhook, key=channel.key, now=now)
    response = _request("guard-webhook", url, _encode(body), channel.key)
    if error := formats.error_in_response(channel.form, response, url):
        detail = _redact(error, [*_url_secrets(url), channel.key])
        raise DeliveryError("guard-webhook", is_rejected=True, host=_url_host(url), reason=detail)


class _NoRedirect(urllib.request.HTTPRedirectHandler):
    """A redirected POST would become a GET of a login page, which responds with 200."""

    def redirect_request(self, req: Any, fp: IO[bytes], code: int, msg: str, headers: Any, newurl: str) -> None:
        return None


def _request(problem: str, url: str, body: bytes | None, key: str = "") -> bytes:
    """POST the body, or GET without one, and return the response. Raises DeliveryError with the ID `problem`."""
    parts, host, secrets = urlsplit(url), _url_host(url), [*_url_secrets(url), key]
    headers = {"User-Agent": "balsadm"}
    if body is not None:
        headers["Content-Type"] = "application/json; charset=utf-8"
    if parts.username is not None:
        login = f"{unquote(parts.username)}:{unquote(parts.password or '')}"
        credentials = base64.b64encode(login.encode()).decode()
        headers["Authorization"] = f"Basic {credentials}"
        secrets.append(credentials)
    try:
        request = urllib.request.Request(parts._replace(netloc=host).geturl(), data=body, headers=headers)
        https = [urllib.request.HTTPSHandler(context=_tls_context())] if parts.scheme == "https" else []
        with urllib.request.build_opener(_NoRedirect, *https).open(request, timeout=TIMEOUT_S) as response:
            return bytes(response.read(_RESPONSE_BYTES_MAX))
    except urllib.error.HTTPError as error:
        text = ""
        with error, suppress(OSError, http.client.HTTPException):  # the body of an error may break off
            text = error.read(_RESPONSE_BYTES_MAX).decode(errors="replace")
        retry_after = error.headers.get("Retry-After", "")
        raise DeliveryError(
            problem,
            is_rejected=error.code in _MESSAGE_ERRORS,
            retry_after_s=min(float(retry_after), _RETRY_AFTER_S_MAX) if retry_after.isdecimal() else 0.0,
            host=host,
            reason=f"HTTP {error.code} {_redact(text, secrets)}".strip(),
        ) from error
    except (OSError, ValueError, http.client.HTTPException) as error:
        cause = error.reason if isinstance(error, urllib.error.URLError) else error
        detail = reason(cause) if isinstance(cause, OSError) else repr(cause)
        raise DeliveryError(problem, host=host, reason=_redact(detail, secrets)) from error


def _tls_context() -> ssl.SSLContext:
    context = ssl.create_default_context()
    # Since Python 3.13 the default rejects a CA without keyUsage, which curl, Go and browsers accept.
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    return context


def _encode(value: Any) -> bytes:
    return json.dumps(value, ensure_ascii=False).encode(errors="replace")


def _url_host(url: str) -> str:
    """The only part of a webhook's URL that is not secret."""
    return urlsplit(url).netloc.rpartition("@")[2]


def _url_secrets(url: str) -> list[str]:
    """The parts of a URL that may be secret, as written and decoded. A token may be anywhere in the path."""
    parts = urlsplit(url)
    *directories, last = parts.path.split("/")
    values = [pair.partition("=")[2] for pair in parts.query.split("&")]
    login = parts.password or parts.username or ""
    secrets = [parts.query, parts.path, last, login, *values, *filter(_TOKEN.fullmatch, directories)]
    return [*secrets, *map(unquote, secrets), *map(unquote_plus, values)]


def _secrets_of_argument(argument: str) -> list[str]:
    """Any argument may be a secret, or contain one: `--token=X`, `Authorization: Bearer X`, or a script with a URL."""
    urls = filter(is_http_url, _URL.findall(argument))
    return [argument, *_VALUE.findall(argument), *(secret for url in urls for secret in _url_secrets(url))]


def _redact(text: str, secrets: list[str]) -> str:
    """One short line without the secrets. Error pages often repeat the URL."""
    for secret in sorted(secrets, key=len, reverse=True):
        if len(secret) >= _SECRET_CHARS_MIN:
            text = text.replace(secret, MASK)
    printable = "".join(char if char.isprintable() else " " for char in text)
    return " ".join(printable.split())[:_ERROR_CHARS_MAX]
