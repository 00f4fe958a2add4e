"""`python -m tests.e2e.operator.scenario_schedule_host schedules DIRECTORY`: `balsadm backup schedule` under systemd.

The host shares the sandbox's network: the member and the object store listen on 127.0.0.1.
"""

from __future__ import annotations

import json
import shlex
import sys
from pathlib import Path

from balsad.testing import Member
from tests.kit.fakes.object_store import Habits, object_store
from tests.kit.hosts.network import command
from tests.kit.hosts.systemd_hosts import SystemdHost
from tests.kit.waiting import assert_eventually_equal

BALSADM = f"{Path(sys.executable).with_name('balsadm')} --lang en"
ODD_DIRECTORY = '/backup/100%i $HOME "of" it\'s\\n;'
ODD_SECRET = "a/b+c $HOME %n \"d\" 'e' \\f `g` #h"


def backups_in(host: SystemdHost, directory: str) -> list[dict[str, object]]:
    listed = host.run(f"{BALSADM} -w json backup list --target {shlex.quote(directory)}")
    backups: list[dict[str, object]] = json.loads(listed)["result"]["backups"]
    return backups


def assert_no_unit_remains(host: SystemdHost) -> None:
    """A backup that has already begun is allowed to finish."""
    assert not host.run("find /etc/systemd/system -name '*balsad*'")
    listing = "systemctl list-units --all --no-legend '*balsad*'"
    assert_eventually_equal(lambda: host.run(listing), "", interval_s=1)


def timer(host: SystemdHost) -> None:
    """The first backup is shown, the timer makes the next one, and `--remove` leaves nothing."""
    target = shlex.quote(ODD_DIRECTORY)
    output = host.run(f"{BALSADM} backup schedule --every 1m --target {target}")
    print(output, flush=True)
    assert "  verified " in output
    first = len(backups_in(host, ODD_DIRECTORY))
    host.wait(f"test $(ls {target}/*/manifest.json | wc -l) -gt {first}")
    assert {backup["state"] for backup in backups_in(host, ODD_DIRECTORY)} == {"proven"}
    assert host.run("systemctl is-enabled balsad-backup-prod.timer") == "enabled\n"
    assert '"changed": false' in host.run(f"{BALSADM} backup schedule --every 1m --target {target} -w json")

    host.run(f"{BALSADM} backup schedule --remove")
    assert_no_unit_remains(host)


def failure(host: SystemdHost) -> None:
    """The operator reads the reason of the service, not that of systemd."""
    output = host.run(f"! {BALSADM} backup schedule --target /etc/passwd/backups 2>&1")
    print(output, flush=True)
    assert "/etc/passwd/backups" in output.partition("its first backup failed: ")[2]
    assert "/etc/passwd" not in host.run("cat /etc/balsad/clusters.toml")
    assert_no_unit_remains(host)


def credentials(host: SystemdHost) -> None:
    """Keys that only the operator's shell has reach the service as they are, and only root reads them."""
    habits = Habits()
    with object_store(habits) as (url, settings):
        keys = f"AWS_ACCESS_KEY_ID=testing AWS_SECRET_ACCESS_KEY={shlex.quote(ODD_SECRET)}"
        schedule = f"{keys} AWS_ENDPOINT_URL={settings['endpoint']} {BALSADM} backup schedule --target {url}"
        assert "  verified " in host.run(schedule)
        assert any(name.endswith("manifest.json") for name in habits.objects)
        assert host.run("stat -c %a /etc/balsad/*.env") == "600\n"
        host.run(f"{BALSADM} backup schedule --remove")

        assert "\n  " in "\n" + host.run(f"{schedule} --follow"), "its first words are shown"
        environ = host.run("cat /proc/$(systemctl show -P MainPID balsad-follow-prod)/environ")
        assert f"AWS_SECRET_ACCESS_KEY={ODD_SECRET}" in environ.split("\0")
        assert "a/b+c" not in host.run("systemctl show balsad-follow-prod; systemctl cat balsad-follow-prod")

        # The service that runs gets the new target, and the keys of the old one are gone.
        host.run(f"{BALSADM} backup schedule --follow --target /backup/changes")
        host.wait("ls /backup/changes/*/manifest.json")
        assert ".env" not in host.run("ls /etc/balsad")
        host.run(f"{BALSADM} backup schedule --follow --remove")
    assert_no_unit_remains(host)


def follower_that_fails(host: SystemdHost) -> None:
    """Without keys it would be started again every two seconds, and nobody would know."""
    output = host.run(f"! {BALSADM} backup schedule --follow --target s3://backups/etcd 2>&1")
    print(output, flush=True)
    assert "AWS_ACCESS_KEY_ID" in output


def guard(host: SystemdHost) -> None:
    assert "Enabled balsad-guard-prod.service" in host.run(f"{BALSADM} guard install")
    pid = host.run("systemctl show balsad-guard-prod | grep ^MainPID")
    assert '"changed": false' in host.run(f"{BALSADM} guard install -w json")
    assert host.run("systemctl show balsad-guard-prod | grep ^MainPID") == pid
    host.run(f"{BALSADM} guard install --remove")


def like_systemd_219(host: SystemdHost) -> None:
    """Without invocation IDs, `systemctl --value` and `journalctl --sync`."""
    for program, option in (("systemctl", "--value"), ("journalctl", "--sync")):
        reject = f'case " $* " in *" {option} "*) exit 1 ;; esac'
        real = f'/usr/bin/{program} "$@" | sed /^InvocationID=/d'
        host.write(f"/usr/sbin/{program}", f"#!/bin/bash\nset -o pipefail\n{reject}\n{real}\n")
        host.run(f"chmod 755 /usr/sbin/{program}")
    host.write("/run/systemd/system/service.d/219.conf", "[Service]\nUnsetEnvironment=INVOCATION_ID\n")
    for trial in (failure, guard):
        trial(host)


def main() -> None:
    directory = Path(sys.argv[2])
    command("mount", "-t", "tmpfs", "tmpfs", "/run")
    command("ip", "link", "set", "lo", "up")
    command("ip", "netns", "attach", "m1", "1")
    with Member() as etcd:
        etcd.put("/app/a", "1")
        host = SystemdHost(directory, "m1", "127.0.0.1", ())
        try:
            host.run(f"{BALSADM} cluster add prod --endpoints {etcd.endpoint}")
            for trial in (timer, failure, credentials, guard, follower_that_fails, like_systemd_219):
                trial(host)
        finally:
            print(host.run("journalctl --no-pager -u 'balsad*'", check=False))
            host.power_off()


if __name__ == "__main__":
    main()
