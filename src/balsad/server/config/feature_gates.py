"""`--feature-gates Name=true,Name=false`: 3.6's names for settings that were experimental flags.

Source: etcd server/features/etcd_features.go, pkg/featuregate.
"""

from __future__ import annotations

from typing import Final

from balsad.base.go.numbers import parse_bool
from balsad.base.go.strings import trim_space
from balsad.server.config.flag_kinds import Value
from balsad.server.config.server_config import ConfigError, ServerConfig

_ALPHA: Final = {
    "InitialCorruptCheck": "initial_corrupt_check",
    "CompactHashCheck": "compact_hash_check",
    "StopGRPCServiceOnDefrag": "stop_grpc_service_on_defrag",
    "LeaseCheckpoint": "enable_lease_checkpoint",
    "LeaseCheckpointPersist": "enable_lease_checkpoint_persist",
    "SetMemberLocalAddr": "set_member_local_addr",
    "PriorityRequest": "",  # revocations always pass other requests: see transport/admission.py
}
_BETA: Final = {
    "TxnModeWriteWithSharedBuffer": "txn_mode_write_with_shared_buffer",
    "FastLeaseKeepAlive": "fast_lease_keep_alive",
}
_SINCE_3_7: Final = ("PriorityRequest", "FastLeaseKeepAlive")
_ALL: Final = {"AllAlpha": _ALPHA, "AllBeta": _BETA}


def _parse_gates(text: str) -> dict[str, bool]:
    """The gates that `text` names, and whether they are on. Raises: ConfigError."""
    gates: dict[str, bool] = {}
    for part in filter(None, text.split(",")):
        name, equals, wanted = (trim_space(piece) for piece in part.partition("="))
        if not equals:
            raise ConfigError(f"missing bool value for {name}")
        try:
            gates[name] = parse_bool(wanted)
        except ValueError as error:
            raise ConfigError(f"invalid value of {name}={wanted}, err: {error}") from None
        if name not in {**_ALL, **_ALPHA, **_BETA}:
            raise ConfigError(f"unrecognized feature gate: {name}")
    return gates


def gated_fields(text: str) -> dict[str, Value]:
    """The fields of ServerConfig that the gates in `text` set; a gate by name wins over AllAlpha and AllBeta.

    Raises: ConfigError.
    """
    named = _parse_gates(text)
    fields: dict[str, Value] = {}
    for group, gates in _ALL.items():
        if group in named:
            fields.update(dict.fromkeys(gates.values(), named[group]))
    fields.update({field: named[name] for name, field in {**_ALPHA, **_BETA}.items() if name in named})
    fields.pop("", None)  # of a gate that sets no field
    return fields


def gate_states(config: ServerConfig, minor: int) -> list[tuple[str, str, bool]]:
    """Name, stage and whether it is on, of every gate that etcd 3.`minor` has."""
    named = _parse_gates(config.feature_gates)
    states = [(name, name.removeprefix("All").upper(), named.get(name, False)) for name in _ALL]
    for stage, gates in (("ALPHA", _ALPHA), ("BETA", _BETA)):
        for name, field in gates.items():
            if name not in _SINCE_3_7 or minor >= 7:
                is_on = bool(getattr(config, field)) if field else named.get(name, False)
                states.append((name, stage, is_on))
    return states
