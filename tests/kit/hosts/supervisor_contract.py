"""What operations rely on from every supervisor, real or simulated."""

import json

from balsad.balsadm.base.plain import of_plain, to_plain
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.inspection import reinspect
from balsad.balsadm.hosts.model.host import MemberHost
from tests.kit.waiting import wait_until


def check_supervisor(host, await_serving, has_log=True):
    """`host` is that of an inspected member that runs. It runs again afterwards."""
    # A resumed operation has only the record in its journal.
    supervisor = supervisor_of(of_plain(MemberHost, json.loads(json.dumps(to_plain(host)))))
    assert type(supervisor) is type(supervisor_of(host))
    supervisor.require_startable()
    pids = [_check_running(supervisor)]
    assert supervisor.start_command()

    supervisor.stop()
    _check_stopped(supervisor)
    supervisor.stop()
    _check_stopped(supervisor)

    supervisor.start()
    await_serving()
    pids.append(_check_running(supervisor))
    supervisor.start()
    assert supervisor.pid() == pids[-1], "a repeated start has replaced the process"

    supervisor.restart()
    assert supervisor.pid() != pids[-1], "the old process has outlived the restart"
    await_serving()
    pids.append(_check_running(supervisor))
    assert len(set(pids)) == 3

    if has_log:
        wait_until(lambda: len(supervisor.log(2)) == 2, "the log has two lines")
    else:
        assert supervisor.log() == []
    supervisor.release()
    assert supervisor.pid() == pids[-1]


def _check_running(supervisor):
    wait_until(lambda: supervisor.pid() and supervisor.state().running, "the supervisor reports the process")
    process, installation = supervisor.running(), reinspect(supervisor.host)
    assert installation.problem is None
    assert process.pid == installation.running.pid == supervisor.pid()
    assert (process.endpoints, process.peer_urls) == (installation.running.endpoints, installation.running.peer_urls)
    assert installation.running.data_dir == installation.host.data_dir == supervisor.host.data_dir
    return process.pid


def _check_stopped(supervisor):
    assert (supervisor.pid(), supervisor.running(), reinspect(supervisor.host).running) == ("", None, None)
    wait_until(lambda: not supervisor.state().running, "the supervisor reports the stop")
    assert supervisor.state().description
