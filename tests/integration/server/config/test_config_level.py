"""The level (the etcd version that a member reports), as set by flags, the environment and files."""

from __future__ import annotations

from pathlib import Path

import pytest

from balsad.server.config.load import Loaded, load
from balsad.server.config.server_config import ServerConfig
from balsad.server.config.versions import LEVEL_3_5, LEVEL_3_6, LEVELS
from tests.kit.judges import release


def no_host() -> str:
    return ""


def config_of(loaded: Loaded) -> ServerConfig:
    assert loaded.config is not None, loaded.problem or loaded.stderr
    return loaded.config


def test_each_level_matches_its_reference_release() -> None:
    assert {name: level.release for name, level in LEVELS.items()} == {name: release(name) for name in LEVELS}


def test_a_flag_a_variable_or_a_file_sets_the_level(tmp_path: Path) -> None:
    file = tmp_path / "etcd.yaml"
    file.write_text("etcd-level: 3.6\n")

    for arguments, environ in (
        (["--etcd-level=3.6"], {}),
        ([], {"ETCD_ETCD_LEVEL": "3.6"}),
        ([f"--config-file={file}"], {}),
    ):
        assert config_of(load(arguments, environ, no_host)).level == LEVEL_3_6


def test_the_default_level_is_detected_and_starts_at_the_lowest() -> None:
    config = config_of(load([], {}, no_host))

    assert (config.etcd_level, config.level) == ("auto", LEVEL_3_5)


@pytest.mark.parametrize("text", ["3.4", "3.5.1", "4", "", "latest"])
def test_an_invalid_level_is_refused(text: str) -> None:
    refused = load([f"--etcd-level={text}"], {}, no_host)

    assert refused.exit_code == 2
    assert "must be one of auto, 3.5, 3.6, 3.7" in refused.stderr


def test_defaults_follow_a_named_level_unless_a_flag_says_otherwise() -> None:
    at_36 = config_of(load(["--etcd-level=3.6"], {}, no_host))
    overridden = config_of(
        load(["--etcd-level=3.6", "--snapshot-count=100000", "--discovery-fallback=proxy"], {}, no_host)
    )

    assert (at_36.snapshot_count, at_36.discovery_fallback, at_36.serves_v2) == (10_000, "exit", False)
    assert (overridden.snapshot_count, overridden.discovery_fallback, overridden.serves_v2) == (100_000, "proxy", False)


def test_requesting_v2_at_a_level_without_it_is_reported() -> None:
    asked = config_of(load(["--etcd-level=3.6", "--enable-v2"], {}, no_host))
    silent = config_of(load(["--etcd-level=3.6"], {}, no_host))

    assert (asked.serves_v2, asked.misses_v2) == (False, True)
    assert (silent.serves_v2, silent.misses_v2) == (False, False)


def test_an_obsolete_v2_deprecation_stage_is_refused() -> None:
    """Source: real etcd 3.6.17 and 3.7.4."""
    prefix = 'invalid value "not-yet" for '
    by_flag = load(["--etcd-level=3.6", "--v2-deprecation=not-yet"], {}, no_host)
    by_variable = load(["--etcd-level=3.7"], {"ETCD_V2_DEPRECATION": "not-yet"}, no_host)

    assert (by_flag.exit_code, by_flag.stderr.startswith(prefix)) == (2, True)
    assert by_variable.problem.startswith(f"{prefix}ETCD_V2_DEPRECATION: ")
    assert load(["--etcd-level=3.5", "--v2-deprecation=not-yet"], {}, no_host).config is not None
