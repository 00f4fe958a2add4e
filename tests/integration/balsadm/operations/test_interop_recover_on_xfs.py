"""On a file system whose renames cannot be made synchronous, a replaced member votes only once its data is synced."""

import shutil
import subprocess

import pytest

from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.clients.recover_load import keys_of
from tests.kit.hosts.recover_hosts import operated
from tests.kit.processes.balsadm_runs import kill_in_step
from tests.kit.processes.variants import soak
from tests.kit.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.long]
PROMOTE_STEP = 5


@pytest.fixture
def xfs(tmp_path):
    if not shutil.which("mkfs.xfs"):
        pytest.skip("mkfs.xfs is not installed")
    image, directory = tmp_path / "image", tmp_path / "xfs"
    directory.mkdir()
    with image.open("wb") as file:
        file.truncate(4 << 30)
    subprocess.run(["mkfs.xfs", "-q", image], check=True)
    mounted = subprocess.run(["mount", "-o", "loop", image, directory], capture_output=True, text=True)
    if mounted.returncode:
        pytest.skip(f"power cuts need loop devices: {mounted.stderr.strip()}")
    yield directory
    subprocess.run(["umount", "--lazy", directory], check=True)
    image.unlink()


def role_of(name):
    """None while the member does not respond, as just after its start."""
    members = balsadm("status", "--command-timeout=60s", "-w", "json").json["result"]["members"]
    return next((member.get("role") for member in members if member["name"] == name), None)


@pytest.mark.parametrize("kind", ["3.5", *soak("balsad", "3.7")])
def test_the_member_joins_as_a_learner_and_a_machine_without_the_journal_promotes_it(kind, xfs, monkeypatch):
    monkeypatch.setenv("BALSAD_TIMING", "observe_s=0,lock_ttl_s=6")
    with operated(xfs, kind, monkeypatch) as cluster:
        for number in range(20):
            cluster.put(f"load/{number}", "kept")
        cluster[1].kill()
        shutil.rmtree(cluster[1].data_dir / "member")
        kill_in_step(PROMOTE_STEP, "before", "recover", "member", "m2", "--yes")
        wait_until(lambda: role_of("m2") == "learner")

        monkeypatch.setenv("BALSAD_STATE_DIR", str(xfs / "other-state"))
        done = balsadm("recover", "--yes")

        assert done.code == 0, done
        assert role_of("m2") in ("follower", "leader")
        assert (len(keys_of(cluster)), len(cluster.hashes())) == (20, 1)
