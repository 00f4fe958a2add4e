"""The flag table matches ServerConfig: every flag sets an existing field to a value of the right type."""

from __future__ import annotations

import dataclasses
import re
import subprocess

import pytest

from balsad.server.config.flag_kinds import IGNORED, LIST, ORIGINS, SECONDS, SET, URLS, Flag
from balsad.server.config.flag_table import FLAGS, SETTINGS
from balsad.server.config.help import FLAGS_HELP
from balsad.server.config.load import load
from balsad.server.config.server_config import ServerConfig, TlsConfig
from tests.kit.judges import judge
from tests.kit.real import real_etcd

SAMPLES = {
    "bool": "true",
    "int": "7",
    "uint": "7",
    "uint32": "7",
    "time.Duration": "7s",
    "string": "x",
    "[]string": "b,a",
}


def default_of(flag: Flag) -> object:
    side, dot, inner = flag.field.partition(".")
    config = ServerConfig()
    return getattr(getattr(config, side), inner) if dot else getattr(config, flag.field)


def test_every_field_has_a_flag() -> None:
    named = {flag.field for flag in SETTINGS}

    assert {f.name for f in dataclasses.fields(ServerConfig)} - named == {
        "client_tls",
        "peer_tls",
        "fast_lease_keep_alive",
        "found_level",
        "set_member_local_addr",
        "unset",
    }
    for side in ("client_tls", "peer_tls"):
        missing = {f"{side}.{f.name}" for f in dataclasses.fields(TlsConfig)} - named
        assert missing == (
            {"client_tls.allowed_cns", "client_tls.skip_client_san_verification"} if side == "client_tls" else set()
        )


@pytest.mark.parametrize("flag", SETTINGS, ids=lambda flag: flag.name)
def test_a_flag_value_has_the_type_of_its_field(flag: Flag) -> None:
    sample = SAMPLES[flag.kind.go_type]
    if flag.kind in (URLS, ORIGINS):
        sample = "http://b:1"
    elif flag.kind.parse is not SETTINGS[0].kind.parse and flag.kind.go_type == "string":
        sample = {
            "initial-cluster-state": "existing",
            "discovery-fallback": "exit",
            "proxy": "on",
            "etcd-level": "3.6",
        }.get(flag.name, "gone")

    value = flag.kind.parse(sample)

    assert type(value) is type(default_of(flag))
    assert flag.field.endswith("_s") == (flag.kind is SECONDS or flag.name == "auth-token-ttl")


def test_names_are_unique() -> None:
    assert len(SETTINGS) == len({flag.name for flag in SETTINGS})


def test_help_shows_the_defaults() -> None:
    """What the help says in quotes is what a start without flags does."""
    config = ServerConfig()
    shown_differently = {
        "data-dir",  # depends on the name
        "quota-backend-bytes",  # 0 stands for 2 GiB
        "backend-batch-interval",  # likewise 100 ms
        "backend-batch-limit",  # likewise 10,000
        "max-concurrent-streams",  # tells a name of Go's
    }
    stanzas = re.findall(r"(?m)^  --(\S+) (.+)$", FLAGS_HELP)
    assert len(stanzas) > 120
    for name, shown in stanzas:
        if name not in shown_differently:
            flag, text = FLAGS[name], shown.strip("'")
            shown_default = () if not text and flag.kind in (SET, LIST, URLS) else flag.kind.parse(text)
            assert shown_default == default_of(flag), name
    assert config.name == "default"


@pytest.mark.real
def test_no_flag_of_etcd_is_unknown() -> None:
    """Every `--flag` in the real help, and those that 3.5.1 hides, start with a known name."""
    text = subprocess.run([real_etcd(), "--help"], capture_output=True, text=True, check=True).stdout
    names = [line.split()[0][2:] for line in text.splitlines() if line.startswith("  --")]

    assert len(names) >= 90
    assert [name for name in names if name not in FLAGS] == []


@pytest.mark.parametrize("line", ["3.5", "3.6", "3.7"])
def test_the_help_lists_what_the_newest_releases_list(line: str) -> None:
    """Names and defaults; level-dependent defaults are listed under --etcd-level, and 3.6 omits one flag."""
    follow = ("snapshot-count", "discovery-fallback", "v2-deprecation", "experimental-compaction-sleep-interval")
    follow += ("enable-v2",)  # it is on by default

    def listed(text: str) -> set[tuple[str, ...]]:
        stanzas = [line.split(maxsplit=1) for line in text.splitlines() if line.startswith("  --")]
        return {tuple(stanza) for stanza in stanzas if stanza[0][2:] not in follow}

    real = subprocess.run([judge(line), "--help"], capture_output=True, text=True, check=True).stdout

    assert listed(real) - listed(FLAGS_HELP) == set()


def test_ignored_flags_change_nothing() -> None:
    def nowhere() -> str:
        raise OSError("could not find default route")

    ignored = [f"--{name}=x" for name, flag in FLAGS.items() if flag.kind is IGNORED]

    assert load(ignored, {}, nowhere).config == load([], {}, nowhere).config
