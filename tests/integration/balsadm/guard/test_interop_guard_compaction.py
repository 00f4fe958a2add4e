"""The goal check of the guard's compaction, which no command runs."""

from contextlib import closing
from dataclasses import replace

import pytest

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.invocation.context import SilentContext
from balsad.balsadm.operations.engine.runner import run_action
from balsad.balsadm.operations.small_repairs.compaction import compaction
from balsad.client.sync import Client
from tests.kit.balsadm.guard_process import guard_context
from tests.kit.processes.servers import balsad, start


@pytest.mark.real
def test_a_compaction_that_does_nothing_fails(tmp_path, monkeypatch):
    monkeypatch.setenv("BALSAD_CONFIG", str(tmp_path / "clusters.toml"))
    monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path / "state"))
    with start(balsad(), tmp_path / "data") as member, Client([member.client_url]) as client:
        (tmp_path / "clusters.toml").write_text(f'[clusters.prod]\nendpoints = ["{member.client_url}"]\n')
        for value in "abc":
            client.put("key", value)

        with closing(SilentContext(guard_context())) as context, pytest.raises(Problem) as raised:
            run_action(context.session, replace(compaction(3), do=lambda cluster: None))

    assert raised.value.id == "compaction-unobserved"
