"""The recovery sheet's commands read each kind of target on a machine that has only what the sheet says to keep."""

import json
import os
import re
import shlex
from pathlib import Path

import pytest

from balsad.balsadm.backup.formats.packing import new_identity
from balsad.balsadm.backup.protection.sheet import recovery_sheet
from balsad.balsadm.cluster.member_records import Membership
from balsad.balsadm.config.cluster_file import load
from balsad.balsadm.config.target_kinds import Value, kind_of
from balsad.balsadm.texts import Texts
from balsad.testing import Member
from tests.kit.balsadm.backup_places import PLACES
from tests.kit.balsadm.balsadm_kit import balsadm

pytestmark = [pytest.mark.slow, pytest.mark.long]


def kept_credentials(url, settings):
    """What the operator types in place of `...`."""
    values = {"AWS_SECRET_ACCESS_KEY": settings.get("secret-access-key")}
    for setting in kind_of(url).credentials:
        if value := settings.get(setting.name):
            values[setting.variables[0]] = (
                Path(value).read_text().strip() if setting.value is Value.SECRET_FILE else value
            )
    return values


@pytest.mark.parametrize("kind", PLACES)
def test_the_sheet_restores_without_the_cluster_file(kind, tmp_path, monkeypatch):
    def use_machine(name):
        monkeypatch.setenv("BALSAD_CONFIG", str(tmp_path / f"{name}.toml"))
        monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path / f"{name}-state"))

    secret, recipient = new_identity()
    (tmp_path / "age").write_text(secret)
    with PLACES[kind](tmp_path) as (url, settings):
        use_machine("old")
        policy = {"target": url, **settings, "identity": str(tmp_path / "age"), "recipients": [recipient]}
        with Member() as member:
            member.put("/kept", "value")
            lines = ["[clusters.prod]", f'endpoints = ["{member.endpoint}"]', "[clusters.prod.backup]"]
            lines += [f"{name} = {json.dumps(value)}" for name, value in policy.items()]
            (tmp_path / "old.toml").write_text("\n".join(lines))
            assert balsadm("backup", "run", "--no-restore-test").code == 0
        sheet = recovery_sheet(Texts("en"), load(os.environ).get("prod"), [Membership()])
        sheet.apply()
        text = Path(sheet.path).read_text().replace("/var/tmp/", f"{tmp_path}/")

        use_machine("blank")
        for word in shlex.split(" ".join(re.findall(r"(?m)^ +export (.*)", text))):
            name, _, value = word.partition("=")
            monkeypatch.setenv(name, kept_credentials(url, settings)[name] if value == "..." else value)
        restore, protect, rehearsal, listing = map(shlex.split, re.findall(r"(?m)^ +balsadm (.*)", text))

        assert restore == rehearsal[:-2] and protect[2:] == restore[2:]
        assert balsadm(*rehearsal).code == 0
        assert "kept" in balsadm(*listing).out
