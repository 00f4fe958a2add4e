"""The output layout follows the server's version unless a flag overrides it. Samples are from 3.6.17 and 3.7.4."""

from __future__ import annotations

from pathlib import Path

import pytest

from balsad.client import messages as m
from balsad.ctl.console import Console
from balsad.ctl.layouts import Layout
from balsad.ctl.printers import make_printer


@pytest.mark.parametrize(
    ("version", "minor"),
    [("3.5.37", 5), ("3.4.23", 5), ("3.6.18", 6), ("3.7.5", 7), ("3.8.0-alpha.0", 7), ("", 5), ("nonsense", 5)],
)
def test_the_server_decides(version: str, minor: int) -> None:
    assert Layout("auto", lambda: version).minor == minor


def test_an_explicit_layout_queries_no_server() -> None:
    def ask() -> str:
        raise AssertionError("asked")

    layout = Layout("3.6", ask)
    layout.learn(["3.5.1"])

    assert layout.minor == 6


def test_of_several_servers_the_oldest_decides() -> None:
    layout = Layout("auto", lambda: "3.7.5")
    layout.learn(["3.7.5", "3.6.18"])

    assert layout.minor == 6


def test_an_unknown_layout_is_refused() -> None:
    with pytest.raises(ValueError, match=r"unknown layout 3\.9: there are auto, 3\.5, 3\.6, 3\.7"):
        Layout("3.9")


def printed(tmp_path: Path, name: str, version: str) -> str:
    status = m.StatusResponse(
        header=m.ResponseHeader(cluster_id=1, member_id=10, revision=3, raft_term=2),
        version=version,
        dbSize=20480,
        dbSizeInUse=16384,
        dbSizeQuota=2147483648,
        storageVersion="3.6.0",
        leader=10,
        raftIndex=8,
        raftTerm=2,
        raftAppliedIndex=8,
        downgradeInfo=m.DowngradeInfo(),
    )
    path = tmp_path / "out"
    with path.open("wb") as out:
        console = Console(out.fileno(), out.fileno())
        printer = make_printer(name, console, False, Layout("auto"))
        assert printer is not None
        printer.endpoint_status([("h:1", status)])
        console.flush()
    return path.read_text()


def test_status_has_the_columns_of_the_servers_release(tmp_path: Path) -> None:
    assert printed(tmp_path, "simple", "3.5.37") == "h:1, a, 3.5.37, 20 kB, true, false, 2, 8, 8, \n"
    assert printed(tmp_path, "simple", "3.6.18") == (
        "h:1, a, 3.6.18, 3.6.0, 20 kB, 16 kB, 20%, 2.1 GB, true, false, 2, 8, 8, , , false\n"
    )


def test_tables_are_drawn_as_the_release_draws_them(tmp_path: Path) -> None:
    assert printed(tmp_path, "table", "3.6.18").startswith("+----------+----+---------+")
    assert printed(tmp_path, "table", "3.7.5").splitlines()[0].startswith("┌──────────┬────┬─────────┬")


@pytest.mark.parametrize(("layout", "nothing"), [("auto", "[]\n"), ("3.5", "[]\n"), ("3.6", "null\n")])
def test_json_when_no_endpoint_answered(layout: str, nothing: str, tmp_path: Path) -> None:
    """No server is queried for its version in that case."""

    def ask() -> str:
        raise AssertionError("asked")

    path = tmp_path / "out"
    with path.open("wb") as out:
        console = Console(out.fileno(), out.fileno())
        printer = make_printer("json", console, False, Layout(layout, ask))
        assert printer is not None
        printer.endpoint_status([])
        printer.endpoint_hash_kv([])
        console.flush()
    assert path.read_text() == 2 * nothing
