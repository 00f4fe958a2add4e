"""One seed: a sequence of tasks, each with one fault. After a failure, the operator runs what balsadm has printed."""

import shlex
import time
from collections import Counter
from contextlib import suppress
from dataclasses import replace
from typing import NamedTuple

from tests.kit.random_operator import faults, tasks
from tests.kit.random_operator.command import KILLED, Workstation, run_balsadm
from tests.kit.random_operator.oracle import Oracle, RequestFailed, majority
from tests.kit.waiting import wait_until

ADVICE_MAX = 12
"""The number of commands that may be needed after a failure."""
RESUME, ABANDON, DOCTOR = "balsadm recover resume", "balsadm recover abandon", "balsadm doctor"


class Site(NamedTuple):
    hosts: dict
    workstation: Workstation
    tls: object
    next_series: str
    release: str
    timeout: str


class RandomOperator:
    def __init__(self, site, random, planted=""):
        self.site, self.hosts, self.random = site, site.hosts, random
        self.workstation = replace(site.workstation, planted=planted)
        self.oracle = Oracle(site.hosts, site.tls)
        self.timeout = [f"--timeout={site.timeout}"]
        self.gone = set()
        """The hosts that are lost for good."""
        self.used = set()
        self.unreliable = set()
        """The hosts whose members may exit by themselves."""
        self.is_outage_planned = self.has_begun = self._is_unfinished = False
        self._fault = self._remove_fault = None
        self._countdown = 0
        self._fingerprint = self._step_start = None

    def play(self, task_count, task_name="", fault_name=""):
        wait_until(lambda: not self.oracle.defect(), "the cluster starts", interval_s=0.5)
        self._run(["status"])  # balsadm records the members
        for _ in range(task_count):
            names, versions, task = self.oracle.names(), self.oracle.versions(), None
            while not task:
                prepare = getattr(tasks, task_name) if task_name else self._choose(tasks.TASKS)
                if versions[0] != versions[-1] and self.random.random() < 0.5:
                    prepare = tasks.upgrade
                task, task_name = prepare(self, names), ""
            task.may_fail |= versions[0] != versions[-1]  # an unfinished upgrade rules some operations out
            fault = getattr(faults, fault_name) if fault_name else self._choose(faults.FAULTS)
            print(f"== {prepare.__name__} with the fault {fault.__name__}")
            self._attempt(task, fault, names)

    def take_over(self, task, subcommand):
        """Resume or abandon a task that was interrupted before."""
        self.is_outage_planned = bool({"restore", "quorum"}.intersection(task.arguments))
        result = self._run(["recover", subcommand, "--yes"])
        assert result.code == 0, result.log
        if subcommand == "resume":
            self._check_success(task, None, {}, {})
        else:
            self._follow_advice(task, result)

    def _choose(self, weights):
        return self.random.choices(list(weights), list(weights.values()))[0]

    def _choose_moment(self, fault):
        return faults.FIXED_MOMENTS.get(fault, self.random.randint(1, self.random.choice([6, 12, 20])))

    def destroy(self, name):
        self.hosts[name].power_off()
        self.gone.add(name)

    def await_writes(self):
        wait_until(lambda: self.oracle.write(self.oracle.addresses()[0], 2), "a leader", ignoring=(RequestFailed,))

    # ---- one task

    def _attempt(self, task, fault, names):
        self.is_outage_planned = False
        if self.random.random() < 0.15:
            self._run([*task.arguments, "--dry-run"])
        candidates = sorted({*names, *task.members} - self.gone)
        victim = self.hosts[self.random.choice([task.subject, ""]) or self.random.choice(candidates)]
        self._fault, self._remove_fault = (fault, victim), None
        self._countdown = self._choose_moment(fault)
        if not self._countdown:
            self._inject()
        processes = self.oracle.processes()
        dependents = {name: self.hosts[name].dependents() for name in task.members}

        result = self._run([*task.arguments, "--yes"])

        was_injected, self._fault = self._fault is None and fault is not faults.none, None
        task.invariant()
        if result.code == 0:
            self._check_success(task, victim if was_injected else None, processes, dependents)
        else:
            assert was_injected or task.may_fail, f"exit code {result.code} without a fault"
        if self._remove_fault:
            self._remove_fault()
        if result.code or was_injected:
            self._follow_advice(task, result)
        self.unreliable.clear()

    def _check_success(self, task, victim, old_processes, dependents):
        # A member that was down before the operation began, or has no disk space, is not balsadm's to bring back.
        is_excused = victim and victim.name != task.subject and victim.name not in self._running_at_prompt
        may_be_down = self.unreliable | ({victim.name} if is_excused else set())
        defect = self.oracle.defect(may_be_down)
        if defect and self.unreliable - self.oracle.processes().keys():
            return  # the oracle's own write has ended a member on a full disk
        assert not defect, f"exit code 0, but: {defect}"
        assert self.oracle.names() == sorted(task.members), f"exit code 0, but the members are {self.oracle.names()}"
        # A member on a full disk may also exit later, when it commits that write. The others are then asked again.
        retried = (RequestFailed,) if self.unreliable else ()
        [is_achieved] = wait_until(lambda: [task.is_achieved()], "the members respond", timeout_s=10, ignoring=retried)
        assert is_achieved, "exit code 0 without the intended result"
        old_pids = {(name, process.pid) for name, process in old_processes.items()}
        if any((name, process.pid) not in old_pids for name, process in self.oracle.processes().items()):
            if len(task.members) > 1:
                self.oracle.check_peer_ports(may_be_down)
        for name in dependents.keys() - may_be_down:
            assert set(dependents[name]) <= set(self.hosts[name].dependents()), f"a dependent on {name} is stopped"

    def _follow_advice(self, task, result):
        """Run printed commands until the cluster is healthy and no operation is unfinished."""
        original, tried = shlex.join(["balsadm", *task.arguments]), Counter()
        if self.random.random() < 0.25:
            tried[RESUME] = 1  # this operator prefers to give up
        assert result.code in (0, KILLED) or result.output.get("next"), "the failure names no next command"
        for _ in range(ADVICE_MAX):
            defect = "an operation is unfinished" if self._is_unfinished else self._lasting_defect()
            if result.code and any(finding["id"] == "almost-full" for finding in result.output.get("findings", ())):
                defect = defect or "the next writes will exceed the quota"
            if not defect:
                return
            print(f"  not healthy: {defect}")
            advice = self._advice(result, original)
            line = min(advice, key=tried.__getitem__)
            tried[line] += 1
            result = self._run_line(line) or result
        raise AssertionError(f"dead end: {defect}")

    def _lasting_defect(self):
        """A member that has just been started needs a moment."""
        deadline = time.monotonic() + 4
        while (defect := self.oracle.defect()) and time.monotonic() < deadline:
            time.sleep(1)
        return defect

    def _advice(self, result, original):
        if result.code == KILLED:  # it has printed nothing; the manual applies
            return [RESUME, ABANDON] if self._is_unfinished else [original]
        lines = list(result.output.get("next", ()))
        if result.output.get("command") == "doctor":
            lines += [finding["remedy"] for finding in result.output["findings"] if finding["severity"] == "error"]
            lines += [finding["remedy"] for finding in result.output["findings"] if finding["about"] in self.hosts]
            lines.append(original)
        # Only the operator knows that a host will not return.
        if self.gone and not self._is_unfinished and (gone := sorted(self.gone & set(self.oracle.names()))):
            removals = [f"balsadm member remove {name} --gone" for name in gone]
            lines = [*removals, *lines, f"balsadm recover quorum --gone={','.join(gone)}"]
        return [*(line for line in lines if line.startswith(("balsadm ", "ssh "))), DOCTOR]

    def _run_line(self, line):
        program, *arguments = shlex.split(line, comments=True)
        if program == "ssh":
            print(f"$ {line}")
            if (name := f"m{arguments[0][-1]}") not in self.gone:
                self.hosts[name].run_advice(" ".join(arguments[1:]))
            return None
        changes = {"recover", "restart", "restore", "member", "upgrade", "renew"}.intersection(arguments)
        result = self._run([*arguments, "--yes"] if changes else arguments)
        is_incomplete = any(finding["id"] == "arguments" for finding in result.output.get("findings", ()))
        assert result.output and not is_incomplete, f"balsadm rejects the command that it has printed: {line}"
        return result

    # ---- one command

    def run_elsewhere(self, arguments):
        return self._invoke(replace(self.workstation, name="ops2"), arguments, self._control_member)

    def _invoke(self, workstation, arguments, on_event):
        print(f"{workstation.name}$ balsadm {shlex.join(arguments)}")
        began = time.monotonic()
        result = run_balsadm(workstation, arguments, on_event)
        print(f"  exit code {result.code} after {time.monotonic() - began:.1f} s; next: {result.output.get('next')}")
        for finding in result.output.get("findings", ()) if result.code else ():
            print(f"    {finding['id']} {finding['about']} {finding['facts']} -> {finding['remedy']}")
        return result

    def _run(self, arguments):
        self.is_outage_planned |= bool({"restore", "quorum"}.intersection(arguments))
        self._fingerprint, self._step_start, self.has_begun = self.oracle.fingerprint(), None, False
        result = self._invoke(self.workstation, arguments, self._on_event)
        self._end_step()
        if result.code in (2, 3) or "--dry-run" in arguments:
            assert not self.has_begun, f"exit code {result.code} after the operation had begun"
            changes = {
                change for change in self._fingerprint ^ self.oracle.fingerprint() if change[0] not in self.unreliable
            }
            assert not changes, f"exit code {result.code}, but these have changed: {changes}"
        elif result.code == KILLED:
            self._is_unfinished = self.has_begun
        elif "--yes" in arguments:
            self._is_unfinished = result.code == 4
        self._is_unfinished |= RESUME in result.output.get("next", ())
        self.oracle.check_single_cluster()
        return result

    def _control_member(self, kind, name):
        if kind in ("start", "stop"):
            getattr(self.hosts[name], kind)()

    def _on_event(self, kind, subject):
        self._control_member(kind, subject)
        self.has_begun |= kind != "prompt"
        if kind != "begun":
            print(f"    {kind} {subject}")
        moment = self._end_step() if kind == "done" else None
        self._countdown -= 1
        if self._fault and not self._countdown:
            # Within a step, balsadm has already asked whether the quorum survives it.
            moment = self._step_start = None
            self._inject()
            self._fingerprint = self.oracle.fingerprint()
        if kind == "prompt":
            self._running_at_prompt = set(self.oracle.processes())
        if kind == "done" and not self.is_outage_planned:
            moment = self._step_start = moment or self.oracle.moment()
            running = sorted(moment.voters & moment.processes.keys())
            if len(running) >= majority(len(moment.voters)):
                with suppress(RequestFailed):
                    self.oracle.write(moment.processes[running[0]].address, 1)

    def _end_step(self):
        if self._step_start is None:
            return None
        moment = self.oracle.moment()
        if not self.unreliable:
            self.oracle.check_quorum_kept(self._step_start, moment)
        return moment

    def _inject(self):
        (fault, victim), self._fault = self._fault, None
        print(f"    FAULT {fault.__name__} on {victim.name}")
        self._remove_fault = fault(self, victim)
