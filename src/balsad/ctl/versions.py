"""The etcd release that these tools report as their version."""

from __future__ import annotations

from typing import Final

VERSION: Final = "3.5.37"
API_VERSION: Final = "3.5"
