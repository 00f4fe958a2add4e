"""`balsadm explain TEXT`: what a message of etcd means, and what to do."""

from __future__ import annotations

import os
import sys
from typing import IO, Final

from balsad.balsadm.base.problem import FAILED, USAGE, Problem
from balsad.balsadm.base.redaction import redact_log
from balsad.balsadm.cli.diagnosis.top_view import LOGGED_COLUMNS, logged_cells
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.output.printer import Output
from balsad.balsadm.output.terminal import printable
from balsad.balsadm.performance import loads
from balsad.balsadm.performance.slow_log import SlowLog
from balsad.balsadm.survey.logs import messages
from balsad.balsadm.survey.logs.log_ranking import LoggedMessage, rank_messages
from balsad.balsadm.texts import Texts
from balsad.base.go.errors import reason

_ROWS_MAX: Final = 5
_LOG_BYTES_MAX: Final = 64 << 20
"""Only this much of the end of a log is searched."""
_SLOW_LOG_CHARACTERS_MAX: Final = 1 << 20
"""The tables of slow requests cover only this much of the end."""


def run(context: Context) -> None:
    """TEXT is a message ID, any text with messages in it, or the path of a log file. The default is standard input."""
    text = " ".join(context.args) if context.args else _standard_input()
    named = messages.by_id(text.strip())
    if named is None and len(context.args) == 1 and os.path.isfile(text):
        text = _file(text)
    known = [LoggedMessage(named, count=1)] if named else rank_messages(text)
    if not known:
        near = messages.nearest(text)
        if near is None:
            raise Problem("unknown-message", code=FAILED)
        raise Problem("unknown-message-near", code=FAILED, near=near.phrase, name=near.id)
    explained = [_describe(context.text, logged) for logged in known]
    context.output.result["messages"] = explained
    for number, (logged, fields) in enumerate(zip(known, explained, strict=True)):
        if number:
            context.output.line()
        context.output.line(printable(redact_log(messages.quote(logged.message, logged.line)), keep=""))
        if logged.last_seen is not None and "\n" in text.strip():
            text_id = "explain.past" if logged.is_past else "explain.seen"
            context.output.say(text_id, count=logged.count, time=logged.last_seen)
        if named is None and messages.may_be_unrelated(logged.message, text):
            context.output.say("explain.not-specific")
        context.output.say("explain.means", text=fields["means"])
        context.output.say("explain.do", text=fields["do"])
    _show_slow_requests(context.output, SlowLog(text[-_SLOW_LOG_CHARACTERS_MAX:]))
    # The messages may come from any cluster, so the commands cannot name its endpoints.
    if any("`etcdctl " in str(fields["do"]) for fields in explained):
        context.output.line()
        context.output.say("explain.etcdctl")


def _describe(texts: Texts, logged: LoggedMessage) -> dict[str, object]:
    return {
        "id": logged.message.id,
        "message": logged.message.phrase,
        "means": texts(f"means.{logged.message.id}"),
        "do": texts(f"do.{logged.message.id}"),
        "count": logged.count,
        "last_seen": logged.last_seen.isoformat() if logged.last_seen else "",
        "past": logged.is_past,
    }


def _show_slow_requests(output: Output, log: SlowLog) -> None:
    for field, heading, table in (("logged_prefixes", "prefix", log.prefixes), ("logged_clients", "who", log.clients)):
        if table:
            output.result[field] = loads.totals_by_rank(table)[:_ROWS_MAX]
            names = loads.ranked(table)[:_ROWS_MAX]
            rows = [(name or output.text("top.other"), *logged_cells(table[name])) for name in names]
            output.line()
            output.table((heading, *LOGGED_COLUMNS), rows, header=True)


def _file(path: str) -> str:
    try:
        with open(path, "rb") as file:
            file.seek(max(0, os.path.getsize(path) - _LOG_BYTES_MAX))
            return _end_of(file)
    except OSError as error:
        raise Problem("unreadable", code=USAGE, path=path, reason=reason(error)) from error


def _standard_input() -> str:
    if sys.stdin is None or sys.stdin.isatty():
        raise Problem("arguments", code=USAGE, use="balsadm explain TEXT")
    return _end_of(sys.stdin.buffer)


def _end_of(file: IO[bytes]) -> str:
    end = b""
    while block := file.read(_LOG_BYTES_MAX):
        end = (end + block)[-_LOG_BYTES_MAX:]
    return os.fsdecode(end)
