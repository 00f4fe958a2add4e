"""One seed: a sequence of tasks, each with an unseen change and a fault.

The operator types a command of its own only for a request, such as a restart. In an outage and after a failure, it runs
only what balsadm has printed (advice.py).
"""

import os
import re
import shlex
import time
from contextlib import suppress
from dataclasses import replace
from typing import NamedTuple

from tests.kit.random_operator import advice, changes, faults, outages, tasks
from tests.kit.random_operator.advice import DOCTOR, Cause, Facts
from tests.kit.random_operator.agreement import check_agreement
from tests.kit.random_operator.clients import Clients
from tests.kit.random_operator.command import KILLED, Workstation, run_balsadm
from tests.kit.random_operator.ledger import NO_LOSS, Claim
from tests.kit.random_operator.oracle import WRITES, Oracle, RequestFailed, encode, majority
from tests.kit.random_operator.statements import (
    admits_unknown_keys,
    claims_in,
    claims_of_result,
    covers_objects,
    stated_keys,
)
from tests.kit.waiting import wait_for_success, wait_until

COMMANDS_MAX = 5
"""Until the cluster must be healthy. `doctor` counts, and so does the removal of a cause by hand."""
RESUME, ABANDON = "balsadm recover resume", "balsadm recover abandon"
_CHANGES_WITHOUT_RECORDS = {changes.nothing: 6, changes.add_member_by_hand: 1, changes.remove_member_by_hand: 1}


class Site(NamedTuple):
    hosts: dict
    workstation: Workstation
    tls: object
    next_series: str
    release: str
    timeout: str
    series: str = ""
    client_variables: dict | None = None
    """etcdctl's variables for the certificates, if balsadm cannot run on a member's host."""


class DeadEndError(AssertionError):
    """The printed commands have not repaired the cluster."""


def _is_shell_command(item):
    return isinstance(item, str) and not item.startswith("balsadm ")


class RandomOperator:
    def __init__(self, site, random, planted="", variation=None, load=None):
        """`variation` is a second source of choices: outages.py, and changes of users, roles and leases.

        `load` is a third one, for clients.py.
        """
        self._variation, self.is_newcomer = variation, False
        self.site, self.hosts, self.random = site, site.hosts, random
        self.workstation = replace(site.workstation, planted=planted)
        self.oracle = Oracle(site.hosts, site.tls)
        self._clients = Clients(self.oracle, load) if load else None
        self.timeout = [f"--timeout={site.timeout}"]
        self.facts = Facts()
        self.gone = self.facts.gone
        self.used = set()
        """The hosts and addresses that a member has had."""
        self.task_hosts = []
        self.neighbour = None
        self.last_result = None
        self.revision_before = 0
        self.unreliable = set()
        """The hosts whose members may exit by themselves."""
        self.full_disks = set()
        """If a member exits there, balsadm has not stopped it. Exit code 0 still requires it to be healthy."""
        self._operation_count = 0
        self._has_altered_hosts = self._has_checked_agreement = False
        self._is_first_task = True
        self._running_at_prompt = set()
        self.is_outage_planned = self.has_begun = self._is_unfinished = False
        self._fault = self.remove_fault = None
        self._series = {}
        self._countdown = self._began = 0
        self._fingerprint = self._step_start = None

    def play(self, task_count, *, is_newcomer=False):
        """A newcomer has no cluster file and no state, and meets only outages."""
        self.is_newcomer = is_newcomer
        self.meet_cluster()
        if self._clients:
            self._clients.populate(self.oracle.addresses()[0])
        for _ in range(task_count):
            change = self._change_unseen()
            self.run_clients()
            names, versions, task = self.oracle.names(), self.oracle.versions(), None
            self.record_series()
            # An unfinished upgrade rules some operations out.
            is_upgrading = versions[0] != versions[-1]
            has_outage = self._variation and not (change.is_exclusive or is_upgrading)
            has_outage = has_outage and (is_newcomer or self._variation.random() < (0.8 if self.gone else 0.35))
            while not task:
                prepare = self._choose(outages.OUTAGES) if has_outage else self._choose_task(change, versions)
                task = prepare(self, names)
            task.may_fail |= is_upgrading
            fault = self._choose_fault(task, change)
            print(f"== {prepare.__name__} with the fault {fault.__name__}")
            (self.repair if task.is_outage else self.attempt)(task, fault, names, change)

    def play_planted(self, task_name, fault_name):
        """The task's own command is run, because it has the safeguard that is disabled."""
        self.meet_cluster()
        names = self.oracle.names()
        self.record_series()
        if task := getattr(tasks, task_name)(self, names):
            self.attempt(task, getattr(faults, fault_name), names)

    def meet_cluster(self):
        self.await_health()
        self.used.update(self.oracle.names())
        if not self.is_newcomer:
            self.run_status()

    def _change_unseen(self):
        while True:
            make = self._choose(_CHANGES_WITHOUT_RECORDS if self.is_newcomer else changes.CHANGES)
            # These install members at the addresses, and with the programs, that the hosts had at first.
            is_outdated = make in (changes.reinstall, changes.replace_programs, changes.start_neighbour)
            if is_outdated and self._has_altered_hosts:
                continue
            if change := make(self, self.oracle.names()):
                print(f"== behind balsadm's back: {make.__name__}")
                return change

    def run_clients(self):
        """They change keys, and sometimes users, roles and leases."""
        if self._clients:
            self._clients.work(self.oracle.addresses()[0], 8)
        if self._variation and self._variation.random() < 0.5:
            self.oracle.change_objects(self.oracle.addresses()[0])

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
        victim = self._arm(task, fault, names)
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
        self._end_task()

    def repair(self, task, fault, names, change=changes.NO_CHANGE):
        """Meet an outage. A fault strikes the first command that changes anything, and the count then starts again."""
        self.is_outage_planned, self.task_hosts = False, names
        if self.is_newcomer:
            self.log_in(names)
        if self._variation and not self._has_checked_agreement and not change.hides_password:
            self._has_checked_agreement = True  # once for each seed, to save CPU time
            check_agreement(self, names, is_file_current=self._is_first_task and change is changes.NO_CHANGE)
        processes = self.oracle.processes()
        dependents = {name: self.hosts[name].dependents() for name in set(names) - self.facts.lost}
        victim = self._arm(task, fault, names)
        is_undisturbed = fault in (faults.none, faults.wrong_clock)
        try:
            result = self._run_until_healthy(task, [], stops_at_fault=not is_undisturbed)
        except DeadEndError:
            if not (change.may_refuse or change.hides_password):
                raise
            change.undo()  # only now is the cluster repairable
            change, result = changes.NO_CHANGE, self._run_until_healthy(task, [])
        was_injected, self._fault = self._fault is None and not is_undisturbed, None
        if was_injected and result.code == 0 and result.output["command"] == "recover":
            self.check_success(tasks.Task(["recover"], self.oracle.names()), victim, processes, {})
        if self.remove_fault:
            self.remove_fault()
        change.undo()
        if was_injected:
            self._follow_advice(task, result)
        else:
            members = self.oracle.names()
            dropped = set(names) - set(members) - self.facts.lost - self.facts.stale
            assert not dropped, f"{sorted(dropped)} are no longer members, although their hosts are not lost"
            dependents = {name: units for name, units in dependents.items() if name in members}
            self.check_success(tasks.Task(["recover"], members), None, processes, dependents)
        self._end_task()

    def log_in(self, names):
        """On a surviving member's host. Its cluster file does not exist, and its state is empty at the first login."""
        name, variables = "ops4", {}
        if self.site.client_variables is None:
            name = self.random.choice(sorted(set(names) - self.facts.lost - self.facts.stale - self.facts.off))
        else:
            endpoints = ",".join(map(self._known_client_url, names))
            variables = {**self.site.client_variables, "ETCDCTL_ENDPOINTS": endpoints}
        host = "" if variables else name
        print(f"== on {name}, without a cluster file")
        self.workstation = replace(
            self.workstation,
            name=f"on-{name}",
            host=host,
            cluster_file=f"on-{name}.toml",
            environment=tuple(variables.items()),
        )

    def _known_client_url(self, name):
        """As it was before the outage."""
        host = self.hosts[name]
        has_moved_earlier = host.other_address in self.used and name not in self.facts.moved
        return host.client_url.replace(host.address, host.other_address) if has_moved_earlier else host.client_url

    def _arm(self, task, fault, names):
        """Returns the host that the fault will strike. The operator's own host is spared."""
        candidates = sorted({*names, *task.members} - self.facts.lost)
        victim = self.hosts[self.random.choice([task.subject, ""]) or self.random.choice(candidates)]
        if victim.name == self.workstation.host and fault in (faults.host_lost, faults.host_destroyed):
            fault = faults.killed
        self._fault, self.remove_fault = (fault, victim), None
        self._countdown = self._choose_moment(fault)
        if not self._countdown:
            self._inject()
        return victim

    def _end_task(self):
        self._is_first_task = False
        if self.neighbour:
            self.neighbour.check_data()
        self.used.update(self.oracle.names())
        self.oracle.ledger.end_task()
        facts = self.facts
        self._has_altered_hosts |= bool(facts.moved or facts.blank)
        for state in (
            self.unreliable,
            self.full_disks,
            facts.stale,
            facts.in_use,
            facts.causes,
            facts.moved,
            facts.blank,
        ):
            state.clear()

    def record_claims(self, result):
        self.oracle.ledger.announce(claims_in(result.plan, self.revision_before))
        if covers_objects(result.plan):
            self.oracle.ledger.announce_objects()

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
        if not task.strands_writes and not admits_unknown_keys(result.plan):
            keys = {encode(key) for stated in stated_keys(fields, WRITES) for key in stated.all}
            own = {encode(key) for stated in stated_keys(fields, WRITES) for key in stated.own}
            self.oracle.ledger.check_keys(keys, writes, self.revision_before, own)
        for message in result.messages:
            for path in re.findall(r"/\S+/repairs/\S+\.db\b", message.text):
                assert os.path.exists(path), f"exit code 0, but the backup {path} does not exist"

    def check_success(self, task, victim, old_processes, dependents):
        # A member that was down before the operation began is not balsadm's to bring back.
        is_excused = victim and victim.name != task.subject and victim.name not in self._running_at_prompt
        may_be_down = self.unreliable | ({victim.name} if is_excused else set())
        defect = self.oracle.defect(may_be_down)
        assert not defect, f"exit code 0, but: {defect}"
        assert self.oracle.names() == sorted(task.members), f"exit code 0, but the members are {self.oracle.names()}"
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

    # ---- the printed commands

    def _follow_advice(self, task, result):
        """After a failure or a fault, which has been removed. The operator reads that output, or turns to `doctor`."""
        assert result.code in (0, KILLED) or result.output.get("next") or task.is_outage, "the failure names no command"
        habit = self.random.random()
        todo = advice.read(result, self.facts) if result.code and habit < 0.6 else []
        if habit < 0.25 and ABANDON in todo:  # this operator prefers to give up
            todo = [ABANDON]
        self._run_until_healthy(task, todo)

    def _run_until_healthy(self, task, todo, *, stops_at_fault=False):
        """`todo` is the advice so far. Returns the result of the last balsadm command."""
        done, tried, result = [], set(), None
        while defect := self._remaining_defect(result):
            print(f"  not healthy: {defect}")
            todo = [item for item in todo if item not in tried and (isinstance(item, str) or item.is_present())]
            if len(done) == COMMANDS_MAX or (not todo and DOCTOR in tried):
                raise DeadEndError(f"dead end: {defect}, after {done}")
            item, *todo = todo or [DOCTOR]
            tried.add(item)
            done.append(f"(by hand: {item.title})" if isinstance(item, Cause) else item)
            if isinstance(item, Cause):
                print(f"$ {done[-1]}")
                item.remove()
                tried, todo = set(), []
            elif not item.startswith("balsadm "):
                if self.run_in_shell(item, result):  # the rest of a list of such commands follows
                    tried = {line for line in tried if _is_shell_command(line)}
                    todo = list(filter(_is_shell_command, todo))
            else:
                writes = list(self.oracle.ledger.writes)
                result = self._run_printed(item)
                if stops_at_fault and self._fault is None:
                    return result
                if self.has_begun:
                    self._countdown = -1  # the fault's moment has not come
                self._check_printed(task, done, result, writes)
                printed = advice.read(result, self.facts)
                if any(finding["id"] == "clocks-differ" for finding in result.output.get("findings", ())):
                    self.remove_fault()  # the operator sets the clock, as the message says
                    tried, todo = set(), [item]
                elif "--dry-run" in item.split() and not result.code:
                    todo = [item.replace(" --dry-run", ""), *printed, *todo]
                elif self.has_begun or (not result.code and re.match("balsadm (cluster|recover abandon)", item)):
                    tried, todo = {item} if result.code else set(), printed if result.code else []
                else:
                    todo = [*printed, *todo]
        return result

    def _remaining_defect(self, result):
        if self._is_unfinished:
            return "an operation is unfinished"
        for cause in self.facts.causes:
            if cause.is_present():
                return cause.title
        defect = self._lasting_defect()
        findings = result.output.get("findings", ()) if result and result.code else ()
        if not defect and any(finding["id"] == "almost-full" for finding in findings):
            return "the next writes will exceed the quota"
        return defect

    def _check_printed(self, task, done, result, writes):
        self._check_dry_runs(result)
        if result.code or "--dry-run" in done[-1].split():
            return
        if advice.is_bare_recover(shlex.split(done[-1])[1:]):
            defect = self._remaining_defect(result)
            assert not defect, f"`{done[-1]}` exits with 0, but: {defect}"
        if not task.is_outage:
            if [line for line in done if line != DOCTOR] == [RESUME]:  # its exit code 0 then stands for the request
                assert self._remaining_defect(result) or task.is_achieved(), f"`{RESUME}` has not the intended result"
        elif self._operation_count == 1 and not self._remaining_defect(result):
            self.check_statements(task, result, writes)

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

    def run_in_shell(self, line, result):
        """Returns whether it may have changed anything. It is only ever run on a host of the test."""
        print(f"$ {line}")
        for part in re.split(r"(?:;| &&) (?=ssh )", line):
            name, text = self.workstation.host, part
            if part.startswith("ssh "):
                _, destination, *words = shlex.split(part)
                name, text = f"m{destination[-1]}", " ".join(words)
            if name in self.hosts.keys() - self.gone - self.facts.off:
                if re.search(r"\bmount ", text) and result and re.search(r"\bstop\b", " ".join(result.printed)):
                    self.hosts[name].stop()  # as the text beside the command says
                self.hosts[name].run_advice(text)
        return not re.search(r"\b(status|show|cat|is-\w+|journalctl|df|du|true)\b", line)

    def _run_printed(self, line):
        arguments = shlex.split(line)[1:]
        spares = sorted(self.hosts.keys() - self.used)
        self.facts.spare = self.hosts[spares[0]].address if spares else ""
        self.facts.endpoint = next(map(self._known_client_url, self.oracle.processes()), "")
        result = self._run([*arguments, "--yes"] if advice.asks_for_confirmation(arguments) else arguments)
        is_incomplete = any(finding["id"] == "arguments" for finding in result.output.get("findings", ()))
        is_rejected = is_incomplete or not (result.output or result.code == KILLED)
        assert not is_rejected, f"balsadm rejects the command that it has printed: {line}"
        return result

    # ---- one command

    def run_elsewhere(self, arguments):
        return self.invoke(replace(self.workstation, name="ops2"), arguments, self.control_member)

    def invoke(self, workstation, arguments, on_event):
        print(f"{workstation.name}$ balsadm {shlex.join(arguments)}")
        began = time.monotonic()
        result = run_balsadm(workstation, arguments, on_event)
        if self.neighbour:
            self.neighbour.check_settings()
        print(f"  exit code {result.code} after {time.monotonic() - began:.1f} s; next: {result.output.get('next')}")
        for message in result.messages:
            if claims_in([message], 0) or message.id.startswith(("key-loss.", "merge.")):
                print(f"    {message.text}")
        for text in filter(None, result.printed) if result.code else ():
            print(f"    | {text}")
        return result

    def _run(self, arguments):
        self.is_outage_planned |= bool({"restore", "quorum", "reset"}.intersection(arguments))
        for host in self.hosts.values() if self.workstation.has_thread_hosts else ():
            host.expire_lock()
        self.revision_before, self._began = self.oracle.ledger.revision, time.monotonic()
        self._fingerprint, self._step_start, self.has_begun = self.oracle.fingerprint(), None, False
        self._operation_count = 0
        result = self.invoke(self.workstation, arguments, self._on_event)
        self._end_step()
        if self.has_begun:
            self.record_claims(result)
        if result.code in (2, 3) or "--dry-run" in arguments:
            assert not self.has_begun, f"exit code {result.code} after the operation had begun"
            excused = self.unreliable | self.full_disks | self._crashing_hosts()
            changed = {item for item in self._fingerprint ^ self.oracle.fingerprint() if item[0] not in excused}
            assert not changed, f"exit code {result.code}, but these have changed: {changed}"
        elif result.code != KILLED and "--yes" in arguments and (self.has_begun or result.code in (0, 4)):
            # Without a subcommand, `recover` also exits with 4 if it needs the operator after a finished repair.
            self._is_unfinished = result.code == 4 and (self._is_unfinished or not advice.is_bare_recover(arguments))
        self._is_unfinished |= RESUME in result.output.get("next", ())
        if not self.facts.stale:
            self.oracle.check_single_cluster()
        return result

    def _crashing_hosts(self):
        """A member that has started without its disk or its address exits, and its unit may start it again."""
        return {*self.facts.moved, *(cause.host.name for cause in self.facts.causes if cause.is_present())}

    def control_member(self, kind, subject):
        if kind in ("start", "stop"):
            name, unit = subject.split()
            self.hosts[name].control(kind, unit)

    def _on_event(self, kind, subject):
        if kind in ("operation", "ended"):
            self._is_unfinished = kind == "operation"
            self.has_begun = True
            self._operation_count += kind == "operation"
            self.is_outage_planned |= subject == "rebuild"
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
        voters = self.facts.in_use or moment.voters
        running = sorted(voters & moment.processes.keys())
        if len(running) >= majority(len(voters)):
            with suppress(RequestFailed):
                self.oracle.write(moment.processes[running[0]].address, 1)

    def _end_step(self):
        if self._step_start is None:
            return None
        moment = self.oracle.moment()
        if not self.unreliable and not self.full_disks:
            self.oracle.check_quorum_kept(self._step_start, moment)
        return moment

    def _inject(self):
        (fault, victim), self._fault = self._fault, None
        print(f"    FAULT {fault.__name__} on {victim.name}")
        self.remove_fault = fault(self, victim)
