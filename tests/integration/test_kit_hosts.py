"""The test hosts signal only their own members."""

import subprocess

from tests.kit.hosts.recover_hosts import Host
from tests.kit.processes.servers import balsad


def test_a_reused_process_id_is_not_signalled(tmp_path):
    host = Host(tmp_path, "m1", balsad(), ())
    host.write_script(f"m1={host.peer_url}")
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as other:
        other.stdin.write(b"started\n")
        other.stdin.flush()
        other.stdout.readline()
        host.pid_path.write_text(str(other.pid))

        host.stop()
        host.kill()

    assert other.returncode == 0
