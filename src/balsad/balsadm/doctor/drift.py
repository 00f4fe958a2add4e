"""Finds the differences between the members' settings that change what clients get, or who may connect. It is pure.

    member-open        one admits clients or peers without the certificate that the others require
    setting-differs    a quota, a timeout, a limit or the compaction differs
    setting-unapplied  a member's files have a value that its process lacks

Names, URLs, paths and the settings of logs and metrics may differ. A value that is not set counts as etcd's default.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from typing import Final

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.next_command import balsadm, restart_with
from balsad.balsadm.base.urls import urls_of
from balsad.balsadm.hosts.inspection import DEFAULT_QUOTA_BYTES
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.survey.readings.cluster import is_loopback
from balsad.balsadm.survey.setting_comparison import unapplied_settings
from balsad.base.go.durations import parse_duration

Flags = Mapping[str, str]
_QUOTA: Final = "quota-backend-bytes"
_RETENTION: Final = "auto-compaction-retention"
_MODE: Final = "auto-compaction-mode"
_DEFAULTS: Final = {
    _QUOTA: str(DEFAULT_QUOTA_BYTES),
    "heartbeat-interval": "100",
    "election-timeout": "1000",
    _RETENTION: "0",
    _MODE: "periodic",
    "max-request-bytes": "1572864",
    "max-txn-ops": "128",
}


def find_drift(members: Sequence[Installation]) -> Iterator[Finding]:
    """Compare the processes whose settings are all known."""
    running = {member.name: member.running for member in members if member.running is not None}
    flags = {name: server.flags for name, server in running.items() if server.flags and server.settings is not None}
    for prefix, listeners in (("", "listen-client-urls"), ("peer-", "listen-peer-urls")):
        yield from _open_members(flags, prefix, listeners)
    yield from _different_values(flags)
    for member in members:
        if names := unapplied_settings(member):
            remedy, facts = balsadm("restart", member.name), {"names": ", ".join(names)}
            yield Finding(id="setting-unapplied", about=member.name, remedy=remedy, facts=facts)


def _open_members(flags: Mapping[str, Flags], prefix: str, listeners: str) -> Iterator[Finding]:
    """etcd requires a certificate at a listener with TLS as soon as it has a CA file."""
    ca_file, switch = f"{prefix}trusted-ca-file", f"{prefix}client-cert-auth"
    exposed = {
        name: [url for url in urls_of(values, listeners) if not is_loopback(url)] for name, values in flags.items()
    }
    plain = {name: [url for url in urls if url.startswith("http:")] for name, urls in exposed.items()}
    asking = {name for name, values in flags.items() if values.get(ca_file) or values.get(switch) == "true"}
    closed = [name for name in flags if exposed[name] and name in asking and not plain[name]]
    if not closed:
        return
    model = flags[closed[0]]
    for name in flags:
        facts = {"others": ", ".join(closed), "state": f"{prefix}port", "setting": ca_file}
        if plain[name]:
            facts |= {"variant": "plain", "url": plain[name][0]}
            yield Finding(id="member-open", about=name, remedy=balsadm("settings", listeners), facts=facts)
        elif exposed[name] and name not in asking:
            wanted = {setting: model[setting] for setting in (ca_file, switch) if model.get(setting)}
            yield Finding(id="member-open", about=name, remedy=restart_with(wanted, name), facts=facts)


def _different_values(flags: Mapping[str, Flags]) -> Iterator[Finding]:
    """Report each member once. The reference is the value of most members; for the quota, the largest."""
    wanted: dict[str, dict[str, str]] = {name: {} for name in flags}
    for setting in _DEFAULTS:
        written = {name: _written(values, setting) for name, values in flags.items()}
        meanings = {name: _meaning(values, setting) for name, values in flags.items()}
        if len(set(meanings.values())) < 2:
            continue
        counts = Counter(meanings.values())
        model = max(flags, key=lambda name: (0 if setting == _QUOTA else counts[meanings[name]], meanings[name]))
        for name in flags:
            if meanings[name] != meanings[model]:
                wanted[name][setting] = written[model]
    for name, values in wanted.items():
        if values:
            found = ", ".join(f"{setting}={_written(flags[name], setting)}" for setting in values)
            yield Finding(id="setting-differs", about=name, remedy=restart_with(values, name), facts={"values": found})


def _written(flags: Flags, setting: str) -> str:
    value = flags.get(setting) or _DEFAULTS[setting]
    return _DEFAULTS[setting] if (setting, value) == (_QUOTA, "0") else value


def _meaning(flags: Flags, setting: str) -> float:
    """A number that is equal for values with the same effect, such as the retentions `1` and `60m`."""
    value = _written(flags, setting)
    if setting == _MODE:
        return value == "revision" and _meaning(flags, _RETENTION) > 0
    with suppress(ValueError):
        if setting != _RETENTION:
            return float("inf") if value.startswith("-") else int(value)
        if _written(flags, _MODE) == "revision":
            return int(value)
        return parse_duration(f"{value}h" if value.isdecimal() else value)
    return 0
