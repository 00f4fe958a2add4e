"""One seed: a sequence of tasks, each with an unseen change and a fault. After a failure, it follows the advice."""

import os
import re
import shlex
import time
from collections import Counter
from contextlib import suppress
from dataclasses import replace
from typing import NamedTuple

from tests.kit.random_operator import changes, faults, tasks
from tests.kit.random_operator.command import KILLED, Workstation, run_balsadm
from tests.kit.random_operator.ledger import NO_LOSS, Claim
from tests.kit.random_operator.oracle import Oracle, RequestFailed, majority
from tests.kit.random_operator.statements import claims_in, claims_of_result
from tests.kit.waiting import WaitTimeout, wait_for_success, wait_until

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
    series: str = ""


class RandomOperator:
    def __init__(self, site, random, planted=""):
        self.site, self.hosts, self.random = site, site.hosts, random
        self.workstation = replace(site.workstation, planted=planted)
        self.oracle = Oracle(site.hosts, site.tls)
        self.timeout = [f"--timeout={site.timeout}"]
        self.gone = set()
        """The hosts that are lost for good."""
        self.used = set()
        """The hosts and addresses that a member has had."""
        self.task_hosts = []
        self.neighbour = None
        self.last_result = None
        self.revision_before = 0
        self.unreliable = set()
        """The hosts whose members may exit by themselves."""
        self.is_outage_planned = self.has_begun = self._is_unfinished = False
        self._fault = self.remove_fault = None
        self._series = {}
        self._countdown = self._began = 0
        self._fingerprint = self._step_start = None

    def play(self, task_count, task_name="", fault_name=""):
        self.await_health()
        self.used.update(self.oracle.names())
        self.run_status()
        for _ in range(task_count):
            change = changes.NO_CHANGE if task_name else self._change_unseen()
            names, versions, task = self.oracle.names(), self.oracle.versions(), None
            self.record_series()
            while not task:
                prepare = getattr(tasks, task_name) if task_name else self._choose_task(change, versions)
                task, task_name = prepare(self, names), ""
            task.may_fail |= versions[0] != versions[-1]  # an unfinished upgrade rules some operations out
            fault = getattr(faults, fault_name) if fault_name else self._choose_fault(task, change)
            print(f"== {prepare.__name__} with the fault {fault.__name__}")
            self.attempt(task, fault, names, change)

    def _change_unseen(self):
        while True:
            make = self._choose(changes.CHANGES)
            if change := make(self, self.oracle.names()):
                print(f"== behind balsadm's back: {make.__name__}")
                return change

    def _choose_task(self, change, versions):
        if change.tasks and (change.is_exclusive or self.random.random() < 0.7):
            return self.random.choice(change.tasks)
        if versions[0] != versions[-1] and self.random.random() < 0.5:
            return tasks.upgrade
        return self._choose(tasks.TASKS)

    def _choose_fault(self, task, change):
        if change.is_exclusive:
            return faults.none
        if task.faults:
            return getattr(faults, self.random.choice(task.faults))
        if task.likely_fault and self.random.random() < 0.4:
            return getattr(faults, task.likely_fault)
        return self._choose(faults.FAULTS)

    def take_over(self, task, subcommand):
        """Resume or abandon a task that was interrupted before."""
        self.is_outage_planned = bool({"restore", "quorum"}.intersection(task.arguments))
        self.oracle.ledger.announce([Claim()])  # the earlier release has always said that writes may be lost
        result = self._run(["recover", subcommand, "--yes"])
        assert result.code == 0, result.log
        if subcommand == "resume":
            self.check_success(task, None, {}, {})
        else:
            self._follow_advice(task, result)
        self.oracle.ledger.end_task()

    def _choose(self, weights):
        return self.random.choices(list(weights), list(weights.values()))[0]

    def _choose_moment(self, fault):
        if fault is faults.killed_before_reboot:  # once members have been stopped
            return self.random.randint(4, 15)
        return faults.FIXED_MOMENTS.get(fault, self.random.randint(1, self.random.choice([6, 12, 20])))

    def destroy(self, name):
        self.hosts[name].power_off()
        self.gone.add(name)

    def take_spare_host(self):
        """None if all hosts have been used."""
        for name in sorted(self.hosts.keys() - self.used)[:1]:
            self.used.add(name)
            return self.hosts[name]
        return None

    def await_writes(self, **options):
        def write():
            return any(self.oracle.write(address, 2) for address in self.oracle.addresses()[:1])

        wait_until(write, "a leader", ignoring=(RequestFailed,), interval_s=0.5, **options)

    def await_health(self):
        wait_until(lambda: not self.oracle.defect(), self.oracle.defect, interval_s=0.5)

    def record_series(self):
        """The releases that the members must still run after the next task, unless that is an upgrade."""
        self._series = wait_for_success(self.oracle.series, (RequestFailed,))

    def run_status(self):
        """balsadm records the members."""
        self._run(["status"])

    # ---- one task

    def attempt(self, task, fault, names, change=changes.NO_CHANGE):
        self.is_outage_planned, self.task_hosts = False, names
        if self.random.random() < 0.15:
            self._run([*task.arguments, "--dry-run"])
        candidates = sorted({*names, *task.members} - self.gone)
        victim = self.hosts[self.random.choice([task.subject, ""]) or self.random.choice(candidates)]
        self._fault, self.remove_fault = (fault, victim), None
        self._countdown = self._choose_moment(fault)
        if not self._countdown:
            self._inject()
        processes = self.oracle.processes()
        dependents = {name: self.hosts[name].dependents() for name in task.members}

        result = self.last_result = self._run([*task.arguments, "--yes"])
        if result.code == 2 and change.hides_password:
            change.undo()
            change = changes.NO_CHANGE
            result = self._run([*task.arguments, "--yes"])

        writes = list(self.oracle.ledger.writes)
        was_injected, self._fault = self._fault is None and fault is not faults.none, None
        task.invariant()
        if result.code == 0:
            self.check_success(task, victim if was_injected else None, processes, dependents)
            self.check_statements(task, result, writes)
        else:
            is_expected = was_injected or task.may_fail or change.hides_password
            is_expected |= result.code == 3 and (task.may_refuse or change.may_refuse)
            assert is_expected, f"exit code {result.code} without a fault"
        if self.remove_fault:
            self.remove_fault()
        change.undo()
        if result.code or was_injected:
            self._follow_advice(task, result)
        if self.neighbour:
            self.neighbour.check_data()
        self.oracle.ledger.end_task()
        self.unreliable.clear()

    def record_claims(self, result):
        self.oracle.ledger.announce(claims_in(result.plan, self.revision_before))

    def check_statements(self, task, result, writes):
        """What a command that has succeeded says about lost writes, and about the data that it has saved."""
        fields, statements = result.output["result"], [claims_in(result.plan, self.revision_before)]
        if "lost_writes" in fields:
            statements.append(claims_of_result(fields["lost_writes"]))
        for claims in statements:
            if task.strands_writes:  # the revisions are those of that cluster
                assert claims and NO_LOSS not in claims, "the writes of another cluster were set aside unannounced"
            else:
                self.oracle.ledger.check_claims(claims, writes)
        for message in result.messages:
            for path in re.findall(r"/\S+/repairs/\S+\.db\b", message.text):
                assert os.path.exists(path), f"exit code 0, but the backup {path} does not exist"

    def check_success(self, task, victim, old_processes, dependents):
        # A member that was down before the operation began, or has no disk space, is not balsadm's to bring back.
        is_excused = victim and victim.name != task.subject and victim.name not in self._running_at_prompt
        may_be_down = self.unreliable | ({victim.name} if is_excused else set())
        defect = self.oracle.defect(may_be_down)
        if defect and self._has_exited_for_lack_of_space():
            return  # the oracle's own write has ended a member on a full disk
        assert not defect, f"exit code 0, but: {defect}"
        assert self.oracle.names() == sorted(task.members), f"exit code 0, but the members are {self.oracle.names()}"
        # A member on a full disk may also exit later, when it commits that write. The others are then asked again.
        retried = (RequestFailed,) if self.unreliable else ()
        [is_achieved] = wait_until(lambda: [task.is_achieved()], "the members respond", timeout_s=10, ignoring=retried)
        assert is_achieved, "exit code 0 without the intended result"
        if task.arguments[0] != "upgrade" and self._series and not may_be_down:
            for name, series in self.oracle.series().items():
                expected = [self._series[name]] if name in self._series else self._series.values()
                assert series in expected, f"exit code 0, but {name} runs {series} instead of {min(expected)}"
        old_pids = {(name, process.pid) for name, process in old_processes.items()}
        if any((name, process.pid) not in old_pids for name, process in self.oracle.processes().items()):
            if len(task.members) > 1:
                self.oracle.check_peer_ports(may_be_down)
        for name in dependents.keys() - may_be_down:
            assert set(dependents[name]) <= set(self.hosts[name].dependents()), f"a dependent on {name} is stopped"

    def _has_exited_for_lack_of_space(self):
        """A member stops responding a moment before its process ends."""
        with suppress(WaitTimeout):
            return self.unreliable and wait_until(
                lambda: self.unreliable - self.oracle.processes().keys(), "it has exited", timeout_s=10
            )
        return False

    def _follow_advice(self, task, result):
        """Run printed commands until the cluster is healthy and no operation is unfinished."""
        original, tried = shlex.join(["balsadm", *task.arguments]), Counter()
        if self.random.random() < 0.25:
            tried[RESUME] = 1  # this operator prefers to give up
        given_up = tried.copy()
        assert result.code in (0, KILLED) or result.output.get("next"), "the failure names no next command"
        for _ in range(ADVICE_MAX):
            defect = "an operation is unfinished" if self._is_unfinished else self._lasting_defect()
            if result.code and any(finding["id"] == "almost-full" for finding in result.output.get("findings", ())):
                defect = defect or "the next writes will exceed the quota"
            if not defect:
                # Only `recover resume` has run, and so its exit code 0 stands for the task.
                if list(tried - given_up) == [RESUME] and result.code == 0:
                    assert task.is_achieved(), "`recover resume` exits with 0 without the intended result"
                return
            print(f"  not healthy: {defect}")
            self._check_dry_runs(result)
            advice = self._advice(result, original)
            line = min(advice, key=tried.__getitem__)
            tried[line] += 1
            result = self._run_line(line) or result
        raise AssertionError(f"dead end: {defect}")

    def _check_dry_runs(self, result):
        for message in result.messages:
            if "dry run" in message.text and (command := message.fields.get("remedy")):
                assert "--dry-run" in command.split(), f"balsadm calls `{command}` a dry run"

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
        for message in result.messages if result.code == 0 else ():
            if message.id.endswith(".startable"):  # a dry run says how to start members that are only stopped
                lines += message.fields["command"].split("; ")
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
        asks = {"recover", "restart", "restore", "member", "upgrade", "renew"}.intersection(arguments)
        result = self._run([*arguments, "--yes"] if asks else arguments)
        is_incomplete = any(finding["id"] == "arguments" for finding in result.output.get("findings", ()))
        assert result.output and not is_incomplete, f"balsadm rejects the command that it has printed: {line}"
        return result

    # ---- one command

    def run_elsewhere(self, arguments):
        return self._invoke(replace(self.workstation, name="ops2"), arguments, self.control_member)

    def _invoke(self, workstation, arguments, on_event):
        print(f"{workstation.name}$ balsadm {shlex.join(arguments)}")
        began = time.monotonic()
        result = run_balsadm(workstation, arguments, on_event)
        if self.neighbour:
            self.neighbour.check_settings()
        print(f"  exit code {result.code} after {time.monotonic() - began:.1f} s; next: {result.output.get('next')}")
        for message in result.messages:
            if claims_in([message], 0):
                print(f"    {message.text}")
        for finding in result.output.get("findings", ()) if result.code else ():
            print(f"    {finding['id']} {finding['about']} {finding['facts']} -> {finding['remedy']}")
        return result

    def _run(self, arguments):
        self.is_outage_planned |= bool({"restore", "quorum", "reset"}.intersection(arguments))
        for host in self.hosts.values() if self.workstation.has_thread_hosts else ():
            host.expire_lock()
        self.revision_before, self._began = self.oracle.ledger.revision, time.monotonic()
        self._fingerprint, self._step_start, self.has_begun = self.oracle.fingerprint(), None, False
        result = self._invoke(self.workstation, arguments, self._on_event)
        self._end_step()
        if self.has_begun:
            self.record_claims(result)
        if result.code in (2, 3) or "--dry-run" in arguments:
            assert not self.has_begun, f"exit code {result.code} after the operation had begun"
            changed = {item for item in self._fingerprint ^ self.oracle.fingerprint() if item[0] not in self.unreliable}
            assert not changed, f"exit code {result.code}, but these have changed: {changed}"
        elif result.code == KILLED:
            self._is_unfinished = self.has_begun
        elif "--yes" in arguments:
            self._is_unfinished = result.code == 4
        self._is_unfinished |= RESUME in result.output.get("next", ())
        self.oracle.check_single_cluster()
        return result

    def control_member(self, kind, subject):
        if kind in ("start", "stop"):
            name, unit = subject.split()
            self.hosts[name].control(kind, unit)

    def _on_event(self, kind, subject):
        if kind == "operation":
            return
        self.control_member(kind, subject)
        self.has_begun |= kind != "prompt"
        if kind != "begun":
            print(f"    {kind} {subject} (after {time.monotonic() - self._began:.0f} s)")
        moment = self._end_step() if kind == "done" else None
        self._countdown -= 1
        if self._fault and not self._countdown:
            # Within a step, balsadm has already asked whether the quorum survives it.
            moment = self._step_start = None
            self._inject()
            self._fingerprint = self.oracle.fingerprint()
        if kind == "prompt":
            self._running_at_prompt = set(self.oracle.processes())
            self._write_if_possible(self.oracle.moment())
        if kind == "done" and not self.is_outage_planned:
            self._step_start = moment or self.oracle.moment()
            self._write_if_possible(self._step_start)

    def _write_if_possible(self, moment):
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
        self.remove_fault = fault(self, victim)
