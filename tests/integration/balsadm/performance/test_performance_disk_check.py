"""`balsadm check-disk`."""

import json
import shutil
import subprocess
import sys

import pytest

from balsad.balsadm.hosts.transport.machine import Machine
from balsad.balsadm.performance.disk_check import is_in_memory, wal_directory
from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.balsadm.demo import BIN
from tests.kit.hosts.recover_hosts import operated
from tests.kit.processes.slow_disk import delaying_command

WITH_DD = """
import sys
from balsad.balsadm.hosts.transport.machine import Machine
from balsad.balsadm.performance.disk_check import measure_with_dd
print(measure_with_dd(Machine("", ""), sys.argv[1], 2).percentile(50))
"""


@pytest.mark.parametrize("arguments", [["/dev/null"], [".", "--duration=1ms"], [".", "--only=m1"]])
def test_invalid_arguments_are_usage_errors(arguments):
    assert balsadm("check-disk", *arguments).code == 2


@pytest.mark.slow
@pytest.mark.long
@pytest.mark.skipif(not shutil.which("fio"), reason="fio is not installed")
def test_a_slow_disk_fails_with_the_latency_that_fio_measures(tmp_path):
    directory = tmp_path / "it's a $disk"
    directory.mkdir()

    def run(*command):
        delayed = [*delaying_command(0.3), "--seccomp-bpf", *command]
        return json.loads(subprocess.run(delayed, stdout=subprocess.PIPE, cwd=tmp_path).stdout)

    options = "--name=wal --rw=write --ioengine=sync --fdatasync=1 --bs=2300 --size=22m --runtime=2"
    (job,) = run("fio", *options.split(), "--output-format=json")["jobs"]
    expected = pytest.approx(job["sync"]["lat_ns"]["percentile"]["50.000000"] / 1e9, rel=0.5)
    output = run(BIN / "balsadm", "check-disk", directory, "--duration=2s", "--yes", "-w", "json")

    assert (output["code"], output["findings"][0]["id"]) == (1, "disk-too-slow")
    assert output["result"]["disks"][0]["p50_s"] == expected
    assert run(sys.executable, "-c", WITH_DD, directory) == expected
    assert list(directory.iterdir()) == []


@pytest.mark.slow
@pytest.mark.long
def test_the_disk_of_a_running_member_is_loaded_only_after_a_confirmation(tmp_path, monkeypatch):
    with operated(tmp_path, "3.5", monkeypatch) as cluster:
        for arguments in ([], [tmp_path]):
            refused = balsadm("check-disk", *arguments)
            assert refused.code == 3 and "m2" in refused.error

        output = balsadm("check-disk", "--only=m2", "--duration=1s", "--yes", "-w", "json").json

        (disk,) = output["result"]["disks"]
        assert (disk["path"], output["code"]) == (f"{cluster[1].data_dir}/member/wal", int(disk["p99_s"] > 0.01))


def test_a_link_from_the_data_directory_to_another_file_system_is_followed(tmp_path):
    machine = Machine("", "")
    assert wal_directory(machine, str(tmp_path)) == str(tmp_path)
    (tmp_path / "member").mkdir()
    (tmp_path / "member/wal").symlink_to("/dev/shm")

    assert is_in_memory(machine, wal_directory(machine, str(tmp_path)))
    assert not is_in_memory(machine, "/proc")
