"""Every way that brings back an old state obeys every rule: leases, Patroni and authentication, on v3 and v2."""

import html
import json
import re
import shutil
import tarfile
from base64 import b64encode
from contextlib import contextmanager
from urllib.error import HTTPError
from urllib.parse import urlencode
from urllib.request import Request, urlopen

import pytest

from balsad.balsadm.base.timing import TIMING
from balsad.balsadm.commands import declared
from balsad.balsadm.commands.flags import common_flags
from balsad.client.sync import Client
from balsad.errors import RequestError, UserEmptyError
from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.balsadm.damage import flip_byte
from tests.kit.balsadm.forks import forked
from tests.kit.balsadm.pages import balsadm_ui
from tests.kit.clients.patroni import PREFIX, ROOT_LOGIN, enable_passwords
from tests.kit.hosts.recover_hosts import operated
from tests.kit.waiting import TIMEOUT_S, wait_for_success

LOGIN = dict(zip(("user", "password"), ROOT_LOGIN.split(":"), strict=True))
OLD_PATRONI = {
    "initialize": "7001",
    "config": '{"ttl": 1}',
    "sync": '{"leader": "db1", "sync_standby": "db2"}',
    "failover": '{"member": "db1"}',
    "status": '{"optime": 100}',
}
PRESENT_PATRONI = {"config": '{"ttl": 1, "pause": true}', "sync": '{"leader": "db2"}', "status": '{"optime": 200}'}


class Scene:
    """A cluster whose old state has locks, Patroni's keys and no authentication. All of that changes afterwards."""

    def __init__(self, cluster, directory):
        self.cluster, self.directory, self.host = cluster, directory, cluster.hosts[-1]
        self.old, self.target = directory / "old", directory / "backups"
        self.target.mkdir()
        self.has_auth = False

    def v2(self, path, form=None, method="PUT", login=ROOT_LOGIN):
        body = json.dumps(form) if path.startswith("/auth") else urlencode(form or {})
        request = Request(f"{self.host.client_url}/v2{path}", body.encode() if form else None, method=method)
        if login:
            request.add_header("Authorization", f"Basic {b64encode(login.encode()).decode()}")
        with urlopen(request, timeout=TIMEOUT_S) as response:
            return json.loads(response.read() or "{}")

    @contextmanager
    def client(self):
        with Client([self.host.client_url], **(LOGIN if self.has_auth else {})) as client:
            yield client

    def write(self, holder, patroni, client):
        lease = client.lease.grant(60).ID
        leased = {"/app/lock": holder, f"{PREFIX}leader": holder, f"{PREFIX}members/{holder}": '{"api_url": "-"}'}
        for key, value in leased.items():
            client.kv.put(key, value, lease=lease)
        for name, value in patroni.items():
            client.kv.put(PREFIX + name, value)
        client.kv.put("/app/data", holder)
        return leased | {PREFIX + name: value for name, value in patroni.items()}

    def write_both(self, holder, patroni):
        with self.client() as client:
            for key, value in self.write(holder, patroni, client).items():
                is_permanent = key.removeprefix(PREFIX) in patroni
                self.v2(f"/keys{key}", {"value": value} | ({} if is_permanent else {"ttl": 600}))

    def write_old(self):
        self.write_both("db1", OLD_PATRONI)
        with self.client() as client:
            lease = client.lease.grant(3600).ID
            self.mutex = f"/app/mutex/{lease:x}"
            self.revision = client.kv.put(self.mutex, "", lease=lease).header.revision
        self.cluster.wait()
        if len(self.cluster.hosts) == 1:
            self.host.stop()
            shutil.copytree(self.host.data_dir, self.old)
            self.host.start()
            self.cluster.wait()

    def write_present(self):
        with self.client() as client:
            for key in (self.mutex, f"{PREFIX}failover", f"{PREFIX}members/db1"):
                client.kv.delete(key)
        self.write_both("db2", PRESENT_PATRONI)
        for name in ("failover", "members/db1"):
            self.v2(f"/keys{PREFIX}{name}", method="DELETE")
        self.v2("/auth/users/root", LOGIN)
        self.v2("/auth/enable")
        self.v2("/auth/roles/guest", {"role": "guest", "revoke": {"kv": {"read": ["/*"], "write": ["/*"]}}})
        enable_passwords(self.host.client_url)
        self.has_auth = True

    def run(self, *arguments, code=0):
        done = balsadm(*arguments, "--user", ROOT_LOGIN, "--yes", "--target", self.target)
        assert done.code == code, done.out + done.error
        return done

    def back_up(self):
        config = self.cluster.config
        config.write_text(f'{config.read_text()}\n[clusters.{self.name}.backup]\ntarget = "{self.target}"\n')
        assert balsadm("backup", "run", "--no-restore-test", "--user", ROOT_LOGIN).code == 0

    @property
    def name(self):
        return re.search(r"\[clusters\.(\w+)", self.cluster.config.read_text())[1]

    def leave_behind(self):
        self.cluster[0].stop()
        self.cluster.wait(*self.cluster.hosts[1:])

    def wipe(self, *hosts):
        for host in hosts:
            host.kill()
            shutil.rmtree(host.data_dir / "member")

    def values(self, api):
        if api == "v3":
            with self.client() as client:
                return {kv.key.decode(): kv.value.decode() for kv in client.kv.get("/", prefix=True).kvs}
        values, pending = {}, [self.v2("/keys/?recursive=true", method="GET")["node"]]
        while pending:
            node = pending.pop()
            pending += node.get("nodes", ())
            values |= {} if node.get("dir") else {node["key"]: node["value"]}
        return values


# ---- the ways. Each returns whether the present keys were known.


def restore(scene):
    scene.write_present()
    scene.run("restore", scene.old)
    return True


def restore_with_leases(scene):
    scene.write_present()
    scene.run("restore", scene.old, "--restore-leases")
    return True


def restore_stopped(scene):
    scene.write_present()
    scene.host.stop()
    scene.run("restore", scene.old, code=1)
    return False


def restore_lost(scene):
    scene.write_present()
    scene.back_up()
    scene.wipe(scene.host)
    scene.run("restore", scene.old, code=1)
    return False


def printed(scene):
    scene.write_present()
    refused = scene.run("restore", scene.old, "--print", scene.directory / "refused", code=3)
    assert "v2 API has authentication" in refused.error
    scene.back_up()
    scene.run("restore", scene.old, "--print", scene.directory / "printed")
    scene.wipe(scene.host)
    (archive,) = (scene.directory / "printed").glob("*.tar.gz")
    with tarfile.open(archive) as files:
        files.extractall(scene.host.data_dir / "member")
    scene.host.start()
    wait_for_success(lambda: scene.values("v3"), RequestError)
    return False


def rebuild(scene):
    """The source has missed the last writes, which a stopped member has."""
    scene.leave_behind()
    scene.write_present()
    scene.wipe(scene.cluster[1])
    scene.host.stop()
    scene.run("recover", "quorum", "--from", "m1", code=1)
    return False


def quick_rebuild(scene):
    """The source has the users, and its host makes the new data."""
    scene.host = scene.cluster[0]
    enable_passwords(scene.host.client_url)
    scene.has_auth = True
    scene.wipe(*scene.cluster.hosts[1:])
    assert "starts alone" in scene.run("recover", "quorum", "-v", code=1).out
    return False


def reset(scene):
    scene.leave_behind()
    scene.write_present()
    scene.run("recover", "reset", "--from", "m1")
    return True


def salvage(scene):
    with scene.client() as client:
        client.kv.put("/app/later", "damaged entry")
    scene.write_present()
    scene.back_up()
    scene.host.stop()
    (scene.host.data_dir / "member/snap/db").unlink()
    flip_byte(next(scene.host.data_dir.glob("member/wal/*.wal")), b"damaged entry")
    scene.run("recover", "data", "--accept-loss", code=1)
    return False


def rollback(scene):
    scene.write_present()
    scene.run("rollback", "/", "--to", scene.revision)
    return True


def rollback_of_deletion(scene):
    scene.write_present()
    with scene.client() as client:
        client.kv.delete(PREFIX, prefix=True)
    scene.run("rollback", "/", "--to", scene.revision, code=1)
    return False


def prefix(scene):
    scene.write_present()
    scene.run("restore", scene.old, "--prefix", "/", "--delete-new")
    return True


def merge(scene):
    with forked(scene.host.client_url, scene.directory / "fork.db") as fork, Client([fork.endpoint]) as client:
        client.kv.put("/app/merged", "db1")
        client.kv.put(f"{PREFIX}failsafe", '{"db1": "-"}')
        scene.write("db1", OLD_PATRONI, client)
    scene.write_present()
    scene.run("restore", scene.directory / "fork.db", "--merge")
    return True


def web_ui(scene):
    scene.write_present()
    with balsadm_ui(scene.directory, "-C", scene.name, "--allow-changes", "--user", ROOT_LOGIN) as pages:
        headers = {"cookie": pages.log_in(), "origin": pages.address.rstrip("/")}
        plan = html.unescape(pages.request(f"/rollback?prefix=/&to={scene.revision}", **headers).text)
        plan_id = re.search(r'name="plan" value="([^"]+)"', plan)[1]
        assert pages.request("/rollback", "POST", f"plan={plan_id}&name={scene.name}", **headers).status == 200
    return True


WAYS = {
    "restore": (restore, restore_with_leases, restore_stopped, restore_lost),
    "restore --print": (printed,),
    "restore --prefix": (prefix,),
    "restore --merge": (merge,),
    "recover quorum": (rebuild, quick_rebuild),
    "recover reset": (reset,),
    "recover data": (salvage,),
    "rollback": (rollback, rollback_of_deletion),
    "ui": (web_ui,),
}
WRITE_ONLY_V3 = (prefix, merge, rollback, rollback_of_deletion, web_ui)
LACK_V2_USERS = (quick_rebuild,)
"""The v2 API has no authentication when it runs."""
NO_WAYS = {
    *("restore --to-dir", "restore --to-file"),  # exact exports
    *("recover", "recover resume", "guard"),  # they run the commands above
    "k8s undo",  # it writes only Kubernetes' objects, as a rollback does
    *("recover member", "recover space", "recover leader", "recover abandon", "recover clean", "k8s delete"),
    *("check-disk", "protect", "restart", "secure", "upgrade", "demo"),
}
GROUPS_WITHOUT_WAYS = ("backup ", "certs ", "cluster ", "member ", "guard ", "demo ")
OPTIONS_OF_RESTORE = {
    *("at", "name", "delete-new", "without-lease", "restore-leases", "target", "target-option", "identity"),
    *("timeline", "members", "only", "gone", "ca-key", "dry-run", "yes", "accept-risk"),
}


def test_each_command_that_changes_anything_is_listed():
    commands = {name for name, command in declared().items() if command.changes}
    options = {*OPTIONS_OF_RESTORE, "help", *(flag.name for flag in common_flags())}  # inherited on first use
    commands |= {f"restore --{flag}" for flag in declared()["restore"].flags.flags.keys() - options}
    assert {name for name in commands if not name.startswith(GROUPS_WITHOUT_WAYS)} == WAYS.keys() | NO_WAYS


@pytest.mark.real
@pytest.mark.slow
@pytest.mark.long
@pytest.mark.parametrize("way", [way for ways in WAYS.values() for way in ways])
def test_a_way_back_obeys_every_rule(tmp_path, monkeypatch, way):
    monkeypatch.setattr(TIMING, "small_data_mib", 0 if way is quick_rebuild else TIMING.small_data_mib)
    monkeypatch.setattr(TIMING, "election_ttls", 0)
    size = 3 if way in (rebuild, quick_rebuild, reset) else 1
    with operated(tmp_path, "3.5", monkeypatch, "--enable-v2", size=size) as cluster:
        scene = Scene(cluster, tmp_path)
        scene.write_old()

        is_present_known = way(scene)

        values = scene.values("v3")
        assert values["/app/merged" if way is merge else "/app/data"] == "db1", "the old state is back"
        if way is not restore_with_leases:
            assert values.get("/app/lock") != "db1" and scene.mutex not in values
        assert_patroni(values, is_present_known)
        with Client([scene.host.client_url]) as guest, pytest.raises(UserEmptyError):
            guest.kv.get("/app/data")

        assert_patroni(v2_values := scene.values("v2"), is_present_known or way in WRITE_ONLY_V3)
        if way in (restore, reset):
            assert v2_values["/app/lock"] == "db2"
        if way not in LACK_V2_USERS:
            with pytest.raises(HTTPError, match="401"):
                scene.v2("/keys/app/lock", method="GET", login="")


def assert_patroni(values, is_present_known):
    keys = {key.removeprefix(PREFIX): value for key, value in values.items() if key.startswith(PREFIX)}
    if is_present_known:
        assert keys == {"initialize": "7001", "leader": "db2", "members/db2": '{"api_url": "-"}', **PRESENT_PATRONI}
    else:
        status = json.loads(keys.pop("status"))
        assert status["optime"] > 2**64 and status["balsadm"]["nodes"] == ["db1", "db2"]
        assert keys == {name: OLD_PATRONI[name] for name in ("initialize", "config")}
