"""A seed in which the operator has already tried: outage -> up to two fixes by hand -> more writes -> `recover`.

There may be several histories, so the ledger does not apply. Each write has a key of its own instead, and a copy of the
data is the set of acknowledged keys that a member returns, or that the bytes of its files contain.
"""

import base64
import itertools
import re
import shlex
import time
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from balsad.server.env.real import real_env
from balsad.server.storage import StorageError, WalSnapshot
from balsad.server.storage.wal import read_log
from tests.kit.random_operator import advice
from tests.kit.random_operator.ledger import NO_LOSS
from tests.kit.random_operator.manual_fixes import FIXES
from tests.kit.random_operator.operator import DeadEndError
from tests.kit.random_operator.oracle import RequestFailed, encode
from tests.kit.random_operator.statements import claims_in

COMMANDS_MAX = 7
RECOVER = "balsadm recover"
_PREFIX = "app/order/"
_KEY = re.compile(rb"app/order/(\d+);")
_CRON_SNAPSHOT = "/srv/snapshots/nightly.db"
_ELECTION_S = 10


class BotchedRepair:
    def __init__(self, operator):
        self.operator, self.oracle, self.random = operator, operator.oracle, operator.random
        self.hosts = []
        self.snapshot = Path(operator.workstation.directory, "snapshot.db")
        self.kept_paths = []
        """The snapshots on the hosts, and the directories that were moved aside."""
        self._acknowledged, self._backed_up, self._numbers = set(), set(), itertools.count(1)

    def play(self, *, is_newcomer):
        operator, random = self.operator, self.random
        operator.is_newcomer = is_newcomer
        operator.meet_cluster()
        self.hosts = [operator.hosts[name] for name in self.oracle.names()]
        path = Path(operator.workstation.directory, "clusters.toml")
        for spare in operator.hosts.keys() - operator.used:  # balsadm would rightly miss them
            path.write_text(path.read_text().replace(f'[clusters.prod.hosts.{spare}]\nssh = "{spare}"\n', ""))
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
        self._recover()

    # ---- before balsadm

    def serving(self):
        """The addresses of the members that have a quorum, once all have had the time for an election."""
        deadline, serving = time.monotonic() + _ELECTION_S, set()
        while len(serving) < len(self.hosts) and time.monotonic() < deadline:
            for address in set(self.oracle.addresses()) - serving:
                with suppress(RequestFailed):
                    self.oracle.call(address, "kv/range", 2, key=encode(_PREFIX))
                    serving.add(address)
            time.sleep(1)
        return sorted(serving)

    def _write(self, count):
        """Clients use every member that serves, whichever cluster it is in."""
        addresses = self.serving()
        for address in itertools.islice(itertools.cycle(addresses), count):
            number = next(self._numbers)
            with suppress(RequestFailed):
                self.oracle.call(address, "kv/put", 3, key=encode(f"{_PREFIX}{number};"), value=encode("x"))
                self._acknowledged.add(number)
        for address in addresses:
            with suppress(RequestFailed):
                self._served(address)

    def _save_snapshot(self, *, from_cron):
        self.snapshot.write_bytes(self.oracle.snapshot())
        if from_cron:
            host = self.random.choice(self.hosts)
            host.path(_CRON_SNAPSHOT).parent.mkdir()
            host.path(_CRON_SNAPSHOT).write_bytes(self.snapshot.read_bytes())
            host.write("/etc/cron.d/etcd", f"0 3 * * * root etcdctl snapshot save {_CRON_SNAPSHOT}\n")
            self.kept_paths.append(host.path(_CRON_SNAPSHOT))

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
        self._backed_up = set(self._acknowledged)

    def _act_as_guard(self):
        """The command of its `member` action, as if the cluster had changed after its preflight checks."""
        stopped = [host for host in self.hosts if not host.process()]
        if stopped and (serving := self.serving()):
            host = stopped[0]
            own = self._stored(host.path(f"{host.data_dir}/member"))
            unattended = (("BALSAD_UNATTENDED", "1"),)
            if self._balsadm(["recover", "member", host.name, "--yes"], environment=unattended).code == 0:
                lost = own.difference(*map(self._served, serving))
                assert not lost, f"the guard has replaced {host.name}, the only member with {sorted(lost)}"

    # ---- the copies

    def _served(self, address, **options):
        bounds = {"key": encode(_PREFIX), "range_end": encode(f"{_PREFIX}~")}
        rows = self.oracle.call(address, "kv/range", 3, **bounds, **options).get("kvs", ())
        return self._acknowledged & {int(_KEY.match(base64.b64decode(row["key"]))[1]) for row in rows}

    def _stored(self, path):
        files = [file for file in (path, path / "snap/db", *path.glob("wal/*.wal")) if file.is_file()]
        return self._acknowledged & {int(number) for file in files for number in _KEY.findall(file.read_bytes())}

    def _superseded(self, path):
        """The writes that a data directory has only in WAL records which later ones have replaced."""
        try:
            entries = read_log(real_env().disk, str(path / "wal"), WalSnapshot()).entries
        except StorageError:
            return set()
        logged = {int(number) for entry in entries for number in _KEY.findall(entry.data)}
        return self._stored(path) - self._stored(path / "snap/db") - logged

    def _copies(self):
        copies = {"the backup": self._backed_up, **{str(path): self._stored(path) for path in self.kept_paths}}
        for host in self.hosts:
            try:
                copies[host.name] = self._served(host.address)
            except RequestFailed:
                copies[host.name] = self._stored(host.path(f"{host.data_dir}/member"))
        return copies

    # ---- with balsadm

    def _balsadm(self, arguments, **changes):
        operator = self.operator
        return operator.invoke(replace(operator.workstation, **changes), arguments, operator.control_member)

    def _recover(self):
        """The operator takes the first advice that applies, until `recover` exits with 0."""
        copies, done, todo, has_chosen, result = self._copies(), [], [RECOVER], False, None
        paths = {host.name: host.path(f"{host.data_dir}/member") for host in self.hosts}
        paths |= {str(path): path for path in self.kept_paths if path.is_dir()}
        superseded = {name: self._superseded(path) for name, path in paths.items()}
        print(f"== running: {sorted(self.oracle.processes())}")
        for name, keys in copies.items():
            print(f"   {name}: {len(keys)} writes, the last is {max(keys, default='-')}")
        while todo and len(done) < COMMANDS_MAX:
            line, *todo = todo
            done.append(line)
            if not line.startswith("balsadm "):
                todo = [RECOVER] if self.operator.run_in_shell(line, result) else todo
                continue
            arguments = shlex.split(line)[1:]
            result = self._balsadm([*arguments, "--yes"] if advice.asks_for_confirmation(arguments) else arguments)
            announced = sum(message.fields["count"] for message in result.messages if message.id == "copy.discarded")
            copies |= {name: copies[name] - keys for name, keys in superseded.items() if len(keys) <= announced}
            states_loss = bool(set(claims_in(result.messages, 0)) - {NO_LOSS})
            has_chosen |= "--from" in line or (line != RECOVER and states_loss)
            if result.code:
                facts = replace(self.operator.facts, snapshot=str(self.snapshot))
                steps = result.output.get("result", {}).get("steps", ())
                finished = [step["command"] for step in steps if step["code"] == 0]  # printed, but as a report
                todo = [item for item in (*advice.read(result, facts), *todo) if item not in (*done, *finished)]
            elif "--dry-run" in arguments:
                todo = [line.replace(" --dry-run", "")]
            elif line != RECOVER:
                todo = [RECOVER]
            else:
                return self._check_success(copies, has_chosen=has_chosen)
        raise DeadEndError(f"dead end after {done}")

    def _check_success(self, copies, *, has_chosen):
        serving = self.serving()
        assert serving, "exit code 0, but no member serves"
        for address in serving:
            listed = {url for member in self.oracle.members([address]) for url in member.get("clientURLs", ["none"])}
            expected = {host.client_url for host in self.hosts if host.address in serving}
            assert listed == expected, f"exit code 0, but {serving} serve, and {address} lists {sorted(listed)}"
            self.oracle.call(address, "kv/put", key=encode("app/after"))
        kept, *others = map(self._served, serving)
        assert all(other == kept for other in others), "exit code 0, but the members have different keys"
        for name, keys in copies.items():
            assert has_chosen or keys <= kept, f"exit code 0, but only {name} has the writes {sorted(keys - kept)}"
            assert not keys > kept, f"the first advice has lost {sorted(keys - kept)}, which {name} would have kept"
