"""A program written for an earlier balsad runs as it is, on a data dir that one left."""

from __future__ import annotations

import sys
from pathlib import Path

from tests.compatibility.data_dirs import unpack
from tests.kit.processes.servers import balsad, finish, start

PROGRAM = Path(__file__).with_name("program_0_1_0.py")


def test_a_program_of_0_1_0(tmp_path: Path) -> None:
    folder = tmp_path / "files"
    folder.mkdir()
    with start(balsad(), unpack("balsad-0.1.0-killed", tmp_path / "data")) as member:
        status, printed = finish(sys.executable, str(PROGRAM), member.client_url, str(folder))

        assert status == 0, printed
        assert "all is as it was" in printed
        assert member.http("GET", "/v2/keys/old")[1]["node"]["value"] == "1"
