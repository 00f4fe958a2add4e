"""Settings are translated for the target release, and the real releases accept the result."""

from __future__ import annotations

import re
import subprocess

import pytest

from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.release import Release
from balsad.balsadm.hosts.model.settings import MemberSettings
from balsad.balsadm.hosts.supervisors.systemd.unit_settings import UnitSettings
from balsad.balsadm.operations.upgrade.plan import Setup, plan_switch
from balsad.balsadm.operations.upgrade.translation import (
    changes_for,
    changes_to_reverse,
    find_obstacles,
    find_unsupported,
)
from balsad.server.config.flag_table import SETTINGS
from tests.kit.processes.servers import clean_environment, newest


def translated(values: dict[str, str], version: str, *, balsad: str = "") -> dict[str, str]:
    changes = changes_for(find_unsupported(values, Release(version=version, balsad=balsad)))
    return {name: value for name, value in (values | changes).items() if value is not None}


def test_experimental_settings_are_kept_in_3_6_and_renamed_in_3_7() -> None:
    values = {"experimental-corrupt-check-time": "5m", "experimental-initial-corrupt-check": "True"}

    assert translated(values, "3.6.17") == values
    assert translated(values, "3.7.4") == {"corrupt-check-time": "5m", "feature-gates": "InitialCorruptCheck=true"}


def test_new_gates_are_added_to_the_existing_ones() -> None:
    values = {
        "feature-gates": "LeaseCheckpoint=true",
        "experimental-compact-hash-check-enabled": "true",
        "experimental-txn-mode-write-with-shared-buffer": "false",
    }

    gates = "LeaseCheckpoint=true,CompactHashCheck=true,TxnModeWriteWithSharedBuffer=false"
    assert translated(values, "3.7.4") == {"feature-gates": gates}


def test_a_downgrade_to_3_5_restores_the_old_spelling_of_flags_and_yaml_keys() -> None:
    values = {"feature-gates": "InitialCorruptCheck=true", "snapshot-catchup-entries": "9"}

    gate = {"experimental-initial-corrupt-check": "true"}
    assert translated(values, "3.5.36") == gate | {"experimental-snapshot-catchup-entries": "9"}
    assert translated(values, "3.5", balsad="0.1.0") == values


@pytest.mark.parametrize(
    ("name", "value", "loses_function"),
    [
        ("enable-v2", "true", True),
        ("enable-v2", "false", False),
        ("proxy", "on", True),
        ("proxy", "off", False),
        ("audit-log-path", "/var/log/audit", True),
        ("etcd-level", "3.6", False),
    ],
)
def test_only_a_feature_in_use_needs_a_decision(name: str, value: str, loses_function: bool) -> None:
    (setting,) = find_unsupported({name: value}, Release(version="3.6.17"))

    assert (setting.name, setting.loses_function) == (name, loses_function)


@pytest.mark.slow
@pytest.mark.parametrize("series", ["3.5", "3.6", "3.7"])
def test_real_etcd_knows_every_translated_flag(series: str) -> None:
    """balsad has the flags of all releases. Go rejects an undefined flag, and an invalid value with another message."""
    names = {flag.name for flag in SETTINGS} - {"experimental-snapshot-catch-up-entries", "experimental-max-learners"}
    program = newest(series).command
    usage = subprocess.run([*program, "--help"], capture_output=True, text=True, env=clean_environment())
    documented = set(re.findall(r"(?m)^\s+--([\w-]+)", usage.stdout + usage.stderr))

    def is_undefined(name: str) -> bool:
        words = [*program, f"--{name}=1", "--version"]
        return "not defined" in subprocess.run(words, capture_output=True, text=True, env=clean_environment()).stderr

    result = translated(dict.fromkeys(names, "1") | {"feature-gates": "LeaseCheckpoint=true"}, series)
    assert sorted(filter(is_undefined, result.keys() - documented)) == []


def test_reversing_a_switch_preserves_a_later_edit() -> None:
    def settings_of(command: str) -> MemberSettings:
        files = {"/etcd.service": f"[Service]\nExecStart={command}\n"}
        return UnitSettings(member="a", files=files, service="etcd.service", unit_paths=tuple(files))

    host, old = MemberHost(name="a"), settings_of("/old/etcd --experimental-corrupt-check-time=5m")
    target = Release(version="3.7.4")
    new = Setup(release=target, program="/new/etcd", settings=changes_for(find_unsupported(old.values, target)))
    switch = plan_switch(host, old, Release(version="3.6.17"), new, 1)
    edited = settings_of("/new/etcd --corrupt-check-time=5m --max-txn-ops=9")

    (file,) = plan_switch(host, edited, target, switch.old, 1).change.files

    expected = settings_of("/old/etcd --max-txn-ops=9 --experimental-corrupt-check-time=5m")
    assert file.patched(edited.files[file.path]) == expected.files[file.path]


OLD_TIME, OLD_CHECK = {"experimental-corrupt-check-time": "5m"}, {"experimental-initial-corrupt-check": "true"}
MORE_GATES = {"feature-gates": "InitialCorruptCheck=true,LeaseCheckpoint=true"}


@pytest.mark.parametrize(
    ("edit", "expected"),
    [
        ({}, OLD_TIME | OLD_CHECK),
        ({"corrupt-check-time": "9m"}, {"corrupt-check-time": "9m"} | OLD_CHECK),
        ({"corrupt-check-time": None}, OLD_CHECK),
        (MORE_GATES, OLD_TIME | MORE_GATES),
    ],
)
def test_a_rollback_preserves_an_edit_of_a_translated_setting(edit: dict, expected: dict) -> None:
    def applied(values: dict, changes: dict) -> dict:
        return {name: value for name, value in (values | changes).items() if value is not None}

    old, release = OLD_TIME | OLD_CHECK, Release(version="3.7.4")
    after = changes_for(find_unsupported(old, release))
    current = applied(old, after | edit)

    changes = changes_to_reverse({name: old.get(name) for name in after}, after, current, release)

    assert applied(current, changes) == expected


def test_values_that_another_series_rejects_are_dropped() -> None:
    assert translated({"discovery-fallback": "proxy"}, "3.6.17") == {}
    assert translated({"feature-gates": "PriorityRequest=true"}, "3.6.17") == {}
    gates = {"feature-gates": "FastLeaseKeepAlive=false,LeaseCheckpoint=true"}
    assert translated(gates, "3.6.17") == {"feature-gates": "LeaseCheckpoint=true"}


def test_a_setting_that_is_ignored_already_does_not_block_a_patch_upgrade() -> None:
    values, target = {"log-format": "json"}, Release(version="3.5.36")

    assert find_obstacles(values, Release(version="3.5.1"), target) == []
    assert [setting.name for setting in find_obstacles(values, Release(version="3.6.17"), target)] == ["log-format"]
