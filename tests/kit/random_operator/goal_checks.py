"""Inside the sandbox: `python -m tests.kit.random_operator.goal_checks KIND[+KIND...] DIRECTORY`.

For each kind of operation, a sabotage that only its goal check can notice: every step reports success, and the cluster
is healthy with the intended members. Without that check, balsadm would exit with 0.
"""

import gc
import logging
import re
import shutil
import sys
import traceback
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from random import Random
from typing import NamedTuple

from tests.kit.random_operator import tasks
from tests.kit.random_operator.command import preload, run_balsadm
from tests.kit.random_operator.planted import ACTION
from tests.kit.random_operator.platform import SERVICE, UNITS
from tests.kit.random_operator.sabotage import Saboteur
from tests.kit.random_operator.scenarios import SCENARIOS, Scenario
from tests.kit.random_operator.thread_hosts import prepare_sandbox, thread_site


class Case(NamedTuple):
    scenario: Scenario
    finding: str
    """What the goal check reports."""
    skipped: str = ""
    """A regular expression for the IDs of the steps that do nothing."""
    last_step: str = ""
    undo: Callable | None = None
    """For a step that another check would miss at once: undoes its effect after `last_step`, also an expression."""


def _restart_with(operator, host, path, pattern, replacement):
    text, count = re.subn(pattern, replacement, host.read(path))
    assert count, f"{path} on {host.name} has no {pattern}"
    host.stop()
    host.write(path, text)
    host.start()
    operator.await_health()


def _set_old_quota(operator, task):
    host = operator.hosts["m1"]
    _restart_with(operator, host, host.settings_path, r"(QUOTA_BACKEND_BYTES=\D?)\d+", rf"\g<1>{tasks.QUOTA_BYTES}")


def _start_old_program(operator, task):
    name = max(series := operator.oracle.series(), key=series.get)
    _restart_with(operator, operator.hosts[name], f"{UNITS}/{SERVICE}", r"ExecStart=.+", "ExecStart=/opt/bin/etcd")


def _start_next_release(operator, task):
    host = operator.hosts[task.subject]
    program, _ = host.member.settings()
    _restart_with(operator, host, program, r"--etcd-level=\S+", f"--etcd-level={operator.site.next_series}")


def _advertise_old_address(operator, task):
    host = operator.hosts[task.subject]
    _restart_with(operator, host, host.settings_path, r"(ADVERTISE_PEER_URLS=.*//)[\d.]+", rf"\g<1>{host.address}")


def _advertise_only_plain_url(operator, task):
    host = operator.hosts["m1"]
    _restart_with(operator, host, host.settings_path, r"(ADVERTISE_CLIENT_URLS=.*?),https://[\d.:]+", r"\g<1>")


def _delete_cluster_file(operator, task):
    Path(operator.workstation.directory, operator.workstation.cluster_file).unlink()


CASES = {
    "space": Case(SCENARIOS["space-before-alarm"], "goal-not-defragmented", "defragment"),
    "member": Case(SCENARIOS["member-running"], "goal-member-remains", ".*"),
    "leader": Case(SCENARIOS["leader"], "goal-still-leader", "move-leader"),
    "rebuild": Case(SCENARIOS["restore-single"], "goal-other-data", "stop-all|place-all|compare-all"),
    "restart": Case(
        Scenario("restart", tasks.set_quota, size=1), "settings-not-applied", last_step=".*:m1", undo=_set_old_quota
    ),
    "secure": Case(
        SCENARIOS["secure"]._replace(size=1), "goal-not-secure", last_step=".*:peers:m1", undo=_advertise_only_plain_url
    ),
    "upgrade": Case(
        Scenario("upgrade", tasks.upgrade, size=2),
        "goal-not-upgraded",
        last_step="upgrade-verify",
        undo=_start_old_program,
    ),
    "certificates": Case(
        Scenario("certificates", tasks.renew_certificates, size=1, has_tls=True),
        "goal-cert-remains",
        "certs-replace:.*|certs-verify",
    ),
    "member-add": Case(
        Scenario("member-add", tasks.add_member, size=1),
        "goal-other-release",
        last_step="member-verify",
        undo=_start_next_release,
    ),
    "member-remove": Case(SCENARIOS["member-remove"], "goal-not-retired", "member-stop"),
    "member-move": Case(
        Scenario("member-move", tasks.move_member),
        "goal-other-address",
        last_step="member-verify",
        undo=_advertise_old_address,
    ),
    "cluster-create": Case(
        SCENARIOS["cluster-create"], "goal-not-recorded", last_step="create-start", undo=_delete_cluster_file
    ),
    ACTION: Case(SCENARIOS["clean"]._replace(size=1), "leftover-remains", ACTION),
}
"""By `Operation.KIND`."""


def check(kind, site):
    case, operator = CASES[kind], Saboteur(site)
    task = operator.prepare(case.scenario)

    def observe(event, subject):
        operator.control_member(event, subject)
        if event == "operation":
            assert subject == kind, f"the operation is of the kind {subject}"
        if event == "done" and case.undo and re.fullmatch(case.last_step, subject):
            case.undo(operator, task)

    workstation = replace(operator.workstation, sabotage=(case.skipped,) if case.skipped else ())
    result = run_balsadm(workstation, [*task.arguments, "--yes"], observe)
    findings = [finding["id"] for finding in result.output["findings"]]
    assert result.code, "exit code 0 without the intended result"
    assert case.finding in findings, f"the findings are {findings}:\n{result.log}"
    # Some steps report the same findings.
    is_after_steps = kind == ACTION or any(message.id == "operation.unverified" for message in result.messages)
    assert is_after_steps, f"a step has noticed the sabotage:\n{result.log}"


def main():
    directory, has_passed = Path(sys.argv[2]), True
    logging.disable()  # the members' logs
    preload()
    gc.freeze()
    gc.set_threshold(20_000)
    prepare_sandbox(directory)
    for kind in sys.argv[1].split("+"):
        scenario = CASES[kind].scenario
        (directory / "site").mkdir()
        try:
            with thread_site(directory / "site", Random(1), scenario.size, "3.5", scenario.has_tls) as site:
                check(kind, site)
            print(f"case {kind}: passed", flush=True)
        except Exception as error:
            print(f"{traceback.format_exc(-3)}case {kind}: FAILED: {error!r}", flush=True)
            has_passed = False
        shutil.rmtree(directory / "site")
    return 0 if has_passed else 1


if __name__ == "__main__":
    sys.exit(main())
