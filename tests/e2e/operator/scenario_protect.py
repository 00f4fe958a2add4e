"""`balsadm protect` on a host of a cluster with TLS and authentication, under systemd and with an S3 emulator."""

import json
import logging
import os
import re
import shlex
import subprocess
import sys
import time
from contextlib import contextmanager
from datetime import UTC, datetime
from pathlib import Path
from urllib.parse import urlsplit

from balsad.balsadm.backup.targets import open_target
from tests.kit import judges
from tests.kit.balsadm.backup_places import s3
from tests.kit.balsadm.quiet import QUIET_COMMANDS
from tests.kit.hosts.loopback import serve_s3
from tests.kit.hosts.tls_cluster import DATA_DIR, run_scenarios
from tests.kit.processes.failures import json_output
from tests.kit.waiting import wait_until

BALSADM = Path(sys.executable).with_name("balsadm")
UNIT = "balsad-guard-prod.service"
PASSWORD = "correct-horse"
SECRET = "key/of+the$bucket"
FILES = "find /etc/balsad /etc/systemd/system -type f ! -name '*members*' | sort | xargs -r sha256sum"


def on_host(host, words, code=0, variables=""):
    done = host.finish(f"{variables} {BALSADM} -w json {words} < /dev/null", 600)
    output, errors = json_output(done, code), done.stderr
    print(f"$ balsadm {words}\n{errors}{json.dumps(output)[:2500]}", flush=True)
    assert PASSWORD not in errors + json.dumps(output) and SECRET not in errors + json.dumps(output)
    return output


def findings(output):
    return {finding["id"] for finding in output["findings"]}


def etcdctl(cluster, *words):
    files = [f"--{name}={path}" for name, path in cluster.local.items()]
    command = [judges.judge("3.5", "etcdctl"), f"--endpoints={','.join(cluster.urls)}", "--command-timeout=30s", *files]
    return subprocess.run([*command, *words], capture_output=True, text=True, check=True).stdout


@contextmanager
def prepared(cluster):
    """Enable authentication. Yields the URL and settings of a bucket on the loopback interface of each host."""
    logging.getLogger("werkzeug").setLevel(logging.ERROR)
    for words in (f"user add root:{PASSWORD}", "user grant-role root root", "user add app:app", "auth enable"):
        etcdctl(cluster, *words.split())
    etcdctl(cluster, "put", "/config", "first")
    with s3(cluster.directory) as (url, settings):
        for host in cluster.hosts:
            host.run(f"hostname {cluster.name(host)}")
            serve_s3(f"/run/netns/{host.name}", urlsplit(settings["endpoint"]).port)
        yield url, settings


def keys_of(settings):
    return f"AWS_ACCESS_KEY_ID=testing AWS_SECRET_ACCESS_KEY='{SECRET}' AWS_ENDPOINT_URL={settings['endpoint']}"


def assert_encrypted(url, settings):
    target = open_target(url, settings, {})
    names = [item.name for item in target.list() if item.size and ("/part-" in item.name or item.name.count("/") == 2)]
    data = [target.get(name) for name in names if name.startswith(("2", "changes/"))]
    assert data and all(content.startswith(b"age-encryption.org/") for content in filter(None, data))


def wait_until_stored(cluster, host):
    def is_stored():
        result = json.loads(host.run(f"{BALSADM} -w json status", check=False))["result"]
        return [own.get("changes", {}).get("last") for own in result["targets"]] == [result["revision"]] * 2

    wait_until(is_stored, "both targets have all changes", timeout_s=120, interval_s=2)


def disaster(cluster):
    """One command protects the cluster. The sheet, the key and the second target bring it back to a chosen second."""
    host = cluster.hosts[0]
    with prepared(cluster) as (url, settings):
        protect = (
            f"protect prod --target /srv/backups --copy {url} --copy-keep daily=30 --encrypt --user root:{PASSWORD}"
        )
        output = on_host(host, f"{protect} --time 02:30 --yes", variables=keys_of(settings))
        assert [(own["encrypted"], own["restored"]) for own in output["result"]["targets"]] == [(True, True)] * 2
        assert findings(output) == {"protect-no-alerts", "protect-one-guard"}
        public = host.run("find /etc/balsad /etc/systemd/system -type f -perm /044 | xargs cat")
        assert not [secret for secret in (PASSWORD, SECRET, "AGE-SECRET") if secret in public]
        sheet, key = host.run("cat /etc/balsad/prod-recovery.txt"), host.run("cat /etc/balsad/prod.key")
        print(sheet)

        etcdctl(cluster, "put", "/config", "wanted")
        wait_until_stored(cluster, host)  # A change has the time at which the archiver received it.
        second = int(time.time()) + 3  # Times are accurate to a second.
        wait_until(lambda: time.time() > second + 3, "the chosen second has passed")
        etcdctl(cluster, "put", "/config", "too late")
        wait_until_stored(cluster, host)

        host.run(f"systemctl kill -s KILL {UNIT}; systemctl disable --now {UNIT}; rm /etc/systemd/system/{UNIT}")
        host.run("rm -r /srv/backups /etc/balsad /var/lib/balsad")
        for member in cluster.hosts:
            member.run(f"systemctl stop etcd; rm -r {DATA_DIR}/member")
        os.remove(os.environ["BALSAD_CONFIG"])

        export, restore, resume = (line.strip() for line in sheet.partition(f"From {url}:\n")[2].splitlines()[:3])
        export = export.replace("ID=...", "ID=testing").replace("KEY=...", f"KEY='{SECRET}'")
        # The restore runs on the operator's machine, which has its own copies of the files.
        (cluster.directory / "prod.key").write_text(key)
        words = shlex.split(restore)[1:]
        for name, path in {**cluster.local, "identity": cluster.directory / "prod.key"}.items():
            words[words.index(f"--{name}") + 1] = str(path)
        words[words.index("latest")] = f"--at={datetime.fromtimestamp(second, UTC).isoformat()}"
        os.environ |= dict(word.split("=", 1) for word in shlex.split(export)[1:])
        cluster.balsadm(*words, f"--password={PASSWORD}", "--yes")
        assert etcdctl(cluster, "get", "/config", "--print-value-only") == "wanted\n"

        host.write("/etc/balsad/prod.key", key)
        words = f"{resume.removeprefix('balsadm ')} --password {PASSWORD} --yes"
        assert on_host(host, words, variables=f"{export};")["result"]["targets"][0]["encrypted"]
        policy = on_host(host, "cluster show")["result"]["settings"]["backup"]
        assert (policy["time"], policy["keep"]) == ("02:30", {"daily": 30})
        etcdctl(cluster, "put", "/config", "afterwards")
        command = f"{BALSADM} get /config --at backup:latest"
        wait_until(lambda: "afterwards" in host.run(command, check=False), "the change is stored", interval_s=2)
        assert_encrypted(url, settings)
        for words in QUIET_COMMANDS:
            on_host(host, " ".join(words))


def mistakes(cluster):
    """A command that fails leaves everything as it was, and one that has nothing to change changes nothing."""
    host, other = cluster.hosts[:2]
    with prepared(cluster) as (url, settings):
        keys, login = keys_of(settings), f"--user root:{PASSWORD}"

        def state():
            return host.run(f"{FILES}; systemctl is-active {UNIT}; systemctl is-enabled {UNIT}", check=False)

        def refused(words, code, finding, variables=keys):
            before = state()
            assert findings(on_host(host, f"protect {words} --yes", code, variables)) >= {finding}
            assert state() == before

        before = state()
        assert on_host(host, f"protect prod --target {url} --encrypt {login} --dry-run", 0, keys)["result"]["plan"]
        assert state() == before and not open_target(url, settings, {}).list()
        refused(f"prod --target {url}", 2, "backup-not-permitted")
        refused(f"prod --target {url} --user app:app", 2, "backup-not-permitted")

        output = on_host(host, f"protect prod --target {url} {login} --yes", variables=keys)
        assert findings(output) >= {"protect-unencrypted", "protect-one-target"}
        before, pid = state(), host.run(f"systemctl show -P MainPID {UNIT}")
        again = on_host(host, "protect")["result"]
        assert (again["changed"], again["targets"]) == (False, output["result"]["targets"])
        assert not on_host(host, f"protect prod --target {url} {login}", variables=keys)["result"]["changed"]
        assert (state(), host.run(f"systemctl show -P MainPID {UNIT}")) == (before, pid)

        host.run("mkdir -p /srv/read-only /srv/hidden; mount -t tmpfs -o ro tmpfs /srv/read-only; echo x > /srv/key")
        refused("--target s3://misspelt/prod", 1, "no-bucket")
        refused("--copy /srv/read-only", 1, "target-not-writable")
        refused("--user app:app", 2, "backup-not-permitted")
        refused("--identity /srv/key", 2, "identity")
        refused("--identity /srv/missing", 2, "unreadable")

        # The operator's shell can write there, but the service cannot.
        host.write(f"/etc/systemd/system/{UNIT}.d/sandbox.conf", "[Service]\nReadOnlyPaths=/srv/hidden\n")
        refused("--copy /srv/hidden", 1, "job-fails")
        assert not on_host(host, "protect")["result"]["changed"]

        host.write("/etc/balsad/clusters.toml", host.run("cat /etc/balsad/clusters.toml") + CHANNEL)
        output = on_host(host, "protect --copy /srv/second --encrypt --yes")
        assert "protect-no-alerts" not in findings(output) and "test" in host.run("cat /srv/alerts")
        part = f"/srv/second/{output['result']['targets'][1]['backup']}/part-0001"
        host.run(f"sed -i 1s/age/AGE/ {part}")
        assert "job-restarted" in findings(on_host(host, "protect"))
        assert findings(on_host(host, "status")) == {"backup-copy-failing"}  # until the file is read intact
        host.run(f"sed -i 1s/AGE/age/ {part}")
        on_host(host, "backup verify --all --target /srv/second")
        output = on_host(other, f"protect --target {url} {login} --yes", variables=keys)["result"]
        assert [(own["encrypted"], own["standby"]) for own in output["targets"]] == [(True, True), (True, False)]
        other.run(f"{BALSADM} guard install --remove")

        host.run("mv /srv/second /srv/unmounted")
        etcdctl(cluster, "put", "/config", "while the second target is lost")
        command = f"{BALSADM} get /config --at backup:latest"
        wait_until(lambda: "is lost" in host.run(command, check=False), "the change is stored", interval_s=2)
        assert findings(on_host(host, "status")) == {"backup-copy-failing"}
        host.run("mv /srv/unmounted /srv/second")
        wait_until_stored(cluster, host)

        host.run(f"sed -i 's|^ExecStart=[^ ]*|ExecStart=/opt/old/balsadm|' /etc/systemd/system/{UNIT}")
        assert findings(on_host(host, "status", 1)) == {"backup-job-broken"}
        on_host(host, "guard install")
        assert not findings(on_host(host, "status"))


def second_host(cluster):
    """Once `protect --encrypt` has returned on a standby's host, no change is stored unencrypted."""
    host, other = cluster.hosts[:2]
    with prepared(cluster) as (url, settings):
        for own in (host, other):
            on_host(own, f"protect prod --target {url} --user root:{PASSWORD} --yes", variables=keys_of(settings))
        assert "protect-guard-outdated" in findings(on_host(other, "protect --encrypt --yes"))

        etcdctl(cluster, "put", "/config", "confidential")
        command = f"{BALSADM} get /config --at backup:latest"
        wait_until(lambda: "confidential" in other.run(command, check=False), "the change is stored", interval_s=2)
        target = open_target(url, settings, {})
        segments = [target.get(item.name) for item in target.list("changes/") if item.name.count("/") == 2]
        assert segments and all(segment.startswith(b"age-encryption.org/") for segment in segments)
        assert on_host(host, "protect --yes")["result"]["targets"][0]["encrypted"]


def year(cluster):
    """The commands of docs/guides/maintain-backups.md, in order."""
    first, second, spare = cluster.hosts
    blocks = iter(re.findall(r"```sh\n(.*?)```", GUIDE.read_text(), re.DOTALL))
    with prepared(cluster) as (url, settings):
        keys = f"export {keys_of(settings)}"

        def follow(block, host, *, typed="", shell="true"):
            script = re.sub(r"^(balsadm protect.*)", r"\1 --yes", block.replace("s3://backups/prod", url), flags=re.M)
            script = script.replace("balsadm ", f"{BALSADM} ")
            host.write("/tmp/step", f"exec 2>&1\n{shell}\n{script}")
            output = host.run(f"echo {typed} | sh -e /tmp/step; echo exit $?", timeout_s=600)
            print(f"{host.name}$ {block}{output}", flush=True)
            assert output.strip().endswith("exit 0")
            return output

        def guards(host):
            (target,) = json.loads(host.run(f"{BALSADM} -w json status", check=False))["result"]["targets"]
            return sorted(guard["role"] for guard in target["guards"])

        def assert_protected(host, value):
            etcdctl(cluster, "put", "/config", value)
            command = f"{BALSADM} get /config --at backup:latest --identity /mnt/prod.key"
            wait_until(lambda: value in host.run(command, check=False), "the change is stored", interval_s=2)
            wait_until(lambda: guards(host) == ["active", "standby"], "both guards work", interval_s=2)

        for host in (first, second):
            on_host(host, f"protect prod --target {url} --encrypt --user root:{PASSWORD} --yes", variables=f"{keys};")
        spare.write("/mnt/prod.key", first.run("cat /etc/balsad/prod.key"))
        assert "config" in follow(next(blocks), spare, shell=keys)

        follow(next(blocks), first)
        new_key = next(line for line in first.run("cat /etc/balsad/prod.key").splitlines() if line.startswith("AGE"))
        for host in cluster.hosts:
            host.write("/mnt/prod.key", f"{new_key}\n")
        assert "policy-outdated" in findings(on_host(first, "status", 1))
        follow(next(blocks), second)

        cluster.request(lambda client: client.auth.user_change_password("root", "new-password"))
        block = next(blocks)
        for host in (first, second):
            follow(block, host, typed="new-password")

        follow(next(blocks), first, shell=keys)
        assert "NEW-SECRET" in first.run("cat /etc/balsad/*.secret")
        assert_protected(first, "with-new-secrets")

        follow(next(blocks), first)
        follow(next(blocks), spare, typed="new-password", shell=keys)
        assert_protected(spare, "on-a-new-host")
        assert next(blocks, None) is None


GUIDE = Path(__file__).parents[3] / "docs" / "guides" / "maintain-backups.md"
CHANNEL = '[clusters.prod.guard.notify.file]\ncommand = ["sh", "-c", "cat >> /srv/alerts"]\n'

if __name__ == "__main__":
    sys.exit(run_scenarios(globals()))
