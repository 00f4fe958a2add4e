"""Imports, in the caller's thread, everything that the client would otherwise import on demand.

A process that forks while another thread is importing a module leaves the child with that module's import lock held
forever. The blocking client works in a thread of its own, so nothing may be imported there.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from importlib import import_module
from typing import Final

from balsad.client.endpoints import Endpoint

_LIBRARIES: Final = ("copy", "encodings.idna", "hpack", "logging", "urllib.parse")
_CLIENT: Final = "auth cluster election lease lock maintenance namespace session tls tls_layer transaction watch"
_TLS: Final = ("encodings.utf_16_be", "tempfile", "balsad.base.tls.faults")
_CHAIN_VERIFIER: Final = ("balsad.base.tls.signatures", "cryptography.hazmat.backends.openssl.backend")
"""Slow to import, and without its dependency in the client-only distribution."""


def preload(endpoints: Sequence[str] = (), *, has_tls: bool = False) -> None:
    """Import what a client of these endpoints needs."""
    for name in (*_LIBRARIES, *(f"balsad.client.{module}" for module in _CLIENT.split())):
        import_module(name)
    if isinstance(endpoints, str):
        endpoints = endpoints.split(",")
    if has_tls or any(Endpoint(text).secure for text in endpoints):
        for name in _TLS:
            import_module(name)
        with suppress(ModuleNotFoundError):
            for name in _CHAIN_VERIFIER:
                import_module(name)
