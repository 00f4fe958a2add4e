"""Audit log searches cover ranges, transactions and rotated files."""

from __future__ import annotations

import gzip
import json
from pathlib import Path
from typing import Any

import pytest

from balsad.balsadm.history.audit_log.audit import AuditFilter, search
from balsad.balsadm.history.audit_log.audit_rows import Keys, row_of
from balsad.balsadm.texts import Texts
from tests.kit.balsadm.balsadm_kit import balsadm

TXN = {
    "call": "Txn",
    "user": "ann",
    "compared": [{"key": "/c"}],
    "operations": [{"call": "Put", "key": "/in"}, {"call": "Range", "key": "/read"}],
    "left_out": [{"call": "Put", "key": "/not"}],
    "result": "OK",
}


def entry(second: int, **fields: Any) -> dict[str, Any]:
    return {"time": f"2026-12-23T12:00:{second:02}.000Z", "address": "[::1]:4711", "result": "OK", **fields}


def write(path: Path, *entries: dict[str, Any]) -> Path:
    data = "".join(json.dumps(one, ensure_ascii=False) + "\n" for one in entries).encode()
    path.write_bytes(gzip.compress(data) if path.suffix == ".gz" else data)
    return path


@pytest.mark.parametrize(
    ("wanted", "found"),
    [
        (AuditFilter(key=b"/in"), [1]),
        (AuditFilter(key=b"/b5"), [2]),
        (AuditFilter(key="/键".encode()), [3]),
        (AuditFilter(key=b"/\xff"), [4]),
        (AuditFilter(key=b"zzz"), [5]),
        (AuditFilter(key=b"/leased"), [6]),
        (AuditFilter(key=b"/read"), []),
        (AuditFilter(key=b"/not"), []),
        (AuditFilter(key=b"/c"), []),
        (AuditFilter(prefix=b"/b"), [2]),
        (AuditFilter(prefix=b"/"), [1, 2, 3, 4, 6]),
        (AuditFilter(prefix=b"/\xff"), [4]),
        (AuditFilter(user="ann"), [1, 3]),
        (AuditFilter(address="::1"), [1, 2, 3, 4, 5, 6]),
        (AuditFilter(address="[::1]:4711", refused=True), [4]),
        (AuditFilter(call="put"), [1, 3, 4]),
        (AuditFilter(since="2026-12-23T12:00:02.000Z", until="2026-12-23T12:00:04.000Z"), [2, 3]),
    ],
)
def test_search_returns_the_matching_entries(tmp_path: Path, wanted: AuditFilter, found: list[int]) -> None:
    log = write(
        tmp_path / "audit.log",
        entry(1, **TXN),
        entry(2, call="DeleteRange", key="/b", range_end="/c"),
        entry(3, call="Put", key="/键", certificate="ann"),
        entry(4, call="Put", key={"base64": "L/8="}, result="PermissionDenied"),
        entry(5, call="DeleteRange", key="a", range_end="\0"),
        entry(6, call="LeaseRevoke", keys=["/leased"], reason="expired"),
    )
    assert [int(one["time"][17:19]) for one in search([str(log)], wanted, newest_first=False)] == found


def test_rotated_files_and_logs_of_other_members_are_merged(tmp_path: Path) -> None:
    write(tmp_path / "audit-2026-12-23T12-00-02.000.log.gz", entry(1, n=1), entry(2, n=2))
    write(tmp_path / "audit-2026-12-23T12-00-04.000.log", entry(4, n=4))
    write(tmp_path / "audit-of-others.log", entry(9, n=-1))
    first = write(tmp_path / "audit.log", entry(5, n=5))
    second = write(tmp_path / "b.log", entry(3, n=3), entry(6, n=6))
    paths = [str(first), str(second)]
    assert [one["n"] for one in search(paths, AuditFilter())] == [6, 5, 4, 3, 2, 1]
    assert [one["n"] for one in search(paths, AuditFilter(), limit=3)] == [6, 5, 4]
    assert [one["n"] for one in search(paths, AuditFilter(), limit=3, newest_first=False)] == [1, 2, 3]


def test_crash_leftovers_are_skipped_and_a_gap_is_shown(tmp_path: Path) -> None:
    log = write(tmp_path / "audit.log", entry(1, call="Put", key="/a"), {"time": "2026-12-23T12:00:02.000Z", "lost": 7})
    with log.open("ab") as file:
        file.write(b'{"time":"2026-12-23T12:00:03.0')
    answer = balsadm("audit", "/a", "--log", log)
    assert answer.code == 0
    assert "7 entries were lost here" in answer.out
    assert len(answer.out.splitlines()) == 3
    answer = balsadm("-w", "json", "audit", "/a", "--log", log)
    assert [one.get("lost") for one in answer.json["result"]["entries"]] == [7, None]


def test_the_file_is_named_if_nothing_matches(tmp_path: Path) -> None:
    log = write(tmp_path / "audit.log", entry(1, call="Put", key="/a"))
    assert balsadm("audit", "/b", "--log", log).out == f"No matching entries in {log}.\n"


def test_untrusted_keys_are_escaped_for_the_terminal(tmp_path: Path) -> None:
    log = write(tmp_path / "audit.log", entry(1, call="Put", key="/\x1b[31m\u202e", user="\x1b]0;x"))
    answer = balsadm("audit", "--log", log)
    assert "\x1b" not in answer.out
    assert "\u202e" not in answer.out


@pytest.mark.parametrize(
    ("args", "words"),
    [
        (("--log", "/nowhere/audit.log"), "Cannot read /nowhere/audit.log: no such file or directory"),
        (("--log", "x", "--since", "soon"), "`soon` is not a valid time"),
    ],
)
def test_bad_input_gives_an_error_message(args: tuple[str, ...], words: str) -> None:
    answer = balsadm("audit", *args)
    assert answer.code in (1, 2)
    assert words in answer.error


def test_a_deep_line_is_skipped_and_an_endless_one_is_refused(tmp_path):
    path = tmp_path / "audit.log"
    path.write_bytes(b'{"time":' + b"[" * 5000 + b'\n{"time":"2026-01-01T00:00:00Z"}\n')
    assert search([str(path)], AuditFilter()) == [{"time": "2026-01-01T00:00:00Z"}]

    with path.open("ab") as file:
        file.truncate(1 << 30)
    with pytest.raises(OSError, match="larger than the limit") as raised:
        search([str(path)], AuditFilter())
    assert raised.value.filename == str(path)


def test_a_search_for_the_deleter_shows_what_each_request_did_to_the_key(tmp_path: Path) -> None:
    others = [{"call": "Put", "key": f"/other{number}"} for number in range(5)]
    deletion = {"call": "DeleteRange", "key": "/a", "deleted": 1}
    log = write(
        tmp_path / "audit.log",
        entry(1, call="Txn", operations=[{"call": "Put", "key": "/a"}, {**deletion, "key": "/b"}]),
        entry(2, call="Txn", operations=[*others, deletion]),
        entry(3, call="DeleteRange", key="/a", deleted=0),
        entry(4, call="LeaseRevoke", reason="expired", keys=["/b", "/a"], deleted=2),
        entry(5, call="LeaseRevoke", keys=["/b"], deleted=3),
        entry(6, call="LeaseRevoke", keys=["/b"], deleted=1),
        entry(7, call="Txn", operations=[{"call": "DeleteRange", "key": "/a"}], result="PermissionDenied"),
    )
    wanted = AuditFilter(key=b"/a", call="delete")

    found = search([str(log)], wanted, newest_first=False)

    assert [row_of(match, wanted, Texts("en")).what for match in found] == [
        (Keys(b"/a", outcome="deleted"),),
        (Keys(b"/a", outcome="nothing deleted"),),
        (Keys(b"/a", outcome="deleted"),),
        ("2 more deleted keys that the log does not list",),
        (Keys(b"/a", outcome="deletion requested"),),
    ]
