"""Names that users guess or remember: etcdctl's commands, renamed flags, and `cluster remove`."""

import shlex
import stat
import tomllib
from pathlib import Path

import pytest

from balsad.balsadm.base.journal import Journal
from balsad.balsadm.cli.etcdctl_names import EQUIVALENTS
from balsad.balsadm.commands import make_root
from tests.kit.balsadm.balsadm_kit import balsadm

KEPT = '# The other one.\n[clusters.test]\nendpoints = ["http://127.0.0.1:2"]\n'
PROD = '[clusters.prod]\nendpoints = ["http://127.0.0.1:1"]\n\n[clusters.prod.backup]\ntarget = "/backups"\n\n'


@pytest.fixture(autouse=True)
def config(tmp_path, monkeypatch):
    path = tmp_path / "clusters.toml"
    path.write_text(f'default = "prod"\n\n{PROD}{KEPT}')
    monkeypatch.setenv("BALSAD_CONFIG", str(path))
    monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path / "state"))
    monkeypatch.setenv("BALSAD_LANG", "en")
    return path


def parse(line):
    command, rest = make_root().find(shlex.split(line))
    command.merged_flags.parse(rest)
    assert command.run
    return command.merged_flags


@pytest.mark.parametrize("typed", EQUIVALENTS)
def test_an_etcdctl_command_leads_to_a_command_that_parses(typed):
    result = balsadm("-C", "prod", *typed.split(), "argument")

    assert result.code == 2
    parse(result.error.partition("Use: balsadm ")[2])
    assert result.error.endswith(f"balsadm {EQUIVALENTS[typed]}\n")


def test_move_leader_is_not_sent_to_the_command_that_moves_it_away():
    assert balsadm("move-leader", "m2").error.endswith("It is a command of etcdctl.\n")


def test_a_command_that_only_etcdctl_has_is_named():
    assert "command of etcdctl" in balsadm("put", "key", "value").error


def test_a_removed_cluster_leaves_the_others_and_a_private_copy(config):
    result = balsadm("cluster", "remove", "prod", "-w", "json")

    copy = Path(result.json["result"]["copy"])
    assert result.code == 0
    assert config.read_text().strip() == KEPT.strip()
    assert tomllib.loads(copy.read_text()) == tomllib.loads(PROD)
    assert stat.S_IMODE(copy.stat().st_mode) == 0o600
    again, typo = (balsadm("cluster", "remove", name, "-w", "json").json for name in ("prod", "prdo"))
    assert [(own["code"], own["changed"]) for own in (result.json, again, typo)] == [(0, True), (0, False), (2, False)]
    assert balsadm("cluster", "remove", "test").code == 0
    assert balsadm("cluster", "list", "-w", "json").json["result"]["clusters"] == []


def test_a_cluster_with_an_interrupted_operation_is_not_removed(config, tmp_path):
    before = config.read_text()
    journal = Journal.prepare({"BALSAD_STATE_DIR": str(tmp_path / "state")}, "prod")
    journal.begin(cluster="prod")
    journal.close()

    result = balsadm("cluster", "remove", "prod", "-w", "json")

    assert (result.code, result.json["findings"][0]["id"]) == (3, "cluster-has-operation")
    assert config.read_text() == before
