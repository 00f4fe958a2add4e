"""The generations of a cluster's policy in a target: which settings are current, and which they have replaced.

    policy/NAME-IN-HEX/generation-00000003.json
        {"format": 1, "host": "etcd01", "settings": {"recipients": ["age1new"], "every": null, ...},
         "replaced": {"recipients": [null, ["age1old"]]}, "nonce": ..., "sha256": ...}

Only `protect` writes one, under the next number, and none is ever deleted. A host's own policy is older if it has a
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
from balsad.balsadm.backup.targets import Item, Target, put_exclusive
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
    number: int = 0
    """0 if the target has none."""
    host: str = ""
    settings: Mapping[str, Any] = field(default_factory=dict)
    """Empty if there is none, or if its file is damaged."""
    replaced: Mapping[str, Sequence[Any]] = field(default_factory=dict)
    withdrawn_ms: int = 0
    """When a failed change of the key was last taken back. Until then, changes may have been stored for that key."""

    def updates_for(self, table: Mapping[str, Any]) -> dict[str, Any]:
        """The current values of those settings in which a table is older."""
        own = agreed_settings(table)
        return {name: self.settings.get(name) for name in own if own[name] in self.replaced.get(name, ())}

    def applied_to(self, table: Mapping[str, Any]) -> dict[str, Any]:
        return {name: value for name, value in {**table, **self.updates_for(table)}.items() if value is not None}

    def is_replaced_key(self, recipients: Iterable[str] | None) -> bool:
        """With None for unknown recipients: whether any were replaced."""
        replaced = self.replaced.get(RECIPIENTS, ())
        return bool(replaced) if recipients is None else _keys(recipients) in replaced

    def successor(self, table: Mapping[str, Any], earlier: Iterable[Mapping[str, Any]] = ()) -> Generation:
        """The generation with these settings, which may be this one. `earlier` are settings that hosts have had."""
        settings = agreed_settings(table)
        replaced = {name: list(values) for name, values in self.replaced.items()}
        for name, value in (pair for own in (self.settings, *earlier) for pair in own.items()):
            if value not in replaced.setdefault(name, []):
                replaced[name].append(value)
        replaced = {name: [old for old in values if old != settings.get(name)] for name, values in replaced.items()}
        replaced = {name: values for name, values in replaced.items() if values}
        if (settings, replaced) == (self.settings, {name: list(values) for name, values in self.replaced.items()}):
            return self
        return Generation(self.number + 1, socket.gethostname(), settings, replaced, self.withdrawn_ms)

    def outdated_facts(self, table: Mapping[str, Any], url: str) -> dict[str, Any]:
        """The fields of the message `policy-outdated`."""
        return {"url": redact(url), "settings": ", ".join(self.updates_for(table)), "other": self.host}

    def require_current(self, table: Mapping[str, Any], url: str, *, code: int = REFUSED) -> None:
        """Raises Problem if these settings are older."""
        if self.updates_for(table):
            raise Problem(OUTDATED, code=code, host=socket.gethostname(), **self.outdated_facts(table, url))


def policy_prefix(cluster: str) -> str:
    return f"policy/{cluster.encode().hex()}/"


def _name(cluster: str, number: int) -> str:
    return f"{policy_prefix(cluster)}generation-{number:08}.json"


def load_generation(target: Target, cluster: str, items: Iterable[Item] | None = None) -> Generation:
    """The current one. `items` is a listing of the target, if there is one already. Raises Problem."""
    if not cluster:
        return Generation()
    prefix = policy_prefix(cluster)
    pattern = re.compile(prefix + r"generation-(\d{8})\.json", re.ASCII)
    listed = target.list(prefix) if items is None else items
    number = max((int(match[1]) for item in listed if (match := pattern.fullmatch(item.name))), default=0)
    return _decode(number, target.get(_name(cluster, number)) or b"") if number else Generation()


def _decode(number: int, data: bytes) -> Generation:
    try:
        generation = of_plain(Generation, {**decode_checksummed(data, _FORMAT), "number": number})
    except ValueError:
        return Generation(number)
    # `protect` adopts these, and whoever can write to the target must not set local paths.
    settings = {name: generation.settings.get(name) for name in _SETTINGS}
    is_valid = is_valid_backup_table({name: value for name, value in settings.items() if value is not None})
    return replace(generation, settings=settings) if is_valid else Generation(number)


def publish_generation(target: Target, cluster: str, generation: Generation) -> None:
    """Raises Problem, also if another `protect` has taken its number."""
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
    """For frequent use by several threads: it asks for the next number, instead of listing."""

    def __init__(self, cluster: str) -> None:
        self._cluster = cluster
        self._generation = Generation()
        self._list_s = self._reread_s = 0.0
        self._lock = threading.Lock()

    def read(self, target: Target) -> Generation:
        """Raises Problem."""
        with self._lock:
            # A lifecycle rule may have removed the earlier numbers.
            if time.monotonic() >= self._list_s or self._is_gone(target):
                stored = load_generation(target, self._cluster)
                # What was replaced stays so in an emptied target, until `protect` has stored another policy.
                self._generation = stored if stored.number else replace(self._generation, number=0)
                self._list_s, self._reread_s = time.monotonic() + _LISTING_S, time.monotonic() + _REREAD_S
            while self._cluster:
                number = self._generation.number + 1
                if (data := target.get(_name(self._cluster, number))) is None:
                    break
                self._generation = _decode(number, data)
            return self._generation

    def _is_gone(self, target: Target) -> bool:
        """In an emptied target, the numbers begin again."""
        if not (number := self._generation.number) or time.monotonic() < self._reread_s:
            return False
        data = target.get(_name(self._cluster, number))
        self._reread_s = time.monotonic() + _REREAD_S
        return data is None or _decode(number, data) != self._generation
