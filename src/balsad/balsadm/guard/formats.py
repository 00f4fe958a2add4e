"""The request bodies, limits and error responses of the services that receive alerts.

    format     size limit             rate limit      error
    json       -                      -               HTTP status
    slack      40,000 characters      1 per second    HTTP status; 429 with Retry-After
    pagerduty  summary: 1,024 chars   varies          HTTP status; retry 429 and 5xx
    feishu     body: 20 KB            100 per minute  `code` in a response with status 200
    dingtalk   20,000 bytes           20 per minute   `errcode`; exceeding the rate blocks the bot for 10 minutes
    wecom      text: 2,048 bytes      20 per minute   `errcode`

DingTalk's size limit is the one in its error message (460101). The sources of the others:

https://docs.slack.dev/apis/web-api/rate-limits
https://api.slack.com/changelog/2018-04-truncating-really-long-messages
https://developer.pagerduty.com/docs/events-api-v2/overview/
https://open.feishu.cn/document/client-docs/bot-v3/add-custom-bot
https://help.dingtalk.io/open/development/custom-robots-send-group-messages
https://developer.work.weixin.qq.com/document/path/91770
"""

from __future__ import annotations

import base64
import hashlib
import hmac
import json
import re
import socket
import time
from collections.abc import Mapping
from datetime import UTC, datetime
from enum import StrEnum
from string import Template
from typing import Any, Final
from urllib.parse import quote_plus

from balsad.balsadm.guard.alerts import ERROR, Notification
from balsad.balsadm.output.terminal import printable

Message = Mapping[str, Any]
"""A notification in the `json` format, from which all others are derived."""


class Format(StrEnum):
    JSON = "json"
    SLACK = "slack"
    PAGERDUTY = "pagerduty"
    FEISHU = "feishu"
    DINGTALK = "dingtalk"
    WECOM = "wecom"


FORMATS: Final = tuple(map(str, Format))
VERSION: Final = 1
RESOLVED: Final = "over"
SPACING_S: Final[Mapping[str, float]] = {
    Format.SLACK: 1.0,
    Format.PAGERDUTY: 0.5,
    Format.FEISHU: 0.7,
    Format.DINGTALK: 3.2,
    Format.WECOM: 3.2,
}
"""The pause between two messages that keeps a backlog within the rate limit."""

_TEXT_BYTES_MAX: Final = 3000
"""JSON escapes a byte with at most six, so the body stays below 20,000 bytes."""
_WECOM_BYTES_MAX: Final = 2048
_SUMMARY_BYTES_MAX: Final = 1024
_ERROR_LENGTH_MAX: Final = 200
_ERROR_FIELDS: Final[Mapping[str, str]] = {Format.FEISHU: "code", Format.DINGTALK: "errcode", Format.WECOM: "errcode"}
_MENTION: Final = re.compile(r"<(?=at\b|@)")


def object_of(cluster: str, notification: Notification, text: str) -> dict[str, Any]:
    """The `json` format. `text` is the complete message for a person."""
    alert = notification.alert
    # Each guard has its own incident, so that it cannot resolve a problem that another guard still sees.
    identity = "\0".join([cluster, alert.id, alert.about, *filter(None, [alert.owner])])
    return {
        "format": VERSION,
        "cluster": cluster,
        "sender": socket.gethostname(),
        "time": datetime.fromtimestamp(time.time(), UTC).strftime("%Y-%m-%dT%H:%M:%SZ"),
        "incident": "balsad-" + hashlib.sha256(identity.encode(errors="replace")).hexdigest()[:32],
        "state": RESOLVED if notification.is_resolved else "found",
        "escalated": notification.is_escalation,
        "id": alert.id,
        "about": alert.about,
        "severity": alert.severity,
        "text": text,
        "remedy": "" if notification.is_resolved else alert.remedy,
        "otherwise": "" if notification.is_resolved else alert.otherwise,
        "facts": dict(alert.facts),
    }


def messages_for(format: str, message: Message) -> list[Message]:
    """The messages that deliver one notification."""
    if format == Format.PAGERDUTY and message["escalated"]:
        # PagerDuty only logs a trigger for an open alert. After a resolve, the same key opens a new one and pages.
        return [{**message, "state": RESOLVED}, message]
    if format == Format.PAGERDUTY and message["severity"] == "info" and message["state"] != RESOLVED:
        return []  # it should not page anyone; its resolution is sent, because it may have been an error earlier
    return [message]


def body_of(format: str, message: Message, *, key: str = "", now: float = 0.0) -> dict[str, Any]:
    """The request body. `key` is PagerDuty's routing key or Feishu's signing secret."""
    text = str(message["text"])
    if format == Format.SLACK:
        text = _truncate(text, _TEXT_BYTES_MAX)
        return {"text": text.replace("&", "&amp;").replace("<", "&lt;").replace(">", "&gt;")}
    if format == Format.PAGERDUTY:
        return _pagerduty_event(message, key)
    # A key name must not become an @-mention.
    text = _truncate(_MENTION.sub("<\u200b", text), _WECOM_BYTES_MAX if format == Format.WECOM else _TEXT_BYTES_MAX)
    if format == Format.FEISHU:
        return {**signature_fields(format, key, now), "msg_type": "text", "content": {"text": text}}
    if format in (Format.DINGTALK, Format.WECOM):
        return {"msgtype": "text", "text": {"content": text}}
    return dict(message)


def _pagerduty_event(message: Message, key: str) -> dict[str, Any]:
    event = {"routing_key": key, "dedup_key": message["incident"]}
    if message["state"] == RESOLVED:
        return {**event, "event_action": "resolve"}
    payload = {
        "summary": _truncate(message["text"], _SUMMARY_BYTES_MAX),
        "source": message["cluster"],
        "severity": "critical" if message["severity"] == ERROR else "warning",
        "timestamp": message["time"],
        "class": message["id"],
        "custom_details": {name: message[name] for name in ("sender", "text", "remedy", "facts")},
    }
    return {**event, "event_action": "trigger", "client": f"balsadm guard on {message['sender']}", "payload": payload}


def _truncate(text: str, bytes_max: int) -> str:
    return text.encode(errors="replace")[:bytes_max].decode(errors="ignore")


def signature_fields(format: str, key: str, now: float) -> dict[str, str]:
    """Return the signature as fields of the body, where Feishu expects it. Other services get none."""
    if format != Format.FEISHU or not key:
        return {}
    timestamp = str(int(now))
    return {"timestamp": timestamp, "sign": _sign(f"{timestamp}\n{key}", "")}


def signed_url(format: str, url: str, *, key: str = "", now: float = 0.0) -> str:
    """Add the signature to the URL, where DingTalk expects it. Other services' URLs stay as they are."""
    if format != Format.DINGTALK or not key:
        return url
    timestamp = str(int(now * 1000))
    signature = quote_plus(_sign(key, f"{timestamp}\n{key}"))
    return f"{url}{'&' if '?' in url else '?'}timestamp={timestamp}&sign={signature}"


def _sign(key: str, message: str) -> str:
    return base64.b64encode(hmac.digest(key.encode(), message.encode(), "sha256")).decode()


def fill_template(template: str, message: Message) -> Any:
    """Substitute `$text` and the other fields inside JSON strings. Raises ValueError if the result is not JSON."""
    values = {name: json.dumps(printable(str(value)), ensure_ascii=False)[1:-1] for name, value in message.items()}
    try:
        return json.loads(Template(template).substitute(values))
    except KeyError as error:
        raise ValueError(f"${error.args[0]}") from error


def error_in_response(format: str, body: bytes, url: str = "") -> str:
    """The error in a response with status 2xx; empty if the message was accepted."""
    if format == Format.JSON and "/open-apis/bot/" in url:
        format = Format.FEISHU  # a template without `form`
    try:
        response = json.loads(body)
    except ValueError:
        response = None
    if not isinstance(response, dict):
        if format not in _ERROR_FIELDS:  # the service need not respond with JSON
            return ""
        return body[:_ERROR_LENGTH_MAX].decode(errors="replace") or "empty response"
    if format in _ERROR_FIELDS:
        code = response.get(_ERROR_FIELDS[format], response.get("StatusCode"))  # older Feishu bots send the latter
    else:
        # The conventions of the services that are commonly reached through a template.
        code = response.get("errcode") or int(response.get("ok") is False)
    if code in (0, "0"):
        return ""
    descriptions = (response.get(name) for name in ("errmsg", "msg", "error", "description"))
    return str(next(filter(None, descriptions), response))[:_ERROR_LENGTH_MAX]
