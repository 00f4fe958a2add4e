"""Settings that a release does not accept, and their replacements.

etcd fails to start on an unknown flag, only warns about an unknown variable, and silently ignores an unknown key in
YAML. Source: the flags and YAML keys in etcd's server/embed/config.go and server/etcdmain/config.go, 3.4 to 3.7.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Final

from balsad.balsadm.hosts.model.release import Release
from balsad.balsadm.hosts.model.settings import Changes
from balsad.base.go.numbers import parse_bool

LEVEL: Final = "etcd-level"
_GATES: Final = "feature-gates"
_PREFIX: Final = "experimental-"
_GATE_OF: Final = {
    "experimental-initial-corrupt-check": "InitialCorruptCheck",
    "experimental-compact-hash-check-enabled": "CompactHashCheck",
    "experimental-enable-lease-checkpoint": "LeaseCheckpoint",
    "experimental-enable-lease-checkpoint-persist": "LeaseCheckpointPersist",
    "experimental-stop-grpc-service-on-defrag": "StopGRPCServiceOnDefrag",
    "experimental-txn-mode-write-with-shared-buffer": "TxnModeWriteWithSharedBuffer",
}
"""The feature gate that replaces each of these flags."""
_PREFIXED_IN_3_5: Final = (
    *("bootstrap-defrag-threshold-megabytes", "compact-hash-check-time", "compaction-batch-limit"),
    *("compaction-sleep-interval", "corrupt-check-time", "downgrade-check-time", "enable-distributed-tracing"),
    *(f"distributed-tracing-{name}" for name in ("address", "instance-id", "sampling-rate", "service-name")),
    *("memory-mlock", "peer-skip-client-san-verification", "snapshot-catchup-entries", "warning-apply-duration"),
    "watch-progress-notify-interval",
)
"""The settings that etcd 3.5 accepts only with the prefix `experimental-`."""
_NEW_IN_3_6: Final = ("log-format", "max-learners", "warning-unary-request-duration")
_DISCOVERY_IN_3_5: Final = ("discovery-srv", "discovery-srv-name", "discovery-fallback", "discovery-proxy")
_GATES_NEW_IN_3_7: Final = ("FastLeaseKeepAlive", "PriorityRequest")
_RENAMED_IN_3_5: Final = {
    "log-output": "log-outputs",
    "experimental-backend-bbolt-freelist-type": "backend-bbolt-freelist-type",
}
_RENAMED_IN_3_7: Final = {
    **{_PREFIX + name: name for name in (*_PREFIXED_IN_3_5, "max-learners", "warning-unary-request-duration")},
    "experimental-snapshot-catch-up-entries": "snapshot-catchup-entries",
}
_ONLY_BALSAD: Final = ("audit-log-", "listen-ui-urls", "memory-limit-bytes", "experimental-value-cache-bytes")


@dataclass(frozen=True, slots=True)
class Unsupported:
    """A setting that must be removed."""

    name: str
    replacement: Mapping[str, str] = field(default_factory=dict)
    loses_function: bool = False
    """Whether something stops working without it, so that the operator has to decide."""


def find_unsupported(values: Mapping[str, str], target: Release) -> list[Unsupported]:
    """The settings among `values` that the target does not accept, or does not apply."""
    found = [*_removed_in_3_5(values)] if target.series >= (3, 5) else []
    if target.series >= (3, 6):
        found += _removed_in_3_6(values)
    if target.series >= (3, 7):
        found += _removed_in_3_7(values)
    if not target.balsad:
        found += _of_balsad(values)
        if target.series < (3, 6):
            found += _added_in_3_6(values)
        elif target.series < (3, 7):
            found += _added_in_3_7(values)
    return found


def find_obstacles(values: Mapping[str, str], running: Release, target: Release) -> list[Unsupported]:
    """`find_unsupported` for a change of release. Within its series, etcd keeps ignoring what it ignores now."""
    if running.series == target.series and not running.balsad and not target.balsad:
        return []
    return find_unsupported(values, target)


def changes_for(unsupported: list[Unsupported]) -> dict[str, str | None]:
    """The edit that replaces these settings."""
    changes: dict[str, str | None] = {setting.name: None for setting in unsupported}
    for setting in unsupported:
        changes |= setting.replacement
    return changes


def changes_to_reverse(before: Changes, after: Changes, values: Mapping[str, str], release: Release) -> Changes:
    """The edit that reverses a translation for `release`, from `before` to `after`, on the current `values`.

    A setting that was edited since then keeps its value, and the settings that it replaced are not brought back.
    """
    edited = {name for name, value in after.items() if values.get(name) != value}
    kept = set(edited)
    for setting in find_unsupported({name: value for name, value in before.items() if value is not None}, release):
        if edited & setting.replacement.keys():
            kept |= {setting.name, *setting.replacement}
    return {name: value for name, value in before.items() if name not in kept}


def _removed_in_3_5(values: Mapping[str, str]) -> Iterator[Unsupported]:
    yield from _renamed(values, _RENAMED_IN_3_5)
    if "debug" in values:
        yield Unsupported("debug", {"log-level": "debug"} if _is_true(values["debug"]) else {})
    if "log-package-levels" in values:
        yield Unsupported("log-package-levels")
    if values.get("logger") == "capnslog":
        yield Unsupported("logger")


def _removed_in_3_6(values: Mapping[str, str]) -> Iterator[Unsupported]:
    for name, value in values.items():
        if name == "enable-v2":
            yield Unsupported(name, loses_function=_is_true(value))
        elif name in ("experimental-enable-v2v3", "proxy"):
            yield Unsupported(name, loses_function=value not in ("", "off", "false"))
        elif name.startswith("proxy-") or (name, value) in (
            ("v2-deprecation", "not-yet"),
            ("discovery-fallback", "proxy"),
        ):
            yield Unsupported(name)


def _removed_in_3_7(values: Mapping[str, str]) -> Iterator[Unsupported]:
    """Yield the experimental flags with their new names or feature gates, and the settings of v2 discovery."""
    yield from _renamed(values, _RENAMED_IN_3_7)
    gated = [name for name in values if name in _GATE_OF]
    gates = _parse_gates(values.get(_GATES, ""))
    for name in gated:
        gates.setdefault(_GATE_OF[name], str(_is_true(values[name])).lower())
    for name in gated:
        yield Unsupported(name, {_GATES: ",".join(f"{gate}={state}" for gate, state in gates.items())})
    # Discovery is used only when a member starts without data.
    yield from (Unsupported(name) for name in ("discovery", "discovery-proxy") if name in values)


def _added_in_3_6(values: Mapping[str, str]) -> Iterator[Unsupported]:
    """For a downgrade to 3.5: yield the settings that it lacks, with their older spellings where they have any."""
    old_names = {name: _PREFIX + name for name in _PREFIXED_IN_3_5}
    yield from _renamed(values, old_names)
    yield from (Unsupported(name, loses_function=True) for name in values if name.removeprefix(_PREFIX) in _NEW_IN_3_6)
    for name in values:
        if name.startswith("discovery-") and name not in _DISCOVERY_IN_3_5:
            yield Unsupported(name)
    if _GATES in values:
        gates = _parse_gates(values[_GATES])
        flags = {name: str(_is_true(gates[gate])).lower() for name, gate in _GATE_OF.items() if gate in gates}
        yield Unsupported(_GATES, flags, loses_function=len(flags) < len(gates))


def _added_in_3_7(values: Mapping[str, str]) -> Iterator[Unsupported]:
    """For a downgrade to 3.6: yield `feature-gates` if it has gates that 3.6 lacks. The other gates are kept."""
    gates = _parse_gates(values.get(_GATES, ""))
    if new := [gate for gate in gates if gate in _GATES_NEW_IN_3_7]:
        rest = ",".join(f"{gate}={state}" for gate, state in gates.items() if gate not in new)
        is_any_enabled = any(_is_true(gates[gate]) for gate in new)
        yield Unsupported(_GATES, {_GATES: rest} if rest else {}, loses_function=is_any_enabled)


def _of_balsad(values: Mapping[str, str]) -> Iterator[Unsupported]:
    for name in values:
        if name == LEVEL or name.endswith("-budget-bytes") or name.startswith(_ONLY_BALSAD):
            yield Unsupported(name, loses_function=name in ("audit-log-path", "listen-ui-urls") and bool(values[name]))


def _renamed(values: Mapping[str, str], new_names: Mapping[str, str]) -> Iterator[Unsupported]:
    """Yield the settings that have a new name. If both names are set, the value of the new one is kept."""
    for name, value in values.items():
        if name in new_names:
            yield Unsupported(name, {new_names[name]: values.get(new_names[name], value)})


def _parse_gates(text: str) -> dict[str, str]:
    pairs = (part.partition("=") for part in text.split(",") if part.strip())
    return {gate.strip(): state.strip() for gate, _, state in pairs}


def _is_true(text: str) -> bool:
    with suppress(ValueError):
        return parse_bool(text)
    return False
