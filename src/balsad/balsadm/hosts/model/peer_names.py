"""Which certificates a member accepts at its peer port, by the setting `peer-cert-allowed-cn`.

Source: etcd transport.TLSInfo. Its flag became a list in 3.5.15; earlier releases compare the whole value.
"""

from __future__ import annotations

from typing import Final

from balsad.balsadm.hosts.model.release import numbers

ALLOWED_NAMES: Final = "peer-cert-allowed-cn"
FIRST_WITH_LIST: Final = "3.5.15"


def takes_list(version: str) -> bool:
    """Whether the setting of this release can have several names. An unknown or partial version counts as recent."""
    release = numbers(version)
    return release >= numbers(FIRST_WITH_LIST)[: len(release)]


def allowed_names(value: str, version: str = "") -> list[str]:
    """Return the common names that a value permits; none if it does not restrict them."""
    if not value:
        return []
    return [name.strip() for name in value.split(",")] if takes_list(version) else [value]
