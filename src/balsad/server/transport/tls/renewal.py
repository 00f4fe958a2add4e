"""Renewed certificate files: a running member uses new certificates, keys and CAs for new connections."""

from __future__ import annotations

import os
import time
from collections.abc import Callable
from typing import Final, TypeVar

from balsad.base.tls.files import file_error
from balsad.server.observe.logs import get_logger

T = TypeVar("T")
log = get_logger(__name__)

AGAIN_S: Final = 1.0
"""A failed pair is read again after this time: two writes within a tick of the file system's clock look like one."""


class RenewedFiles:
    """Detects changes of a certificate, its key and a CA file."""

    def __init__(self, cert_file: str, key_file: str, trusted_ca_file: str = "") -> None:
        self._paths = (cert_file, key_file, trusted_ca_file)
        self._loaded_stamp = self._failed_stamp = self._stamp()
        self._failed_at = 0.0

    def renew(self, make: Callable[[], T]) -> T | None:
        """The result of `make` for changed files; None if they have not changed or are not usable.

        During a renewal certificate and key may not match yet: then the caller continues with the old ones.
        """
        stamp = self._stamp()
        if stamp == self._loaded_stamp:
            return None
        now = time.monotonic()
        if stamp == self._failed_stamp and now - self._failed_at < AGAIN_S:
            return None
        try:
            renewed = make()
        except (OSError, ValueError) as error:
            if stamp != self._failed_stamp:
                fields = {"cert-file": self._paths[0], "key-file": self._paths[1], "error": file_error(error)}
                log.warning("cannot use the renewed certificate, keeping the previous one", extra=fields)
            self._failed_stamp, self._failed_at = stamp, now
            return None
        self._loaded_stamp = stamp
        return renewed

    def _stamp(self) -> tuple[int, ...]:
        """A value that changes when any of the files is modified, replaced or removed."""
        parts: list[int] = []
        for path in self._paths:
            try:
                status = os.stat(path)
            except OSError:
                parts.append(0)
            else:
                parts += (status.st_mtime_ns, status.st_size, status.st_ino)
        return tuple(parts)
