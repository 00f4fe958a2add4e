"""The etcdctl commands that balsadm prints, because it has no operation for them, work on each release of etcd."""

import json
import subprocess
from pathlib import Path

import pytest

from tests.kit.hosts.recover_hosts import Host, operated
from tests.kit.processes.servers import clean_environment, newest
from tests.kit.processes.variants import soak
from tests.kit.waiting import wait_for_success

pytestmark = [pytest.mark.slow, pytest.mark.long]


@pytest.mark.parametrize("release", ["3.6", *soak("3.4", "3.5", "3.7")])
def test_the_printed_commands_leave_the_cluster_serving(release, tmp_path, monkeypatch):
    def etcdctl(command, typed=""):
        program = Path(newest("3.6" if release == "3.4" else release).command[0]).with_name("etcdctl")
        words = [program, f"--endpoints={cluster[0].client_url}", "--command-timeout=60s", *command.split()]
        return subprocess.check_output(words, input=typed, text=True, env=clean_environment())

    def once_accepted(command):
        """etcd rejects a change of members until they have been connected for 5 s, and a learner has caught up."""
        return wait_for_success(lambda: etcdctl(command), subprocess.CalledProcessError, command, interval_s=0.3)

    with operated(tmp_path, release, monkeypatch, "--bcrypt-cost=4", size=1) as cluster:
        second = Host(tmp_path, "m2", cluster[0].program, ["--initial-cluster-state=existing"])
        cluster.hosts.append(second)
        added = once_accepted(f"member add m2 --learner --peer-urls {second.peer_url} -w json")
        member_id = f"{json.loads(added)['member']['ID']:x}"
        second.write_script(f"{cluster.initial},m2={second.peer_url}")
        second.start()
        once_accepted(f"member promote {member_id}")
        etcdctl(f"member update {member_id} --peer-urls={second.peer_url}")
        cluster.wait()
        with second.ended():
            once_accepted(f"member remove {member_id}")
            second.kill()
        cluster.wait(cluster[0])
        assert etcdctl("member list").count("\n") == 1

        etcdctl(f"lease revoke {etcdctl('lease grant 600').split()[1]}")
        etcdctl("put /app/key", "value")
        etcdctl(f"snapshot save {tmp_path}/rescue.db")
        if release >= "3.6":
            once_accepted(f"downgrade enable 3.{int(release[2:]) - 1}")
            once_accepted("downgrade cancel")
        etcdctl("user add root --interactive=false", "first\n")
        etcdctl("user grant-role root root")
        etcdctl("user passwd root --interactive=false", "second\n")
        etcdctl("role add reader")
        etcdctl("role grant-permission reader read /app/ --prefix")
        etcdctl("auth enable")
        etcdctl("--user=root:second auth disable")
        cluster.wait(cluster[0])
        assert etcdctl("get /app/key --print-value-only") == "value\n"
