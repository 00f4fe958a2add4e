"""Shell completion: the candidates for a command line, and the bash integration."""

from __future__ import annotations

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from balsad.ctl import etcdctl_tree, etcdutl_tree
from balsad.ctl.completion import follow
from balsad.ctl.completion_scripts import script
from tests.kit.balsadm.balsadm_kit import balsadm


@pytest.mark.parametrize(
    ("words", "last", "found", "rest"),
    [
        ([], "me", ["member"], 4),
        (["member"], "", ["add", "list", "promote", "remove", "update"], 4),
        (["--endpoints", "x", "lease"], "g", ["grant"], 4),
        (["get"], "--li", ["--limit"], 4),
        (["get"], "--write-out=j", ["json"], 0),
        (["get", "-w"], "t", ["table"], 0),
        (["get", "--limit"], "", [], 4),
        (["get", "--cacert"], "", [], 0),
        (["snapshot", "save"], "", [], 0),
        (["completion"], "", ["bash", "zsh", "fish", "powershell"], 4),
        (["help"], "def", ["defrag"], 4),
        (["nosuch"], "", [], 4),
        ([], "nosuch", [], 4),
    ],
)
def test_completion_candidates(words: list[str], last: str, found: list[str], rest: int) -> None:
    following, files = follow(etcdctl_tree.make_root(), words, last)

    assert ([word for word, _ in following], files) == (found, rest)


def test_etcdutl_completes_too() -> None:
    assert follow(etcdutl_tree.make_root(), [], "hash") == (
        [("hashkv", "Prints the KV history hash of a given file")],
        4,
    )


@pytest.mark.parametrize(
    ("words", "found"),
    [
        (["rec"], ["recover"]),
        (["recover", "sp"], ["space"]),
        (["-C", ""], ["prod", "test"]),
        (["cluster", "use", "p"], ["prod"]),
        (["doctor", "disk-slow", "cert-"], ["cert-expiry", "cert-names", "cert-usage"]),
        (["status", "-w", ""], ["simple", "json", "table"]),
        (["backup", "schedule", "--print", "c"], ["cron"]),
        (["recover", "quorum", "--go"], ["--gone"]),
        (["completion", "b"], ["bash"]),
    ],
)
def test_balsadm_completes_with_what_it_knows(
    words: list[str], found: list[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    config = tmp_path / "clusters.toml"
    config.write_text('[clusters.prod]\nendpoints = ["a:1"]\n[clusters.test]\nendpoints = ["b:1"]\n')
    monkeypatch.setenv("BALSAD_CONFIG", str(config))
    *lines, _ = balsadm("__complete", *words).out.splitlines()

    assert [line.partition("\t")[0] for line in lines] == found


def test_balsadm_explains_what_it_completes_in_its_language(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("BALSAD_LANG", "zh")

    assert balsadm("__complete", "stat").out.startswith("status\t显示")
    assert balsadm("__complete", "recover", "quorum", "--yes").out.startswith("--yes\t不询问")


@pytest.mark.parametrize(
    ("line", "found"),
    [
        (["etcdctl", "memb"], ["member"]),
        (["etcdctl", "get", "--write-out", "=", "js"], ["json"]),
        (["etcdctl", "--endpoints", "=", "http", ":", "//127.0.0.1", ":", "2379", "def"], ["defrag"]),
        (["etcdctl", "snapshot", "status", "sn"], ["snap of today.db"]),
        (["balsadm", "recover", "quor"], ["quorum"]),
    ],
)
def test_bash_completes(line: list[str], found: list[str], tmp_path: Path) -> None:
    """The words are split as bash hands them over."""
    bash = shutil.which("bash")
    if bash is None:
        pytest.skip("there is no bash")
    (tmp_path / "snap of today.db").touch()
    name = line[0]
    tool = tmp_path / name
    module = "balsad.balsadm.cli" if name == "balsadm" else f"balsad.ctl.{name}"
    code = f"import sys; sys.argv[0] = '{name}'; from {module} import main; main()"
    tool.write_text(f'#!/bin/sh\nexec "{sys.executable}" -c "{code}" "$@"\n')
    tool.chmod(0o755)
    words = " ".join(f"'{word}'" for word in [str(tool), *line[1:]])
    command = (
        f"COMP_WORDS=({words}); COMP_CWORD={len(line) - 1}; _{name}_complete; printf '%s\\n' \"${{COMPREPLY[@]}}\""
    )

    result = subprocess.run(
        [bash, "-c", script("bash", name) + command], cwd=tmp_path, capture_output=True, text=True, check=True
    )

    assert result.stdout.splitlines() == found
