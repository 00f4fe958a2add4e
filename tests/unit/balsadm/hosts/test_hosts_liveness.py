"""Whether a member is in a crash loop, from what its host prints."""

from types import SimpleNamespace

import pytest

from balsad.balsadm.base.liveness import Liveness
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.base.timing import TIMING
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.model.servers import EtcdServer
from balsad.balsadm.hosts.process_watch import ProcessWatch
from balsad.balsadm.hosts.supervisors.interface import Supervisor
from balsad.balsadm.hosts.transport.machine import Machine
from balsad.balsadm.operations.certs import planning
from balsad.balsadm.operations.certs.inventory import Inventory
from balsad.balsadm.operations.engine.observation import ExitCheck

UNIT = MemberHost(name="m1", is_certain=True)
CONTAINER = MemberHost(name="m1", stop="docker stop m1", start="docker start m1")
RESTARTING, FAILED = "ActiveState=activating\nSubState=auto-restart", "ActiveState=failed\nJob="


@pytest.fixture
def shown(monkeypatch):
    shown = SimpleNamespace(pid="", state="")
    monkeypatch.setattr(Supervisor, "pid", lambda _: shown.pid)
    monkeypatch.setattr(Machine, "read", lambda *_, **options: shown.state)
    return shown


@pytest.mark.parametrize(
    ("host", "state", "liveness"),
    [
        (UNIT, RESTARTING, Liveness.CRASH_LOOP),
        (UNIT, FAILED, Liveness.EXITED),
        (UNIT, "ActiveState=inactive\nJob=17", Liveness.STARTING),
        (UNIT, "ActiveState=active", Liveness.UNKNOWN),
        (CONTAINER, "restarting 1", Liveness.CRASH_LOOP),
        (CONTAINER, "exited 1", Liveness.EXITED),
        (MemberHost(name="m1", stop="./stop", start="./start"), "", Liveness.UNKNOWN),
    ],
)
def test_without_a_process_the_supervisor_decides(shown, host, state, liveness):
    shown.state = state

    assert ProcessWatch(host).poll() is liveness


@pytest.mark.parametrize(("pid", "crashes"), [("7", False), ("8", True), ("", True)])
def test_a_process_that_ends_or_is_replaced_has_crashed(shown, monkeypatch, pid, crashes):
    monkeypatch.setattr(TIMING, "crash_s", 0)
    shown.pid = pid

    assert ProcessWatch(UNIT, "7").crashes_soon() == crashes


def test_a_wait_ends_only_for_a_container_that_stays_exited(shown, monkeypatch):
    monkeypatch.setattr(TIMING, "quiet_s", 0)
    check = ExitCheck(SimpleNamespace(output=None), CONTAINER)
    for shown.state in ("exited 1", "restarting 1", "restarting 1", "exited 1"):
        check.require_alive()

    with pytest.raises(Problem):
        check.require_alive()


def test_a_renewal_has_one_plan_whether_or_not_a_restarting_member_has_a_process(shown, monkeypatch):
    position = SimpleNamespace(has_log=True, db_revision=5, db_reason="", is_log_truncated=False)
    monkeypatch.setattr(planning, "read_positions", lambda _: [position])
    monkeypatch.setattr(planning, "outdated_cas", lambda _: {"m2": []})
    output = SimpleNamespace(find=lambda *_, **facts: None)
    cluster = SimpleNamespace(serving=lambda _: [], client=SimpleNamespace(endpoints=[]))

    def plan(state, running=None):
        shown.state = state
        inventory = Inventory([Installation(host=UNIT, running=running)], [], {})
        return planning.plan_replacement(output, cluster, inventory, [], 0, may_restart=True)

    assert plan(RESTARTING) == plan("", EtcdServer(name="m1", endpoints=(), pid="7"))
    assert plan(FAILED).restart_together == (UNIT,)
    position.db_reason = "damaged"
    assert plan(RESTARTING).await_members == ()
