"""`balsadm explain` puts the cause first in the logs that real etcd writes when it fails."""

import shutil

import pytest

from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.clusters.clusters import ADDED_AT_ONCE, cluster
from tests.kit.processes.servers import newest
from tests.kit.processes.variants import long_except
from tests.kit.waiting import TIMEOUT_S

pytestmark = [pytest.mark.real, pytest.mark.slow]


def first_cause_of_exit(member):
    member.process.wait(TIMEOUT_S)
    return balsadm("explain", member.log_path, "-w", "json").json["result"]["messages"][0]["id"]


@pytest.mark.parametrize("line", long_except("3.6", ["3.5", "3.6", "3.7"]))
def test_the_latest_failure_of_a_member_is_explained_first(tmp_path, line):
    """The log of each member has the warnings of the earlier failures too."""
    etcd = newest(line)
    with cluster(tmp_path, dict.fromkeys(("m1", "m2", "m3"), etcd), ADDED_AT_ONCE, "--log-level=info") as members:
        members.members["m3"].kill()
        assert first_cause_of_exit(
            members.start("m3", etcd, f"--listen-client-urls={members.seat('m1').client_url}")
        ) == ("address-in-use")
        members.start("m3", etcd)
        members.wait_healthy()

        members.make_leader("m1")
        members.ctl("member", "remove", members.id_of("m3"), at="m1")
        assert first_cause_of_exit(members.members["m3"]) == "member-removed"

        members.members["m2"].kill()
        shutil.rmtree(tmp_path / "m2")
        assert first_cause_of_exit(members.start("m2", etcd)) in ("already-bootstrapped", "log-lost")
