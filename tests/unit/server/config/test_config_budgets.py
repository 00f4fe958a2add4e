"""Default memory budgets, and the cgroup limit from which they are derived."""

from __future__ import annotations

from pathlib import Path

import pytest

from balsad.server.config.budgets import Budgets, budgets_of
from balsad.server.config.load import load
from balsad.server.env.cgroup import memory_limit

MIB = 1 << 20


@pytest.mark.parametrize(
    ("flags", "expected_mib"),
    [
        ([], (256, 128, 32, 1024)),
        ([f"--memory-limit-bytes={64 << 30}"], (256, 128, 32, 1024)),
        ([f"--memory-limit-bytes={512 * MIB}"], (32, 32, 8, 128)),
        (
            [
                f"--memory-limit-bytes={512 * MIB}",
                f"--experimental-value-cache-bytes={256 * MIB}",
                f"--raft-log-budget-bytes={MIB}",
            ],
            (256, 1, 8, 128),
        ),
    ],
)
def test_budgets_follow_the_limit_unless_they_are_set(flags: list[str], expected_mib: tuple[int, ...]) -> None:
    config = load(flags, {}, lambda: "host").config

    assert config is not None
    assert budgets_of(config) == Budgets(*(size * MIB for size in expected_mib))


@pytest.mark.parametrize(
    ("groups", "files", "expected"),
    [
        ("0::/a/b", {"a/b/memory.max": "max", "a/memory.max": "2000", "memory.max": "3000"}, 2000),
        ("0::/a", {"a/memory.max": "2000", "a/memory.high": "1500"}, 1500),
        ("0::/", {"memory.max": "max"}, 0),
        ("4:memory:/docker/abc\n0::/", {"memory/memory.limit_in_bytes": "4000"}, 4000),
        ("4:memory:/", {"memory/memory.limit_in_bytes": "9223372036854771712"}, 0),
        ("4:memory:/task/abc", {"memory/memory.stat": "cache 1\nhierarchical_memory_limit 5000\nrss 2"}, 5000),
        ("4:memory:/", {"memory/memory.stat": "hierarchical_memory_limit 9223372036854771712"}, 0),
        ("", {}, 0),
    ],
)
def test_the_lowest_cgroup_limit_applies(tmp_path: Path, groups: str, files: dict[str, str], expected: int) -> None:
    contents = {"proc/self/cgroup": groups} | {f"sys/fs/cgroup/{name}": f"{text}\n" for name, text in files.items()}
    for name, text in contents.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)

    assert memory_limit(tmp_path) == expected
