"""`restore --to-file` writes a snapshot that etcd's own tools restore."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest

from balsad.balsadm.base.files import new_private_file
from balsad.errors import CompactedError
from balsad.testing import Member
from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.hosts.recover_hosts import operated
from tests.kit.judges import judge
from tests.kit.processes.variants import long, soak


@pytest.mark.parametrize("line", ["3.5", *long("3.7"), *soak("3.6")])
def test_etcd_serves_the_keys_at_a_higher_revision(line, tmp_path, monkeypatch):
    path, target = tmp_path / "snapshot.db", tmp_path / "target"
    target.mkdir()
    with operated(tmp_path, line, monkeypatch, size=1) as cluster:
        (host,) = cluster.hosts
        cluster.put("key", "saved")
        assert balsadm("backup", "run", "--target", target).code == 0
        cluster.put("key", "later")

        result = balsadm("restore", "latest", "--target", target, "--to-file", path)

        assert result.code == 0, result.error
        assert path.stat().st_mode & 0o777 == 0o600
        assert balsadm("get", "key", "--at", f"file:{path}").out == "saved\n"
        host.kill()
        shutil.rmtree(host.data_dir)
        subprocess.run([judge(line, "etcdutl"), "snapshot", "restore", path, "--data-dir", host.data_dir], check=True)
        host.start()
        cluster.wait()
        client = cluster.client()
        response = cluster.loop.run(client.kv.get("key"))
        with pytest.raises(CompactedError):
            cluster.loop.run(client.kv.get("key", revision=response.kvs[0].mod_revision))
        cluster.loop.run(client.close())
    assert response.kvs[0].value == b"saved"
    assert response.header.revision > 10**9


@pytest.mark.long
def test_recover_counts_only_the_writes_of_an_exported_file(tmp_path, monkeypatch):
    with operated(tmp_path, "3.5", monkeypatch, size=1) as cluster:
        path, target = Path(cluster.hosts[0].data_dir, "snapshot.db"), tmp_path / "target"
        target.mkdir()
        cluster.put("key", "saved")
        assert balsadm("backup", "run", "--target", target).code == 0
        assert balsadm("restore", "latest", "--target", target, "--to-file", path).code == 0
        cluster.put("key", "later")

        assert balsadm("recover").code == 0
        cluster.hosts[0].kill()
        path.with_name("member").rename(path.with_name("old"))
        result = balsadm("recover", "-w", "json")

    revisions = {copy["kind"]: copy["revision"] for copy in result.json["result"]["copies"]}
    assert revisions["snapshot"] == revisions["directory"] - 1


def test_a_failure_changes_no_file(tmp_path, monkeypatch):
    monkeypatch.setenv("BALSAD_CONFIG", str(tmp_path / "clusters.toml"))
    monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path / "state"))
    source, path = tmp_path / "source.db", tmp_path / "new.db"

    async def snapshot(client):
        return b"".join([part.blob async for part in client.maintenance.snapshot()])

    with Member() as member:
        content = member.call(snapshot)

        def restore(target):
            return balsadm("restore", source, "--to-file", target, "--endpoints", member.endpoint).code

        source.write_bytes(content[:-32] + bytes(32))
        assert (restore(path), path.exists()) == (3, False)
        source.write_bytes(content)
        monkeypatch.chdir(tmp_path)
        assert {restore(name) for name in ("", "-", "new/", "new/.")} == {2}
        assert (restore(source), restore(path / "file"), restore(path)) == (2, 2, 0)
    assert source.read_bytes() == content


@pytest.mark.parametrize("has_unnamed_files", [True, False])
def test_an_interrupted_write_leaves_no_file(has_unnamed_files, tmp_path, monkeypatch):
    if not has_unnamed_files:
        monkeypatch.delattr(os, "O_TMPFILE")

    with pytest.raises(KeyboardInterrupt), new_private_file(str(tmp_path / "file")) as file:
        file.write(b"a part")
        raise KeyboardInterrupt

    assert list(tmp_path.iterdir()) == []
