"""A member's own data is found where a mistyped `data-dir` has left it, with the place of the mistake."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.model.servers import describe_server
from balsad.balsadm.hosts.model.settings import MemberSettings
from balsad.balsadm.survey.host_visits.data_check import DataCheck
from balsad.balsadm.survey.host_visits.misplaced_data import find_misplaced_data
from balsad.balsadm.survey.inputs import Depth
from balsad.balsadm.survey.readings.host import DataState, MisplacedData
from balsad.balsadm.texts import Texts
from tests.kit.balsadm.surveys import EXAMINED, survey
from tests.kit.clients.v3 import connect
from tests.kit.processes.servers import balsad, start

pytestmark = pytest.mark.slow


def test_only_the_members_own_intact_data_is_reported(tmp_path):
    data = tmp_path / "data"
    with start(balsad(), data) as server, connect(server.address) as client:
        header = client.put(b"key", b"value").header
    output = SimpleNamespace(text=Texts("en"))
    check = DataCheck(output=output, depth=Depth.REPAIR, cluster_id=header.cluster_id, has_quorum=True)

    def find(line, data_dir, member_id=header.member_id, state=DataState.MISSING, revision=None):
        settings = MemberSettings(arguments=("etcd",), environment_files=("/env",), files={"/env": f"{line}\n"})
        host = MemberHost(name="m1", data_dir=str(data_dir))
        installation = Installation(host=host, next_start=describe_server(settings))
        member = replace(survey("empty").members[0], id=f"{member_id:x}")
        return find_misplaced_data(check, member, installation, replace(EXAMINED, data=state, revision=revision))

    misspelled = f"ETCD_DATADIR={data}", tmp_path / "m1.etcd"
    expected = MisplacedData(path=str(data), cause="misspelled", places="/env, line 1 (ETCD_DATADIR)")
    assert find(*misspelled) == expected
    assert find(*misspelled, state=DataState.DAMAGED, revision=1) == expected
    assert find(*misspelled, state=DataState.OUTDATED, revision=1) == expected
    assert find(f"ETCD_DATA_DIR={data}/new", data / "new").places == "/env, line 1 (ETCD_DATA_DIR)"

    assert find(*misspelled, member_id=7) is None
    assert find(*misspelled, state=DataState.DAMAGED, revision=80) is None
    (data / "member/snap/db").unlink()
    assert find(*misspelled) is None
