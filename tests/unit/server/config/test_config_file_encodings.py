"""One configuration in the encodings that editors and Windows produce, and the warnings about ignored parts."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest

from balsad.server.config.load import Loaded, load

TEXT = """# Der Schlüssel der Zelle
name: zelle-1
data-dir: /var/lib/zellkern-größe
snapshot-count: 5000
pre-vote: false
client-transport-security:
  client-cert-auth: true
  trusted-ca-file: ca.crt
  cert-file: c.crt
  key-file: c.key
"""

FORMS: dict[str, Callable[[str], bytes]] = {
    "as it is": str.encode,
    "UTF-8 with a mark": lambda text: text.encode("utf-8-sig"),
    "UTF-16 with a mark": lambda text: text.encode("utf-16"),
    "UTF-16, the other way round": lambda text: b"\xfe\xff" + text.encode("utf-16-be"),
    "line ends of Windows": lambda text: text.replace("\n", "\r\n").encode(),
    "line ends of old Macs": lambda text: text.replace("\n", "\r").encode(),
    "no last line end": lambda text: text.rstrip("\n").encode(),
    "tabs after colons": lambda text: text.replace(": ", ":\t").encode(),
    "blanks at the ends of lines": lambda text: text.replace("\n", " \t\n").encode(),
    "a line of blanks between all": lambda text: text.replace("\n", "\n \t\n").encode(),
    "a mark of the end": lambda text: f"---\n{text}---\n".encode(),
    "other words for false and numbers": lambda text: text.replace("false", "n").replace("5000", "5e3").encode(),
}


def load_file(directory: Path, data: bytes) -> Loaded:
    (directory / "etcd.yaml").write_bytes(data)
    return load(["--config-file", str(directory / "etcd.yaml")], {}, lambda: "")


def skipped(directory: Path, text: str) -> list[object]:
    loaded = load_file(directory, text.encode())
    assert loaded.config is not None, loaded.problem
    return [note.fields["reason"] for note in loaded.notes if note.level == "warn" and "reason" in note.fields]


@pytest.mark.parametrize("form", FORMS)
def test_every_encoding_gives_the_same_configuration(tmp_path: Path, form: str) -> None:
    config = load_file(tmp_path, FORMS[form](TEXT)).config

    assert config is not None
    assert (config.name, config.data_dir, config.snapshot_count) == ("zelle-1", "/var/lib/zellkern-größe", 5000)
    assert config.pre_vote is False
    assert (config.client_tls.client_cert_auth, config.client_tls.trusted_ca_file) == (True, "ca.crt")


def test_json_indented_with_tabs(tmp_path: Path) -> None:
    text = '{\n\t"name": "a",\n\t"log-outputs": [\n\t\t"stderr"\n\t],\n\t"snapshot-count":\t7\n}\n'

    config = load_file(tmp_path, text.encode()).config

    assert config is not None
    assert (config.name, config.log_outputs, config.snapshot_count) == ("a", ("stderr",), 7)


@pytest.mark.parametrize("encoding", ["cp1252", "mac-roman", "utf-16-le", "utf-32"])
def test_an_encoding_that_etcd_refuses_is_refused_with_the_remedy(tmp_path: Path, encoding: str) -> None:
    assert "save the file as UTF-8" in load_file(tmp_path, TEXT.encode(encoding)).problem


@pytest.mark.parametrize(
    "data", [b"#" * (2 << 20), b"a: " + b"[" * 5000, b"- " * 101 + b"a", b"a: &a {b: *a}", b"a: &a [*a]"], ids=len
)
def test_a_file_beyond_the_limits_is_refused_with_its_name(tmp_path: Path, data: bytes) -> None:
    assert str(tmp_path / "etcd.yaml") in load_file(tmp_path, data).problem


@pytest.mark.parametrize(
    ("text", "reasons"),
    [
        (TEXT, []),
        ("# all of it is a comment", ["the file is empty: all settings have their defaults"]),
        (
            "client-cert-auth: true",
            [
                "client-cert-auth is not a valid key: "
                "it belongs below client-transport-security or peer-transport-security"
            ],
        ),
        (
            "peer-client-cert-auth: true",
            ["peer-client-cert-auth is not a valid key: it is client-cert-auth below peer-transport-security"],
        ),
        ("snapshot_count: 5", ["snapshot_count is not a valid key: did you mean snapshot-count?"]),
        ("nonsense: 5", ["nonsense is not a valid key"]),
        (
            "client-transport-security: {clinet-cert-auth: true}",
            ["clinet-cert-auth is not a key of client-transport-security: did you mean client-cert-auth?"],
        ),
        (
            "client-transport-security: {name: a}",
            ["name is not a key of client-transport-security: it belongs to the top level"],
        ),
        ("name: a\nName: b", ["line 2 gives Name again, after line 1: only the last value is used"]),
        ("name: a\n---\nname: b", ["line 3 begins another YAML document, which is ignored"]),
        (
            "name: a\nauto-compaction-mode: periodic\n# it\u2019s\ndata-dir: a\u00a0b",
            ["line 4 has a no-break space (U+00A0), which is taken literally"],
        ),
    ],
)
def test_ignored_parts_are_reported(tmp_path: Path, text: str, reasons: list[str]) -> None:
    assert skipped(tmp_path, text) == reasons


def test_an_error_names_the_unusual_whitespace_character(tmp_path: Path) -> None:
    loaded = load_file(tmp_path, "name: a\nsnapshot-count: 5\u00a0".encode())

    assert loaded.problem.endswith("; line 2 has a no-break space (U+00A0), which is taken literally")


def test_a_line_indented_with_a_tab_is_named(tmp_path: Path) -> None:
    """YAML gives depth no meaning but by blanks, and the real etcd refuses it, too."""
    loaded = load_file(tmp_path, b"peer-transport-security:\n\tcert-file: c.crt")

    assert loaded.problem.endswith("cannot start any token: indent with spaces, not tabs")
    assert "line 2" in loaded.problem


def test_a_file_can_name_revocation_lists(tmp_path: Path) -> None:
    """The real etcd takes them as flags alone, and no flags beside a file."""
    config = load_file(tmp_path, b"client-crl-file: c.crl\npeer-crl-file: p.crl").config

    assert config is not None
    assert (config.client_tls.crl_file, config.peer_tls.crl_file) == ("c.crl", "p.crl")


def test_an_out_of_range_number(tmp_path: Path) -> None:
    for number in (b"1e999", b"9" * 400):  # to Go's YAML, these are strings
        assert "cannot unmarshal string" in load_file(tmp_path, b"snapshot-count: " + number).problem
    assert "cannot unmarshal number inf" in load_file(tmp_path, b"snapshot-count: .inf").problem


@pytest.mark.parametrize("text", ['#[Member]\nETCD_NAME="a"\nETCD_DATA_DIR="/data"\n', "export ETCD_NAME=a\n"])
def test_an_environment_file_is_recognized_as_such(tmp_path: Path, text: str) -> None:
    """Packages of etcd call theirs /etc/etcd/etcd.conf."""
    assert "belong in systemd's EnvironmentFile" in load_file(tmp_path, text.encode()).problem
