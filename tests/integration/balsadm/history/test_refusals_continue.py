"""A refusal names a damaged source, or prints one command with all the flags that it needs."""

import shlex

import pytest

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.invocation.context import Context
from balsad.testing import Member
from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.balsadm.damage import flip_byte
from tests.kit.balsadm.forks import save_snapshot
from tests.kit.clients.patroni import ROOT_LOGIN, enable_passwords
from tests.kit.hosts.recover_hosts import operated

pytestmark = [pytest.mark.slow, pytest.mark.long]


def printed_command(done):
    """The words of the only command that a refusal prints."""
    assert done.code == 3, done.out + done.error
    (line,) = (line for line in (done.out + done.error).splitlines() if line.startswith("    balsadm "))
    return shlex.split(line)[1:]


def test_a_rollback_without_a_terminal_prints_the_command_that_accepts_its_risk(monkeypatch):
    confirm = Context.confirm

    def with_risk(context, steps):
        context.output.record(Finding(id="source-corrupt", remedy="", is_risk=True))
        confirm(context, steps)

    monkeypatch.setattr(Context, "confirm", with_risk)
    with Member() as member:
        revision, _ = (member.put("/key", value) for value in ("old", "new"))
        command = printed_command(balsadm("rollback", "/key", "--to", revision, "--endpoints", member.endpoint))
        assert (balsadm(*command).code, member.get("/key")) == (0, b"old")


@pytest.mark.real
def test_a_salvage_that_may_have_lost_authentication_demands_all_flags_at_once(tmp_path, monkeypatch):
    with operated(tmp_path, "3.5", monkeypatch, size=1) as cluster:
        (host,) = cluster.hosts
        cluster.put("/key", "damaged entry")
        enable_passwords(host.client_url)
        host.stop()
        (host.data_dir / "member/snap/db").unlink()
        flip_byte(next(host.data_dir.glob("member/wal/*.wal")), b"damaged entry")

        for flags in ((), ("--yes",)):
            refused = balsadm("recover", "data", *flags)
            assert {"--yes", "--accept-loss", "--accept-risk"} <= set(printed_command(refused))
            assert "authentication off" in refused.out
        assert balsadm("recover", "data", "--yes", "--accept-loss", "--user", ROOT_LOGIN).code == 3


@pytest.mark.real
def test_each_way_names_a_damaged_source_and_changes_nothing(tmp_path, monkeypatch):
    with operated(tmp_path, "3.5", monkeypatch, size=1) as cluster:
        cluster.put("/key", "a value to damage")
        save_snapshot(cluster[0].client_url, tmp_path / "whole.db")
        whole = (tmp_path / "whole.db").read_bytes()
        sources = {"empty": b"", "cut": whole[: len(whole) // 2], "altered": whole.replace(b"to damage", b"TO DAMAGE")}
        for name, content in sources.items():
            (source := tmp_path / f"{name}.db").write_bytes(content)
            for way in (
                ("restore", source),
                ("restore", source, "--merge"),
                ("restore", source, "--prefix", "/"),
                ("restore", source, "--print", tmp_path / "printed"),
                ("recover", "reset", "--from", source),
                ("rollback", "/", "--to", f"file:{source}"),
            ):
                done = balsadm(*way, "--yes")
                assert done.code and str(source) in done.error, (way, done.error)
        assert [path.name for path in cluster[0].data_dir.iterdir()] == ["member"]
        assert not (tmp_path / "printed").exists()
