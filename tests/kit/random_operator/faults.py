"""What goes wrong during a command. Each function injects a fault, and may return the function that removes it."""

from contextlib import suppress
from dataclasses import replace

from tests.kit.random_operator.command import Kill
from tests.kit.random_operator.oracle import majority
from tests.kit.waiting import WaitTimeout, wait_until


def none(operator, host):
    return None


def killed(operator, host):
    raise Kill


def killed_before_reboot(operator, host):
    """Before the operator returns, the members that have data start and acknowledge writes. They may stop again."""

    def reboot():
        names = [name for name in operator.task_hosts if name not in operator.gone]
        started = [name for name in names if not operator.hosts[name].process() and operator.hosts[name].has_data()]
        for name in started:
            operator.hosts[name].start_if_enabled()
        with suppress(WaitTimeout):  # without a quorum
            for _ in range(3):
                operator.await_writes(timeout_s=12)
        for name in started if operator.random.random() < 0.6 else ():
            operator.hosts[name].stop()

    operator.remove_fault = reboot
    raise Kill


def host_lost(operator, host):
    host.power_off()
    return host.power_on


def host_destroyed(operator, host):
    """The host never returns. Otherwise like `host_lost`, which is used if the others have no quorum."""
    moment = operator.oracle.moment()
    others = moment.voters & moment.processes.keys() - {host.name}
    if operator.is_outage_planned or len(others) < majority(len(moment.voters)):
        return host_lost(operator, host)
    operator.destroy(host.name)
    return None


def hosts_return(operator, host):
    """The hosts that the operator has declared gone start again, while balsadm waits for the confirmation."""
    returning = operator.gone & set(operator.oracle.names())
    for name in returning:
        operator.hosts[name].power_on()
    operator.gone.difference_update(returning)
    if returning:
        wait_until(lambda: not operator.oracle.defect(), "the cluster has recovered by itself", interval_s=0.5)


def disk_full(operator, host):
    host.set_disk_full(True)
    process = host.process()

    def free_space():
        host.set_disk_full(False)
        if process and host.process() and not operator.oracle.members([process.address]):
            with suppress(WaitTimeout):  # otherwise, it is waiting for a quorum
                wait_until(lambda: not host.process(), "it has exited", timeout_s=5, interval_s=0.5)
        if process and not host.process():
            host.start_if_enabled()  # it may have exited for lack of space

    operator.full_disks.add(host.name)
    return free_space


def port_closed(operator, host):
    host.set_peer_port_closed(True)
    return lambda: host.set_peer_port_closed(False)


def wrong_clock(operator, host):
    correct = operator.workstation
    operator.workstation = replace(correct, clock_offset_s=operator.random.choice([-1, 1]) * 8 * 3600)
    return lambda: setattr(operator, "workstation", correct)


def manual_edit(operator, host):
    if not host.process():
        return None
    line = f"# edited by hand, {operator.random.random()}\n"
    host.write(host.settings_path, host.read(host.settings_path) + line)

    def check_kept():
        assert line in host.read(host.settings_path), f"the manual edit on {host.name} was overwritten"

    return check_kept


def second_operator(operator, host):
    """At the prompt, the second command may run. Once the first operation has begun, it must not."""
    arguments = operator.random.choice([["restart", host.name, *operator.timeout], ["recover", "space"]])
    result = operator.run_elsewhere([*arguments, "--yes"])
    has_begun = result.code == 0 or "repair" in result.output.get("result", {})
    assert not (operator.has_begun and has_begun), "a second operator was not refused"


FAULTS = {
    none: 3,
    killed: 4,
    killed_before_reboot: 2,
    host_lost: 3,
    host_destroyed: 1.5,
    hosts_return: 1,
    disk_full: 1.5,
    port_closed: 1.5,
    wrong_clock: 1,
    manual_edit: 1,
    second_operator: 2,
}
"""With their relative frequencies."""
FIXED_MOMENTS = {wrong_clock: 0, hosts_return: 1}
"""0 is before the command, and 1 its prompt."""
