"""`balsadm upgrade` refuses bad input before it changes anything."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from balsad.testing import Member
from tests.kit.balsadm.balsadm_kit import balsadm


@pytest.fixture(scope="module")
def endpoint() -> Iterator[str]:
    with Member() as member:
        yield member.endpoint


@pytest.fixture(autouse=True)
def own_directories(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("BALSAD_CONFIG", str(tmp_path / "clusters.toml"))
    monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path / "state"))


@pytest.mark.parametrize(
    ("words", "code", "finding_id"),
    [
        (("--check",), 2, "upgrade-usage"),
        (("--finalize", "--rollback"), 2, "upgrade-usage"),
        (("--finalize", "--only=a"), 2, "upgrade-usage"),
        (("--rollback", "--only="), 2, "upgrade-usage"),
        (("--to=3.6.17",), 2, "upgrade-target"),
        (("--to=/nonexistent/etcd.tar.gz",), 2, "upgrade-target"),
        (("--to", __file__), 2, "not-a-release"),
        (("--rollback",), 3, "upgrade-no-record"),
    ],
)
def test_bad_input_is_refused(endpoint: str, words: tuple[str, ...], code: int, finding_id: str) -> None:
    answer = balsadm("--endpoints", endpoint, "-w", "json", "upgrade", *words, "--yes")

    assert (answer.code, [finding["id"] for finding in answer.json["findings"]]) == (code, [finding_id])


@pytest.mark.parametrize(
    ("words", "finding_id"),
    [
        (("--set=snapshot-cuont=5",), "setting-unknown"),
        (("--set=snapshot-count=5", "--unset=snapshot-count"), "setting-conflict"),
    ],
)
def test_restart_refuses_a_setting_that_would_not_be_applied(
    endpoint: str, words: tuple[str, ...], finding_id: str
) -> None:
    answer = balsadm("--endpoints", endpoint, "-w", "json", "restart", *words, "--dry-run")

    assert (answer.code, [finding["id"] for finding in answer.json["findings"]]) == (2, [finding_id])
