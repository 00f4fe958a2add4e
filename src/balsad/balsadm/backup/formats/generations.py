"""The generations of a cluster's policy in a target: which settings are current, and which they have replaced.

    policy/NAME-IN-HEX/generation-00000003.json
        {"format": 1, "host": "etcd01", "settings": {"recipients": ["age1new"], "every": null, ...},
         "replaced": {"recipients": [null, ["age1old"]]}, "nonce": ..., "sha256": ...}

Only `protect` writes one, under the next number, and none is ever deleted. A host's policy is outdated if it has a
replaced value. So the cluster file needs no number of its own, and can be copied between hosts or edited by hand.
"""

from __future__ import annotations

import os
import re
import socket
import threading
import time
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, Final

from balsad.balsadm.backup.formats.checksummed import decode_checksummed, encode_checksummed
from balsad.balsadm.backup.targets import Item, Target, put_exclusive, read_record
from balsad.balsadm.base.plain import of_plain
from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.base.redaction import redact
from balsad.balsadm.config.cluster_file import is_valid_backup_table

OUTDATED: Final = "policy-outdated"
RECIPIENTS: Final = "recipients"
_SETTINGS: Final = (RECIPIENTS, "keep", "every", "time", "max-lag")
"""What all hosts that write to a target must agree on."""
_FORMAT: Final = 1
_LISTING_S: Final = 3600.0
_REREAD_S: Final = 120.0


def agreed_settings(table: Mapping[str, Any]) -> dict[str, Any]:
    """The part of a target's settings that a generation has. None stands for one that is not set."""
    return {name: table.get(name) or None for name in _SETTINGS} | {RECIPIENTS: _keys(table.get(RECIPIENTS))}


def _keys(recipients: Iterable[str] | None) -> list[str] | None:
    return sorted(recipients or ()) or None


@dataclass(frozen=True, slots=True)
class Generation:
    """The current policy of a target. `Generation()` stands for a target that has none, and outdates no host."""

    number: int = 0
    host: str = ""
    settings: Mapping[str, Any] = field(default_factory=dict)
    replaced: Mapping[str, Sequence[Any]] = field(default_factory=dict)
    """For each setting, all values that it had before."""
    withdrawn_ms: int = 0
    """When a failed change of the key was last reverted. Until then, changes may have been stored for that key."""

    @property
    def is_stored(self) -> bool:
        return self.number > 0

    @property
    def is_damaged(self) -> bool:
        """Whether its file cannot be read, so that only its number is known."""
        return self.is_stored and not self.settings

    def updates_for(self, table: Mapping[str, Any]) -> dict[str, Any]:
        """The current values of those settings for which a host's table still has a replaced value."""
        outdated = [name for name, value in agreed_settings(table).items() if value in self.replaced.get(name, ())]
        return {name: self.settings.get(name) for name in outdated}

    def applied_to(self, table: Mapping[str, Any]) -> dict[str, Any]:
        """A host's table with its outdated settings updated."""
        return {name: value for name, value in {**table, **self.updates_for(table)}.items() if value is not None}

    def is_replaced_key(self, recipients: Iterable[str] | None) -> bool:
        """Whether these recipients were replaced. Unknown ones (None) count as replaced after any change of the key."""
        replaced = self.replaced.get(RECIPIENTS, ())
        return bool(replaced) if recipients is None else _keys(recipients) in replaced

    def successor(self, table: Mapping[str, Any], earlier: Iterable[Mapping[str, Any]] = ()) -> Generation:
        """The generation with these settings; this one if nothing changes. `earlier` are settings that hosts had."""
        settings = agreed_settings(table)
        former = [(name, value) for name, values in self.replaced.items() for value in values]
        for former_settings in (self.settings, *earlier):
            former += former_settings.items()
        replaced: dict[str, list[Any]] = {}
        for name, value in former:
            if value != settings.get(name) and value not in replaced.get(name, ()):
                replaced.setdefault(name, []).append(value)
        if settings == self.settings and replaced == {name: list(values) for name, values in self.replaced.items()}:
            return self
        return Generation(self.number + 1, socket.gethostname(), settings, replaced, self.withdrawn_ms)

    def outdated_facts(self, table: Mapping[str, Any], url: str) -> dict[str, Any]:
        """The fields of the message `policy-outdated`."""
        return {"url": redact(url), "settings": ", ".join(self.updates_for(table)), "other": self.host}

    def require_current(self, table: Mapping[str, Any], url: str, *, code: int = REFUSED) -> None:
        """Raises Problem if these settings are outdated."""
        if self.updates_for(table):
            raise Problem(OUTDATED, code=code, host=socket.gethostname(), **self.outdated_facts(table, url))


def policy_prefix(cluster: str) -> str:
    return f"policy/{cluster.encode().hex()}/"


def _name(cluster: str, number: int) -> str:
    return f"{policy_prefix(cluster)}generation-{number:08}.json"


def load_generation(target: Target, cluster: str, items: Iterable[Item] | None = None) -> Generation:
    """Read the current generation. `items` is an existing listing of the target. Raises Problem."""
    if not cluster:
        return Generation()
    prefix = policy_prefix(cluster)
    pattern = re.compile(prefix + r"generation-(\d{8})\.json", re.ASCII)
    listed = target.list(prefix) if items is None else items
    number = max((int(match[1]) for item in listed if (match := pattern.fullmatch(item.name))), default=0)
    return _decode(number, read_record(target, _name(cluster, number)) or b"") if number else Generation()


def _decode(number: int, data: bytes) -> Generation:
    """Parse a stored generation. Invalid data yields one that `is_damaged`."""
    try:
        generation = of_plain(Generation, {**decode_checksummed(data, _FORMAT), "number": number})
    except ValueError:
        return Generation(number)
    # `protect` adopts these, so write access to the target must not allow setting local paths.
    settings = {name: generation.settings.get(name) for name in _SETTINGS}
    is_valid = is_valid_backup_table({name: value for name, value in settings.items() if value is not None})
    return replace(generation, settings=settings) if is_valid else Generation(number)


def publish_generation(target: Target, cluster: str, generation: Generation) -> None:
    """Store a generation. Raises Problem, also if another `protect` has taken its number."""
    fields: dict[str, object] = {
        "host": generation.host,
        "settings": generation.settings,
        "replaced": generation.replaced,
    }
    if generation.withdrawn_ms:
        fields["withdrawn_ms"] = generation.withdrawn_ms
    data = encode_checksummed({**fields, "nonce": os.urandom(8).hex()}, _FORMAT)
    if not put_exclusive(target, _name(cluster, generation.number), data):
        raise Problem("policy-changed", code=REFUSED, url=redact(target.url))


class GenerationReader:
    """Tracks the current generation with few listings, which are expensive. Threads may share it.

    each call            asks for the next number
    every two minutes    reads the known generation again: in an emptied target, the numbers begin again
    every hour           lists the generations: a lifecycle rule may have removed the next number
    """

    def __init__(self, cluster: str) -> None:
        self._cluster = cluster
        self._generation = Generation()
        self._listing_due_s = self._reread_due_s = time.monotonic()
        self._lock = threading.Lock()

    def read(self, target: Target) -> Generation:
        """Return the current generation. Raises Problem."""
        if not self._cluster:  # A cluster without a name has no policy.
            return Generation()
        with self._lock:
            now_s = time.monotonic()
            if now_s >= self._reread_due_s:
                if self._generation.is_stored and self._get(target, self._generation.number) != self._generation:
                    self._listing_due_s = now_s
                self._reread_due_s = now_s + _REREAD_S
            if now_s >= self._listing_due_s:
                listed = load_generation(target, self._cluster)
                # What was replaced stays so in an emptied target, until `protect` has stored another policy.
                self._generation = listed if listed.is_stored else replace(self._generation, number=0)
                self._listing_due_s = now_s + _LISTING_S
            while (newer := self._get(target, self._generation.number + 1)) is not None:
                self._generation = newer
            return self._generation

    def _get(self, target: Target, number: int) -> Generation | None:
        data = read_record(target, _name(self._cluster, number))
        return None if data is None else _decode(number, data)
