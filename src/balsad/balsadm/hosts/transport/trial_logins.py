"""`TrialLogins`: keeps balsadm from repeating a login without a prompt that a server has just refused.

From OpenSSH 9.8 on, sshd blocks an address after about four failed logins in quick succession. A jump host would get
one for each host behind it, and any other host one for each call.

A *trial* is a login that may not prompt. A refusal by a host applies to that destination alone. A refusal by the ssh
inside a ProxyCommand applies to all destinations behind that proxy.
"""

from __future__ import annotations

import re
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final

from balsad.balsadm.hosts.transport.ssh_config import Account, SshDestination
from balsad.balsadm.hosts.transport.ssh_master import LoginError

NEEDS_INPUT: Final = re.compile(r"Permission denied|Host key verification failed")
"""The errors of ssh that a prompt could resolve. Only these are remembered as refusals."""
REFUSAL_S: Final = 20.0
"""How long a refusal is reused. The guard must notice a key that is installed later."""
_FIRST_TRIAL_S: Final = 3.0
"""How long the first login through a ProxyCommand delays the others. Its own host may be lost."""
_DENYING_HOST: Final = re.compile(r"@([^\s@]+): Permission denied")
"""It extracts HOST from ssh's message `USER@HOST: Permission denied`."""
_Proxy = tuple[Account, str]
"""A destination's account and its proxy, which together identify the logins through one proxy."""


class TrialLogins:
    """Remembers recent refusals. It may be used from several threads."""

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self._refusals: dict[SshDestination | _Proxy, tuple[float, LoginError]] = {}
        """The time and the error of the last refusal, by the destination or the proxy that has refused."""
        self._first_trials: dict[_Proxy, threading.Event] = {}
        """By proxy: an event that is set once the first login through it has ended."""

    @contextmanager
    def attempt(self, destination: SshDestination) -> Iterator[None]:
        """Wrap one login, which the `with` block performs, and remember if it is refused.

        If the host or its ProxyCommand has recently refused, this raises LoginError without running the block.
        """
        proxy, finished = (destination.account, destination.proxy), threading.Event()
        if "proxycommand" in destination.settings:
            # The first login through a proxy registers its event. The others wait for it, so that a refusal by the
            # proxy costs one failed login and not one for each host.
            first = self._first_trials.setdefault(proxy, finished)
            if first is not finished:
                first.wait(_FIRST_TRIAL_S)
        for refuser in (destination, proxy):
            if refuser in self._refusals:
                refused_at, refusal = self._refusals[refuser]
                if self._clock() - refused_at < REFUSAL_S:
                    raise LoginError(destination, refusal.reason)
        try:
            yield
        except LoginError as error:
            if NEEDS_INPUT.search(error.reason):
                self._refusals[proxy if _is_from_proxy(error) else destination] = self._clock(), error
            raise
        finally:
            finished.set()


def _is_from_proxy(error: LoginError) -> bool:
    """Whether the ssh inside a ProxyCommand was denied. The host of a ProxyJump has a login of its own."""
    destination, denial = error.destination, _DENYING_HOST.search(error.reason)
    if denial is None or "proxycommand" not in destination.settings:
        return False
    # A denying host that has none of the destination's names must be the proxy.
    return denial[1] not in (destination.hostname, destination.name, destination.known_as)
