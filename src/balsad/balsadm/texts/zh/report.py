"""Chinese: the reports of `recover` and `restore`."""

from __future__ import annotations

from typing import Final

TEXTS: Final[dict[str, str]] = {
    "flag.verbose": "同时显示依据：修订版本、ID、所有副本、所有键和各步骤耗时",
}
