"""A seed in which the operator has already tried: outage -> up to two fixes by hand -> more writes -> `recover`.

There may be several histories, so the ledger does not apply. Each copy of the data has a state of histories.py instead:
that of the last request that a member returns, or that the bytes of its files contain.
"""

import os
import shlex
import time
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from balsad.server.env.real import real_env
from balsad.server.storage.errors import StorageError
from balsad.server.storage.wal.replay import read_log, valid_snapshot_entries
from tests.kit.random_operator import advice, file_times
from tests.kit.random_operator.agreement import check_agreement
from tests.kit.random_operator.clients import PREFIX, Clients, numbers_in
from tests.kit.random_operator.histories import (
    EMPTY,
    State,
    check_merge,
    check_overwrite,
    check_stated_keys,
    keys_prove_loss,
    summarize,
)
from tests.kit.random_operator.manual_fixes import FIXES, member_dir
from tests.kit.random_operator.operator import DeadEndError
from tests.kit.random_operator.oracle import RequestFailed, encode
from tests.kit.random_operator.statements import admits_unknown_keys, stated_keys

COMMANDS_MAX = 7
"""Without the merges."""
RECOVER = "balsadm recover"
_HEARTBEAT_BYTES = 4000
"""They soon fill a WAL segment of a thread host."""
_LEFTOVER, _LEFTOVER_AGE_S = "/srv/backup/etcd-snapshot.db", 200 * 86400
_CRON_SNAPSHOT = "/srv/snapshots/nightly.db"
_ELECTION_S = 10


def _numbers_at(path):
    """The requests in a db file or a member's directory."""
    numbers = set()
    for file in (path, path / "snap/db", *path.glob("wal/*.wal")):
        with suppress(FileNotFoundError, IsADirectoryError, NotADirectoryError):
            numbers |= numbers_in(file.read_bytes())
    return numbers


def _logged(path):
    """The requests in a directory's log since its last Raft snapshot; None if it has no readable log."""
    disk, wal = real_env().disk, str(path / "wal")
    try:
        entries = read_log(disk, wal, valid_snapshot_entries(disk, wal)[-1]).entries
    except (StorageError, IndexError):
        return None
    return set().union(*(numbers_in(entry.data) for entry in entries))


def _superseded(path):
    """The requests that a member's directory has only in WAL records which later ones have replaced."""
    if (logged := _logged(path)) is None:
        return set()
    valid = _numbers_at(path / "snap/db") | logged
    return {number for number in _numbers_at(path) if number > max(valid, default=0)}


class BotchedRepair:
    def __init__(self, operator, load):
        """`load` is the source of choices for the clients and the file times."""
        self.operator, self.oracle, self.random = operator, operator.oracle, operator.random
        self.hosts = []
        self.snapshot = Path(operator.workstation.directory, "snapshot.db")
        self.kept_paths = {}
        """The snapshots on the hosts, and the directories that were moved aside, by HOST:PATH."""
        self._load, self._clients = load, Clients(self.oracle, load, _HEARTBEAT_BYTES)
        self._backed_up = self._original = EMPTY
        self._announced = set()
        """The keys that a plan has named as lost, or that a copy has which the operator has seen and declined."""
        self._noted = set()
        """The keys that a note has named as either lost or deleted."""
        self._merged = set()

    def play(self, *, is_newcomer):
        operator, random = self.operator, self.random
        operator.is_newcomer = is_newcomer
        operator.meet_cluster()
        self.hosts = [operator.hosts[name] for name in self.oracle.names()]
        path = Path(operator.workstation.directory, "clusters.toml")
        for spare in operator.hosts.keys() - operator.used:  # balsadm would rightly miss them
            path.write_text(path.read_text().replace(f'[clusters.prod.hosts.{spare}]\nssh = "{spare}"\n', ""))
        if operator.workstation.has_thread_hosts:
            self._choose_past()
        self._clients.populate(self.hosts[0].address)
        self._original = self._clients.read(self.hosts[0].address)
        self._write(5)
        self._save_snapshot(from_cron=random.random() < 0.6)
        self._write(5)
        self._cause_outage(has_backups=not is_newcomer and random.random() < 0.5)
        for _ in range(random.choice([0, 1, 1, 1, 2, 2])):
            for fix in random.choices(list(FIXES), list(FIXES.values()), k=5):
                print(f"== by hand: {fix.__name__}")
                if fix(self):
                    break
            self._write(random.choice([0, 2, 25]))
        if is_newcomer:
            operator.log_in([host.name for host in self.hosts])
        elif random.random() < 0.3:
            self._act_as_guard()
        check_agreement(operator, [host.name for host in self.hosts], is_file_current=True)
        self._recover()

    # ---- before balsadm

    def serving(self):
        """The addresses of the members that have a quorum, once all have had the time for an election."""
        deadline, serving = time.monotonic() + _ELECTION_S, set()
        while len(serving) < len(self.hosts) and time.monotonic() < deadline:
            for address in set(self.oracle.addresses()) - serving:
                with suppress(RequestFailed):
                    self.oracle.call(address, "kv/range", 2, key=encode(PREFIX))
                    serving.add(address)
            time.sleep(1)
        return sorted(serving)

    def _choose_past(self):
        past = self._load.choice(["plain", "plain", "no birth times", "reinstalled months ago"])
        print(f"== the hosts: {past}")
        if past == "no birth times":
            file_times.hide_birth_times(self.operator.workstation)
        elif past == "reinstalled months ago":
            self._leave_earlier_installation()

    def _leave_earlier_installation(self):
        """Its snapshot has the same members, more keys than the cluster will have, and often more revisions."""
        host = self._load.choice(self.hosts)
        self._clients.populate(self.hosts[0].address, ["retired"] * 8, heartbeats=120)
        host.path(_LEFTOVER).parent.mkdir()
        host.path(_LEFTOVER).write_bytes(self.oracle.snapshot())
        os.utime(host.path(_LEFTOVER), (time.time() - _LEFTOVER_AGE_S - 3600,) * 2)
        for host in self.hosts:
            host.erase_data()
        for host in self.hosts:
            host.start()
        self.oracle.forget_cluster()
        self.operator.await_health()
        file_times.backdate_births(self.operator.workstation, _LEFTOVER_AGE_S)

    def _write(self, count):
        """Each cluster that serves has clients. One gets `count` changes, and any other may get fewer."""
        addresses, first_number = self.serving(), len(self._clients.states)
        for address in self._load.sample(addresses, len(addresses)):
            with suppress(RequestFailed):
                if all(value.number < first_number for value in self._clients.read(address).rows.values()):
                    self._clients.work(address, count)
                    count = self._load.randint(0, count)

    def _save_snapshot(self, *, from_cron):
        self.snapshot.write_bytes(self.oracle.snapshot())
        if from_cron:
            host = self.random.choice(self.hosts)
            host.path(_CRON_SNAPSHOT).parent.mkdir()
            host.path(_CRON_SNAPSHOT).write_bytes(self.snapshot.read_bytes())
            host.write("/etc/cron.d/etcd", f"0 3 * * * root etcdctl snapshot save {_CRON_SNAPSHOT}\n")
            self.kept_paths[f"{host.name}:{_CRON_SNAPSHOT}"] = host.path(_CRON_SNAPSHOT)

    def _cause_outage(self, *, has_backups):
        """One member may be behind. Some or all of the others crash, and may lose their data."""
        random = self.random
        first, *others = random.sample(self.hosts, len(self.hosts))
        if others and random.random() < 0.6:
            print(f"== {first.name} falls behind")
            first.stop()
            self._write(5)
        if has_backups:
            self._back_up()
        for host in random.choice([others[:1], others, self.hosts]):
            damage = random.choice([host.kill, host.kill, host.erase_data])
            print(f"== {damage.__name__} on {host.name}")
            damage()

    def _back_up(self):
        path = Path(self.operator.workstation.directory, "clusters.toml")
        if "backup]" not in path.read_text():
            path.with_name("target").mkdir()
            path.write_text(f'{path.read_text()}[clusters.prod.backup]\ntarget = "{path.with_name("target")}"\n')
        result = self._balsadm(["backup", "run"])
        assert result.code == 0, result.log
        self._backed_up = self._clients.state_with(self._clients.acknowledged)

    def _act_as_guard(self):
        """The command of its `member` action, as if the cluster had changed after its preflight checks."""
        stopped = [host for host in self.hosts if not host.process()]
        if stopped and (serving := self.serving()):
            host = stopped[0]
            own = self._stored(member_dir(host))
            unattended = (("BALSAD_UNATTENDED", "1"),)
            if self._balsadm(["recover", "member", host.name, "--yes"], environment=unattended).code == 0:
                lost = set.intersection(*(own.lost_keys(self._clients.read(address)) for address in serving))
                assert not lost, f"the guard has replaced {host.name}, the only member with {summarize(lost)}"

    # ---- the copies

    def _stored(self, path):
        """The state of a file or a directory. A WAL that was copied from another history does not replace its keys."""
        newest = self._clients.state_with(_numbers_at(path) - (_superseded(path) if path.is_dir() else set()))
        applied = self._clients.state_with(_numbers_at(path / "snap/db"))
        return newest if applied.past <= newest.past else applied

    def _members(self):
        """The state of each host's data."""
        states = {}
        for host in self.hosts:
            try:
                states[host.name] = self._clients.read(host.address)
            except RequestFailed:
                states[host.name] = self._stored(member_dir(host))
        return states

    def _cut_writes(self):
        """For each log from which --force-new-cluster has cut acknowledged requests: their numbers."""
        paths = {host.name: member_dir(host) for host in self.hosts} | self.kept_paths
        cut = {name: _superseded(path) & self._clients.acknowledged for name, path in paths.items() if path.is_dir()}
        return {name: numbers for name, numbers in cut.items() if numbers}

    # ---- with balsadm

    def _balsadm(self, arguments, **changes):
        operator = self.operator
        return operator.invoke(replace(operator.workstation, **changes), arguments, operator.control_member)

    def _recover(self):
        """The operator takes the first advice that applies, and each merge, until `recover` exits with 0."""
        members, cut = self._members(), self._cut_writes()
        files = {"latest": self._backed_up} | {name: self._stored(path) for name, path in self.kept_paths.items()}
        copies, done, todo, result = files | members, [], [RECOVER], None
        print(f"== running: {sorted(self.oracle.processes())}")
        for name, state in copies.items():
            print(f"   {name}: {len(state.rows)} keys, up to request {max((n for _, n in state.past), default=0)}")
        while todo and sum("--merge" not in line for line in done) < COMMANDS_MAX:
            line, *todo = todo
            done.append(line)
            if not line.startswith("balsadm "):
                todo = [RECOVER] if self.operator.run_in_shell(line, result) else todo
                continue
            if "--from" in line:
                self._decline_shown(copies, result)
            arguments = shlex.split(line)[1:]
            result = self._balsadm([*arguments, "--yes"] if advice.asks_for_confirmation(arguments) else arguments)
            if "--dry-run" not in arguments and result.code != 2:
                members = self._check_command(result, members)
            for loss in result.output.get("result", {}).get("possible_losses", ()):
                self._noted.update(loss["keys"]["names"])
            announced = sum(message.fields["count"] for message in result.messages if message.id == "copy.discarded")
            cut = {name: numbers for name, numbers in cut.items() if len(numbers) > announced}
            todo = self._next_commands(result, done, todo)
            if not todo and not result.code:
                copies |= {f"the cut log of {name}": self._clients.state_with(cut[name]) for name in cut}
                return self._check_success(copies)
        raise DeadEndError(f"dead end after {done}")

    def _next_commands(self, result, done, todo):
        printed = advice.read(result, replace(self.operator.facts, snapshot=str(self.snapshot)))
        steps = result.output.get("result", {}).get("steps", ())
        finished = [step["command"] for step in steps if step["code"] == 0]  # printed, but as a report
        remaining = [line for line in dict.fromkeys([*printed, *todo]) if line not in (*done, *finished)]
        if result.code:
            return remaining
        merges = [line for line in remaining if "--merge" in line]
        if "--dry-run" in done[-1]:
            return [done[-1].replace(" --dry-run", ""), *merges]
        return [*merges, RECOVER] if merges or done[-1] != RECOVER else []

    def _decline_shown(self, copies, result):
        """The operator chooses from a table. That gives up the other files in it, which no plan moves aside."""
        for row in result.output.get("result", {}).get("copies", ()):
            path = row["name"].rpartition(":")[2]
            for name, state in copies.items():
                is_shown = name.partition(":")[2].startswith(path) or (row["kind"], name) == ("backup", "latest")
                if is_shown:
                    self._announced |= state.rows.keys()

    # ---- the rules

    def _check_command(self, result, before):
        """Compare what a command has said about keys with what it has done. Returns the members' new states."""
        fields = result.output.get("result", {})
        if "merge" in fields:
            self._check_merge(fields["merge"], before)
            return self._members()
        after, statements = self._members(), stated_keys(fields, PREFIX)
        for name, state in before.items():
            if after[name] == state or after[name] == EMPTY:
                continue
            stated = next((stated for stated in statements if name in stated.members), None)
            lost = state.lost_keys(after[name])
            if stated is None:
                is_excused = not lost or admits_unknown_keys(result.messages)
                assert is_excused, f"no plan names what is lost with {name}: {summarize(lost)}"
            elif name == stated.members[0]:
                check_stated_keys(name, state, after[name], stated)
            else:
                omitted = state.lost_keys(before[stated.members[0]]) & lost
                assert not omitted, f"the plan omits what is lost with {name}: {summarize(omitted)}"
            self._announced |= lost
        return after

    def _check_merge(self, plan, members):
        stated = {key for key in (*plan["missing"], *plan["changed"]) if key.startswith(PREFIX)}
        self._merged |= stated
        self._announced.update(plan["conflicts"], plan["undecided"])
        changed = {name: state.rows for name, state in self._members().items() if state.rows != members[name].rows}
        assert changed or not stated, f"the merge has not written {summarize(stated)}"
        for name, rows in list(changed.items())[:1]:
            before = members[name]
            check_merge(before, rows, stated)
            past = set(before.past)
            for key in stated:
                origin = self._clients.states[rows[key].number]
                check_overwrite(key, before, origin)
                past.update(change for change in origin.past if change[0] == key)
            self._clients.continue_from(self.operator.hosts[name].address, State(rows, frozenset(past)))

    def _check_success(self, copies):
        serving = self.serving()
        assert serving, "exit code 0, but no member serves"
        for address in serving:
            listed = {url for member in self.oracle.members([address]) for url in member.get("clientURLs", ["none"])}
            expected = {host.client_url for host in self.hosts if host.address in serving}
            assert listed == expected, f"exit code 0, but {serving} serve, and {address} lists {sorted(listed)}"
            self.oracle.call(address, "kv/put", key=encode("app/after"))
        kept, *others = map(self._clients.read, serving)
        assert all(other == kept for other in others), "exit code 0, but the members have different keys"
        written = self._clients.expected_state(kept.rows)
        assert kept.rows == written.rows, "exit code 0, but no cluster has ever had these keys"
        for name, state in copies.items():
            own = state.own_keys(kept)
            if own and own <= self._noted and not self._is_loss_provable(name, state, kept):
                continue
            assert own <= self._announced, f"exit code 0, but only {name} has {summarize(own - self._announced)}"
            if state.is_related(kept):
                is_better = len(own) > len(kept.lost_keys(state) - state.changed_keys(kept))
            else:
                is_better = state.is_related(self._original)
            assert not is_better, f"the first advice has lost {summarize(own)}, which {name} would have kept"

    def _is_loss_provable(self, name, state, kept):
        """Whether a key or the logs show that the cluster has never had some of a copy's writes."""
        unmerged = {key: value for key, value in kept.rows.items() if key not in self._merged}  # at known revisions
        if keys_prove_loss(state, State(unmerged, kept.past), self._clients.revisions):
            return True
        path = self.kept_paths.get(name) or next((member_dir(host) for host in self.hosts if host.name == name), None)
        logged = (path and path.is_dir() and _logged(path)) or set()
        lost = {number for _, number in state.past - kept.past}
        logs = [_logged(member_dir(host)) or set() for host in self.hosts if host.process()]
        return bool(logged & lost) and all(logged & log for log in logs)
