"""English: the reports of `recover` and `restore`."""

from __future__ import annotations

from typing import Final

TEXTS: Final[dict[str, str]] = {
    "flag.verbose": "Also show the evidence: revisions, IDs, all copies, all keys and step times",
}
