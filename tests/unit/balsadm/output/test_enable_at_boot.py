"""`recover` enables a member's unit only after its start has succeeded."""

from types import SimpleNamespace
from unittest.mock import MagicMock, Mock

from balsad.balsadm.base.liveness import Liveness
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.invocation.repairs import start
from balsad.balsadm.operations.small_repairs import start_members
from tests.kit.balsadm.scenes import site


def test_a_member_that_has_exited_is_not_enabled(monkeypatch):
    facts, context, names = site("up", "up", "stopped"), MagicMock(), ("m2", "m3")
    installations = {name: Mock(host=MemberHost(name=name)) for name in names}
    monkeypatch.setattr(start, "TIMING", SimpleNamespace(wait_s=60, poll_s=0, quiet_s=0, settle_s=0))
    monkeypatch.setattr(start, "start_members", Mock())
    monkeypatch.setattr(start, "find_interrupted", lambda _: None)
    monkeypatch.setattr(start, "take_survey", lambda *_: Mock(facts=facts))
    monkeypatch.setattr(start, "ProcessWatch", lambda _: Mock(poll_or_unknown=lambda: Liveness.EXITED))
    supervisors = {name: Mock(enable_command=lambda: "systemctl enable etcd") for name in names}
    monkeypatch.setattr(start_members, "supervisor_of", lambda host: supervisors[host.name])

    start.start_stopped(context, Mock(facts=Mock(members=(), installations=installations)), Mock(members=names))

    assert [name for name in names if supervisors[name].enable.called] == ["m2"]
