"""The site of the year model, and its operator, who knows only what balsadm has told them."""

from __future__ import annotations

import json
import random
import shlex
import shutil
import time
from collections.abc import Callable
from itertools import count
from pathlib import Path
from typing import Any

from balsad.base.tls.generate import create_ca, issue
from balsad.testing import Member
from balsad.testing.certificates import CertificateFiles
from tests.kit.balsadm.balsadm_kit import Answer
from tests.kit.balsadm.model.checks import Violation, require
from tests.kit.balsadm.year.machine import Machine
from tests.kit.waiting import WaitTimeout, wait_until

PATIENCE_S = 120.0
MAX_LAG_S = 0.3
_REMEDIES_MAX = 4
_TIMING = ("--heartbeat-interval=300", "--election-timeout=2000")


class TlsMember(Member):
    """A member with the certificate of its site, if that uses TLS."""

    def __init__(self, site: Site, name: str, *flags: str, data_dir: str = "") -> None:
        flags = ("--strict-reconfig-check=false", "--bcrypt-cost=4", *_TIMING, *flags)
        data_dir = data_dir or str(site.directory / f"{name}.etcd")
        super().__init__(*flags, name=name, data_dir=data_dir, users={"root": site.password})
        self._certificates = site.certificates if site.has_tls else None


class Site:
    def __init__(self, seed: int, directory: Path, wait_s: float, *, has_tls: bool, has_copy: bool) -> None:
        self.has_tls = has_tls
        self.chance, self.directory, self.wait_s = random.Random(seed), directory, wait_s
        self.numbers = count(1)
        self.trace: list[str] = []
        self.password, self.secret = "password-0", ""
        self.key = ""
        """The secret key that the operator was last told to keep."""
        self.certificates = CertificateFiles(*(str(directory / name) for name in ("ca.crt", "etcd.crt", "etcd.key")))
        self.machines: list[Machine] = []
        self.forgotten: set[str] = set()
        """The hosts whose guards `protect` has reported as lost, and no longer expected."""
        self.members: list[Member] = []
        """All that must be closed."""
        self.targets = ["s3://first", "s3://second"] if has_copy else ["s3://first"]
        self.laptop = Machine(directory, "laptop")
        for url in self.targets:
            self.bucket(url).mkdir()
        self.issue_certificates()
        self.set_secret()
        self.member = self.new_member()

    def close(self) -> None:
        for machine in self.machines:
            machine.stop_guard(is_killed=True)
        for member in self.members:
            member.kill()
            member.close()

    def bucket(self, url: str) -> Path:
        return self.directory / url.removeprefix("s3://")

    def new_member(self, *flags: str, data_dir: str = "") -> TlsMember:
        self.members.append(member := TlsMember(self, f"etcd{next(self.numbers)}", *flags, data_dir=data_dir))
        return member

    def new_machine(self) -> Machine:
        self.machines.append(machine := Machine(self.directory, f"host{next(self.numbers)}"))
        return machine

    @property
    def guarded(self) -> list[Machine]:
        return [machine for machine in self.machines if machine.has_guard]

    def issue_certificates(self) -> None:
        ca = create_ca("model", days=1)
        server = issue(ca, "etcd", ("127.0.0.1",), days=1, for_client=False)
        files = self.certificates
        for path, data in (
            (files.ca, ca.certificate_pem),
            (files.cert, server.certificate_pem),
            (files.key, server.key_pem),
        ):
            Path(path).write_bytes(data)

    def set_secret(self) -> None:
        self.secret = f"secret-{next(self.numbers)}"
        (self.directory / "secret.new").write_text(self.secret)
        (self.directory / "secret.new").rename(self.directory / "secret")

    def wait(self, condition: Callable[[], Any], invariant: str, what: str) -> Any:
        try:
            return wait_until(condition, timeout_s=self.wait_s, interval_s=0.3)
        except WaitTimeout:
            raise Violation(invariant, what) from None

    # ---- the operator

    def run(self, machine: Machine, *arguments: object, **options: Any) -> Answer:
        """With the bucket's secret in the shell. The password is typed if it is asked for."""
        environ = {"AWS_ACCESS_KEY_ID": "backup", "AWS_SECRET_ACCESS_KEY": self.secret}
        answer = machine.run(*arguments, environ=environ, typed=self.password, **options)
        reported = json.loads(answer.out or "{}").get("findings", ())
        self.forgotten |= {own["about"] for own in reported if own["id"] == "protect-guard-forgotten"}
        findings = [(own["id"], own["facts"].get("reason", "")) for own in reported]
        line = f"  {machine.name}$ balsadm {' '.join(map(str, arguments))} -> {answer.code} {findings}"
        if self.trace[-1:] != [line]:
            self.trace.append(line)
        return answer

    def run_past_obstacle(self, machine: Machine, *arguments: object) -> Answer:
        """If `protect` fails and asks for further flags, as for a changed password, repeat it with those."""
        answer = self.run(machine, *arguments, "--yes")
        for line in json.loads(answer.out).get("next", ())[:1] if answer.code else ():
            if flags := shlex.split(line.partition(" protect ")[2]):
                return self.run(machine, *arguments, *flags, "--yes")
        return answer

    def protect(self, machine: Machine, *flags: object) -> Answer:
        if (answer := self.run_past_obstacle(machine, "protect", *flags, "--command-timeout=60s")).code:
            raise Violation("protect-fails", f"{answer.error}{answer.out}")
        return answer

    def connection_flags(self, member: Member) -> list[str]:
        tls = ["--cacert", self.certificates.ca] if self.has_tls else []
        return ["prod", "--target", self.targets[0], "--endpoints", member.url, *tls, "--user", "root"]

    def give_key(self, machine: Machine) -> Path:
        (path := machine.directory / "prod.key").write_text(f"{self.key}\n")
        return path

    def keep_key_of(self, machine: Machine) -> None:
        lines = (machine.directory / "prod.key").read_text().splitlines()
        self.key = next(line for line in lines if line.startswith("AGE-SECRET"))

    def restore(self, url: str, directory: Path) -> bool:
        shutil.rmtree(directory, ignore_errors=True)
        flags = "--identity", self.give_key(self.laptop), "--endpoints=127.0.0.1:1", "--to-dir", directory
        return not self.run(self.laptop, "restore", "latest", "--target", url, *flags).code

    def restored_value(self, url: str) -> str:
        """The value of /state after `restore latest`; empty if that fails. Raises Violation for foreign data."""
        directory = self.directory / "restored"
        if not self.restore(url, directory):
            return ""
        answer = self.laptop.run("get", "/state", "--at", f"file:{directory}", "--endpoints=127.0.0.1:1")
        value = json.loads(answer.out)["result"]["value"]
        if not value.startswith("production"):
            raise Violation("wrong-data", f"`restore latest` from {url} delivers the keys of the {value}")
        return value

    def errors(self, since: float) -> list[tuple[Machine, dict[str, Any]]]:
        return [(own, alert) for own in self.guarded for alert in own.alerts(since) if alert["severity"] == "error"]

    def check(self) -> None:
        """A new write is restored from each target, or an error prints the command after which the next one is."""
        for _ in range(_REMEDIES_MAX):
            if not (errors := self._write_and_restore()):
                return
            self.follow(*min(errors, key=lambda error: " protect" not in error[1]["remedy"]))
        require(not self._write_and_restore(), "dead-end", "new writes are not restored after the advised commands")

    def _write_and_restore(self) -> list[tuple[Machine, dict[str, Any]]]:
        """The errors that were sent instead; none if the write was restored."""
        value = f"production-{next(self.numbers)}"
        self.member.put("/state", value)
        time.sleep(2 * MAX_LAG_S)  # Until then, an earlier alert says nothing about this write.
        pending, since = list(self.targets), time.time()

        def outcome() -> Any:
            pending[:] = [url for url in pending if self.restored_value(url) != value]
            return not pending or self.errors(since)

        errors = self.wait(outcome, "silent-failure", f"{value} cannot be restored, and no error is sent")
        return errors if pending else []

    def follow(self, sender: Machine, alert: dict[str, Any]) -> None:
        """Run the command of an alert, on the host that it is about."""
        self.trace.append(f"  alert of {sender.name}: {alert['id']}: {alert['text']} -> {alert['remedy']}")
        words = shlex.split(alert["remedy"])[1:]
        if "restore" in words:
            raise Violation("wrong-advice", f"the cluster is healthy, and an alert advises {alert['remedy']}")
        machine = next((own for own in self.guarded if own.name == alert["about"]), sender)
        if "protect" in words:
            self.run_past_obstacle(machine, *words)
        else:
            if words:
                self.run(machine, *words)
            self.await_checks(3)  # It only diagnoses, so the guard gets time to recover by itself.

    def await_checks(self, number: int) -> None:
        for _ in range(number):
            now = time.time()
            self.wait(
                lambda now=now: all(own.checked_at > now for own in self.guarded), "stalled", "a guard makes no checks"
            )

    def await_alert(self, words: str, *, severity: str = "error") -> None:
        """A guard must send an alert that contains these words."""
        since = time.time()

        def is_sent() -> bool:
            alerts = (alert for machine in self.guarded for alert in machine.alerts(since))
            return any(words in alert["text"] and alert["severity"] == severity for alert in alerts)

        self.wait(is_sent, "cause-not-named", f"no {severity} names {words}")
