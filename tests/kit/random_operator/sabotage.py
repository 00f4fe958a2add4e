"""Inside the sandbox: `python -m tests.kit.random_operator.sabotage SCENARIO[+SCENARIO...][,SEED,COUNT] DIRECTORY`.

A scenario first runs undisturbed, which shows its steps and the hosts that each step changes. It then runs on a new
cluster once for each case, or for COUNT cases that SEED chooses:

    STEP         the step does nothing, and reports success
    STEP@HOST    the step runs, but that host only pretends to carry out its commands

balsadm may exit with 0 only if the oracle finds the request fulfilled. No exit code allows it to lose a write.
"""

import gc
import logging
import re
import shutil
import sys
import time
import traceback
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path
from random import Random

from tests.kit.random_operator.command import preload, run_balsadm
from tests.kit.random_operator.operator import RandomOperator
from tests.kit.random_operator.planted import ACTION
from tests.kit.random_operator.scenarios import SCENARIOS
from tests.kit.random_operator.thread_hosts import prepare_sandbox, thread_site


class Saboteur(RandomOperator):
    def __init__(self, site, step_id="", host_name=""):
        super().__init__(site, Random(1))
        self.changed_hosts = {}
        """By the ID of each step that has run."""
        self.kind = ACTION
        self._target, self._host_name = step_id, host_name
        self._step_id, self._before = "", set()
        self._pretence = ExitStack()

    def prepare(self, scenario):
        """Returns the task."""
        if self.oracle.processes():
            self.await_health()
            self.used.update(self.oracle.names())
            self.run_status()
        return scenario.prepare(self)

    def sabotage(self, scenario):
        """Returns the exit code."""
        task = self.prepare(scenario)
        workstation, processes, writes = self.workstation, self.oracle.processes(), list(self.oracle.ledger.writes)
        if self._target:
            address = self.hosts[self._host_name].address if self._host_name else ""
            workstation = replace(workstation, sabotage=(re.escape(self._target), address))
        self.revision_before = self.oracle.ledger.revision
        print(f"$ balsadm {' '.join(task.arguments)}")
        with self._pretence:
            result = run_balsadm(workstation, [*task.arguments, "--yes"], self._observe)
        print(f"  exit code {result.code}: {[finding['id'] for finding in result.output['findings']]}")
        assert not self._target or self._target in self.changed_hosts, f"the step has not run:\n{result.log}"
        assert self._target or result.code == 0, result.log
        self.record_claims(result)
        if result.code == 0:
            task.observe_result()
            self.check_success(task, None, processes, {})
            self.check_statements(task, result, writes)
        else:
            assert result.output.get("next"), "the failure names no next command"
            self.oracle.check_single_cluster()
            self.oracle.defect()  # whatever serves must have the writes
        return result.code

    def _observe(self, event, subject):
        self.control_member(event, subject)
        if event == "operation":
            self.kind = subject
        # Within a step, the journal may get its beginning again, and lines with other IDs.
        if event == "begun" and not self._step_id and subject != "lost_writes":
            self._step_id, self._before = subject, self._state()
            self.changed_hosts[subject] = []
            if subject == self._target and self._host_name:
                self._pretence.enter_context(self.hosts[self._host_name].ignoring_changes())
        if event == "done" and subject == self._step_id:
            self._pretence.close()
            self._step_id = ""
            self.changed_hosts[subject] = sorted({name for name, _ in self._before ^ self._state()})

    def _state(self):
        return {item for item in self.oracle.fingerprint() if "repair.lock" not in str(item)}


def play(name, directory, step_id="", host_name=""):
    """Returns the steps with the hosts that they have changed, or None after a violation."""
    scenario, began = SCENARIOS[name], time.time()
    case = f"{name} {step_id or '(undisturbed)'}{host_name and '@'}{host_name}"
    directory.mkdir()
    try:
        with thread_site(directory, Random(1), scenario.size, "3.5", scenario.has_tls) as site:
            saboteur = Saboteur(site, step_id, host_name)
            code = saboteur.sabotage(scenario)
        assert saboteur.kind == scenario.kind, f"the operation is of the kind {saboteur.kind}"
    except Exception as error:
        print(f"{traceback.format_exc(-3)}case {case}: FAILED: {error!r}", flush=True)
        return None
    finally:
        shutil.rmtree(directory)
    print(f"case {case}: passed with exit code {code} ({time.time() - began:.1f} s)", flush=True)
    return saboteur.changed_hosts


def main():
    names, *sample = sys.argv[1].split(",")
    directory, has_passed = Path(sys.argv[2]), True
    logging.disable()  # the members' logs
    preload()
    gc.freeze()
    gc.set_threshold(20_000)
    prepare_sandbox(directory)
    for name in names.split("+"):
        steps = play(name, directory / "site")
        cases = [(step_id, host) for step_id, hosts in (steps or {}).items() for host in ("", *hosts)]
        if sample:
            cases = Random(f"{sample[0]} {name}").sample(cases, min(len(cases), int(sample[1])))
        results = [play(name, directory / "site", *case) for case in cases]
        has_passed &= bool(steps) and None not in results
    return 0 if has_passed else 1


if __name__ == "__main__":
    sys.exit(main())
