"""A JSON gateway that is off is reported, unless the configuration file says so. etcd 3.4 has that by default."""

import pytest

from balsad.balsadm.cluster.connection import Connection
from balsad.balsadm.doctor.gateway import with_gateway_findings
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.model.servers import describe_server
from balsad.balsadm.hosts.model.settings import MemberSettings
from balsad.balsadm.survey.readings.cluster import Facts, Server
from tests.kit.clusters.clusters import cluster
from tests.kit.processes.servers import newest


def findings(endpoint, config):
    settings = MemberSettings(arguments=("etcd", "--config-file=/etcd.yml"), files={"/etcd.yml": config})
    installation = Installation(host=MemberHost(name="m1"), running=describe_server(settings))
    facts = Facts(
        now=0, members=(Server(name="m1", id="1", role="leader", endpoint=endpoint, installation=installation),)
    )
    return [own.id for own in with_gateway_findings(facts, Connection(endpoints=(endpoint,))).host_findings]


@pytest.mark.parametrize("is_on", [False, pytest.param(True, marks=pytest.mark.long)])
def test_only_a_gateway_that_is_off_by_accident_is_reported(is_on, tmp_path):
    with cluster(tmp_path, {"m1": newest("3.5")}, f"--enable-grpc-gateway={str(is_on).lower()}") as members:
        endpoint = members.seat("m1").client_url

        assert findings(endpoint, "name: m1\n") == ([] if is_on else ["gateway-off"])
        assert findings(endpoint, "enable-grpc-gateway: false\n") == []
