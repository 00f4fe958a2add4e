"""--listen-ui-urls is off by default and rejects unprotected exposure. These tests only parse flags."""

from __future__ import annotations

import pytest

from balsad.server.config.load import load


def test_ui_flag_is_off_by_default_and_accepts_local_addresses() -> None:
    assert (config := load([], {}, str).config) is not None
    assert not config.listen_ui_urls
    assert (config := load(["--listen-ui-urls=http://127.0.0.1:2390"], {}, str).config) is not None
    assert [str(url) for url in config.listen_ui_urls] == ["http://127.0.0.1:2390"]


@pytest.mark.parametrize("url", ["http://0.0.0.0:2390", "http://192.0.2.7:2390", "unix://pages:1"])
def test_ui_flag_is_refused_where_traffic_could_be_intercepted(url: str) -> None:
    loaded = load([f"--listen-ui-urls={url}"], {}, str)

    assert loaded.config is None
    assert "--listen-ui-urls" in loaded.problem
