"""A broken link: the first step that fails between a URL and the member to which it should lead."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Final


class Cause(StrEnum):
    """The values appear in JSON output, and select the text `evidence.VALUE`."""

    COPIED_SETTINGS = "other-settings"
    UNRESOLVED = "name-unresolved"
    MISRESOLVED = "name-misresolved"
    ADDRESS_MISSING = "address-missing"
    PEER_URL_UNSERVED = "peer-url-unserved"
    CLIENT_URL_UNSERVED = "client-url-unserved"
    ADDRESS_FOREIGN = "address-foreign"
    PORT_BLOCKED = "peer-port"
    CERTIFICATE_ISSUER = "certificate-issuer"
    CA_FILE = "ca-file"
    CERTIFICATE_NAME = "certificate-name"
    CERTIFICATE_DATE = "certificate-date"
    CERTIFICATE_USAGE = "certificate-usage"
    COMMON_NAME = "common-name"
    CLIENT_URL_COPIED = "client-url-copied"
    OTHER_PEER_URL = "other-peer-url"
    NOT_ADDED = "not-added"
    FIRST_START = "first-start"


_PREVENT_START: Final = (Cause.COPIED_SETTINGS, Cause.ADDRESS_MISSING, Cause.PEER_URL_UNSERVED)
_RENEWABLE: Final = (Cause.CERTIFICATE_NAME, Cause.CERTIFICATE_DATE, Cause.CERTIFICATE_USAGE)


@dataclass(frozen=True, slots=True, kw_only=True)
class BrokenLink:
    cause: Cause
    member: str
    """The member whose URL, file or setting it is about."""
    sources: tuple[str, ...] = ()
    """The members that cannot use that URL, if the fault is on their side or on the way."""
    setting: str = ""
    """The setting of `member` that is to be corrected."""
    facts: Mapping[str, object] = field(default_factory=dict)
    correction: Mapping[str, str] = field(default_factory=dict, repr=False)
    """The values that remove the fault, if there is exactly one right answer. It may have the token."""
    test: str = ""
    """A command that shows the fault, if no setting is wrong."""

    @property
    def prevents_start(self) -> bool:
        """Whether starting the member is of no use."""
        return self.cause in _PREVENT_START

    @property
    def is_about_trust(self) -> bool:
        """Whether a CA file and a certificate's issuer do not match.

        etcd reads a CA file only at its start, so members that serve may still trust each other.
        """
        return self.cause in (Cause.CERTIFICATE_ISSUER, Cause.CA_FILE)

    @property
    def is_renewable(self) -> bool:
        return self.cause in _RENEWABLE
