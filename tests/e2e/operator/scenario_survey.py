"""`balsadm recover` on thread hosts: scenes that must stay quiet, copies that it must find, and each of its actions.

A scene declares the actions that it leads to. Their real planners run, and must accept them.
"""

import gzip
import hashlib
import json
import logging
import os
import re
import shlex
import shutil
import socket
import sys
import time
import traceback
from dataclasses import replace
from functools import partial
from pathlib import Path
from random import Random
from urllib.request import urlopen

from balsad.balsadm.survey.table import actions
from tests.kit.random_operator.botched import BotchedRepair
from tests.kit.random_operator.command import KILLED, Kill, preload
from tests.kit.random_operator.operator import RandomOperator
from tests.kit.random_operator.oracle import RequestFailed, encode
from tests.kit.random_operator.thread_hosts import prepare_sandbox, thread_site
from tests.kit.waiting import wait_for_success

SCENES = {}
MEMBER = "/srv/data/member"
SNAPSHOT = "/srv/saved/nightly/etcd.db"


def scene(*action_types, size=1, has_tls=False):
    def declare(play):
        SCENES[play.__name__] = (play, action_types, size, has_tls)
        return play

    return declare


class Stage:
    def __init__(self, site):
        self.operator = RandomOperator(site, Random(0))
        self.oracle = self.operator.oracle
        self.operator.await_health()
        self._botched = BotchedRepair(self.operator, Random(0))
        self.hosts = self._botched.hosts = [site.hosts[name] for name in self.oracle.names()]
        path = Path(site.workstation.directory, "clusters.toml")
        for spare in site.hosts.keys() - set(self.oracle.names()):
            path.write_text(path.read_text().replace(f'[clusters.prod.hosts.{spare}]\nssh = "{spare}"\n', ""))
        self.write("first")

    def write(self, key, count=3):
        self._botched.serving()
        serving = sorted(self.oracle.addresses())
        for address in serving:  # an election may need several rounds
            wait_for_success(partial(self.has, key, address), (RequestFailed,))
        for number in range(count):
            self.oracle.call(serving[0], "kv/put", key=encode(key), value=encode(str(number)))
        assert all(self.has(key, address) for address in serving)

    def has(self, key, address=""):
        return "kvs" in self.oracle.call(address or self.hosts[0].address, "kv/range", key=encode(key))

    def start(self, host):
        """For a member that cannot serve."""
        host.start()
        wait_for_success(lambda: socket.create_connection((host.address, 2379)).close(), (ConnectionError,))

    def compact(self):
        address = self.hosts[0].address
        revision = self.oracle.call(address, "kv/range", key=encode("first"))["header"]["revision"]
        self.oracle.call(address, "kv/compaction", revision=revision, physical=True)

    def beat(self, count):
        """Production's load, after which no sampled write can be looked up."""
        self.write("heartbeat", count)
        self.compact()

    def restore_by_hand(self, host, snapshot, **flags):
        """The replaced data stays in `member.old`."""
        host.path("/opt/saved.db").write_bytes(snapshot)
        host.stop()
        host.path(MEMBER).rename(host.path(f"{MEMBER}.old"))
        flags |= {"name": "m1", "initial_cluster": f"m1={host.peer_url}", "initial_advertise_peer_urls": host.peer_url}
        host.restore_snapshot(str(host.path("/opt/saved.db")), str(host.path("/srv/restored")), **flags)
        host.path("/srv/restored/member").rename(host.path(MEMBER))
        host.start()

    def evidence(self):
        """The IDs of what `doctor` finds on the hosts."""
        return set(re.findall(r'"id": "(data-damaged|log-missing)"', json.dumps(self.run("doctor member-down", 1))))

    def findings(self, line, code):
        return [finding["id"] for finding in self.run(line, code)["findings"]]

    def run(self, line, code=0, on_event=None):
        operator = self.operator
        result = operator.invoke(operator.workstation, shlex.split(line), on_event or operator.control_member)
        assert result.code == code, result.log
        self.messages = {message.id for message in result.messages}
        return result.output

    def recover(self, flags="", *, steps):
        """`steps` are the first two words of each command; a start and a recorded choice have none."""
        result = self.run(f"recover --yes {flags}")["result"]
        assert [" ".join(step["command"].split()[1:3]) for step in result["steps"]] == steps

    def stops_at(self, situation, code):
        output = self.run("recover --yes", code)
        assert output["result"]["situation"] == situation
        return output["next"][0].removeprefix("balsadm ")

    def save_from_cron(self, host):
        host.path(SNAPSHOT).parent.mkdir(parents=True)
        host.path(SNAPSHOT).write_bytes(self.oracle.snapshot())
        host.write("/srv/job.sh", "touch /srv/has-run\nDIR=/srv/saved/nightly\netcdctl snapshot save $DIR/etcd.db\n")
        host.write("/etc/cron.d/nightly", "0 3 * * * root /srv/job.sh\n")

    def back_up(self):
        path = Path(self.operator.workstation.directory, "clusters.toml")
        path.with_name("target").mkdir()
        path.write_text(f'{path.read_text()}[clusters.prod.backup]\ntarget = "{path.with_name("target")}"\n')
        self.run("backup run")


@scene(size=3)
def quiet(stage):
    """Old copies of this cluster, also packed or half written, a staging cluster made of one, and a removed member."""
    first, _, removed = stage.hosts
    stage.save_from_cron(first)
    first.path(SNAPSHOT).with_name("etcd-broken.db").write_bytes(os.urandom(8224))
    saved = first.path(SNAPSHOT).read_bytes()
    first.path(f"{SNAPSHOT}.gz").write_bytes(gzip.compress(saved))
    first.path("/srv/etcd.db.part").write_bytes(saved[:16384])
    first.stop()
    shutil.copytree(first.path(MEMBER), first.path(f"{MEMBER}.old"))
    first.start()
    peer_url = f"http://{first.address}:2382"
    flags = {"name": "m1", "initial_cluster": f"m1={peer_url}", "initial_advertise_peer_urls": peer_url}
    first.restore_snapshot(str(first.path(SNAPSHOT)), str(first.path("/srv/events")), **flags)
    first.install_neighbour(f"http://{first.address}:2381", peer_url, {"initial-cluster": f"m1={peer_url}"})
    staging_write = json.dumps({"key": encode("staging")}).encode()
    wait_for_success(lambda: urlopen(f"http://{first.address}:2381/v3/kv/put", staging_write).close(), (OSError,))
    stage.write("second")
    removed.kill()
    stage.write("third")
    (listed,) = (member for member in stage.oracle.members([first.address]) if member["name"] == removed.name)
    stage.oracle.call(first.address, "cluster/member/remove", ID=listed["ID"])
    stage.recover(steps=[])
    assert "recover.unlisted" in stage.messages
    removed.power_off()
    stage.beat(5)
    stage.recover(steps=[])
    assert not first.exists("/srv/has-run")


@scene(actions.RestoreCopy)
def emptied(stage):
    """New writes pass the snapshot's revision. Afterwards, what the restore has replaced raises no alarm."""
    (host,) = stage.hosts
    stage.save_from_cron(host)
    host.erase_data()
    assert stage.stops_at("found-copy", 3) == f"recover --from m1:{SNAPSHOT}"
    host.start()
    stage.write("new", 30)
    stage.compact()
    stage.stops_at("writes-elsewhere", 1)
    packed = host.path(f"{SNAPSHOT}.gz")
    packed.write_bytes(gzip.compress(host.path(SNAPSHOT).read_bytes()))
    os.utime(packed, (time.time() + 60,) * 2)  # it was copied here after the loss
    host.path(SNAPSHOT).unlink()
    stage.run(f"{stage.stops_at('writes-elsewhere', 1)} --yes")
    assert stage.has("first")
    assert "key-loss.by-prefix" in stage.messages, "the emptied cluster's keys cannot be merged"


@scene(actions.KeepCurrent)
def emptied_on_purpose(stage):
    (host,) = stage.hosts
    stage.back_up()
    host.kill()
    host.path(MEMBER).rename(host.path(f"{MEMBER}.old"))
    host.start()
    stage.write("new", 30)
    assert "data-lost" in stage.findings("status", 1)
    stage.compact()
    copies = stage.run("recover --yes", 1)["result"]["copies"]
    assert {copy["name"] for copy in copies} == {"m1", "latest", f"m1:{MEMBER}.old"}
    stage.recover("--from m1", steps=[""])
    stage.recover(steps=[])


@scene(size=3)
def rolled_back_and_compacted(stage):
    """The oldest writes agree, and the lost ones can no longer be looked up."""
    *majority, holder = stage.hosts
    for host in majority:
        shutil.copytree(host.path(MEMBER), host.path("/opt/earlier"))
    stage.write("late")
    for host in stage.hosts:
        host.stop()
    for host in majority:
        host.erase_data()
        host.path("/opt/earlier").rename(host.path(MEMBER))
        host.start()
    stage.write("new", 30)
    stage.compact()
    stage.stops_at("two-histories", 3)
    assert stage.run(f"recover member {holder.name} --dry-run")["result"]["lost_writes"]["state"] == "some"


@scene(size=3)
def majority_reverted(stage):
    """No log, file time or sampled write shows it, but only the third member has one key."""
    *majority, holder = stage.hosts
    stage.beat(3)
    for host in majority:
        host.stop()
    earlier = {path: path.read_bytes() for host in majority for path in host.path(MEMBER).rglob("*") if path.is_file()}
    for host in majority:
        host.start()
    stage.write("late", 1)
    stage.beat(20)
    for host in (holder, *majority):
        host.stop()
    for path, content in earlier.items():
        path.write_bytes(content)
    for host in majority:
        host.start(ETCD_SNAPSHOT_COUNT="10")
    stage.write("new", 1)
    stage.beat(60)
    stage.stops_at("two-histories", 3)
    (step,) = stage.run("recover --from m1 --dry-run")["result"]["steps"]
    (lost,) = step["result"]["lost_writes"]["keys"]
    assert (lost["judgement"], lost["own"]["names"]) == ("proven", ["late"])


@scene()
def all_disks_rolled_back(stage):
    """Only a snapshot has the lost key. No file time shows the rollback, and no sampled write can be looked up."""
    (host,) = stage.hosts
    stage.beat(3)
    host.stop()
    earlier = {path: path.read_bytes() for path in host.path(MEMBER).rglob("*") if path.is_file()}
    host.start()
    stage.write("late", 1)
    stage.beat(20)
    stage.save_from_cron(host)
    os.utime(host.path(SNAPSHOT), (time.time() + 60,) * 2)
    host.stop()
    for path, content in earlier.items():
        path.write_bytes(content)
    host.start()
    stage.write("new", 1)
    stage.beat(40)
    assert stage.stops_at("writes-elsewhere", 1) == f"restore m1:{SNAPSHOT} --merge"


@scene(actions.UnsetForce)
def still_forced(stage):
    (host,) = stage.hosts
    host.write(host.settings_path, f"{host.read(host.settings_path)}\nETCD_FORCE_NEW_CLUSTER=true\n")
    stage.recover("--dry-run", steps=["restart m1"])


@scene(actions.Reset, size=3)
def forced_on_a_stale_member(stage):
    """Its heartbeats do not outweigh one key."""
    stale, *others = stage.hosts
    stage.beat(2)
    stale.stop()
    stage.write("late")
    stage.write("heartbeat")
    for host in others:
        host.kill()
    stale.write(stale.settings_path, f"{stale.read(stale.settings_path)}\nETCD_FORCE_NEW_CLUSTER=true\n")
    stale.start()
    stage.beat(40)
    assert stage.stops_at("two-histories", 3) == "recover --from m2"
    stage.recover("--from m2", steps=["recover reset"])
    assert "FORCE" not in stale.read(stale.settings_path)
    assert all(stage.has("late", host.address) for host in stage.hosts)


@scene(size=3)
def forced_apart(stage):
    """Neither the settings nor the files of the member with more writes name the one that serves."""
    stale, holder, lost = stage.hosts
    stale.stop()
    stage.write("late")
    lost.erase_data()
    holder.stop()
    alone = f"ETCD_INITIAL_CLUSTER=m2={holder.peer_url}"
    holder.write(holder.settings_path, f"{holder.read(holder.settings_path)}\n{alone}\n")
    holder.start(ETCD_FORCE_NEW_CLUSTER="true")
    stage.write("later")
    holder.stop()
    stale.start(ETCD_FORCE_NEW_CLUSTER="true")
    stage.write("new", 1)
    assert stage.stops_at("two-histories", 3) == "recover --from m2"


@scene()
def wal_dir_without_the_log(stage):
    """A salvage would do without the log."""
    (host,) = stage.hosts
    host.stop()
    host.write(host.settings_path, f"{host.read(host.settings_path)}\nETCD_WAL_DIR=/srv/wal\n")
    assert f"{MEMBER}/wal" in stage.stops_at("blocked", 3)


@scene()
def restored_under_load(stage):
    """Heartbeats and compactions hide no lost key, and a choice holds on every machine and after a rebuild."""
    (host,) = stage.hosts
    stage.beat(3)
    saved = stage.oracle.snapshot()
    stage.write("orders/lost")
    stage.beat(20)
    stage.restore_by_hand(host, saved)
    stage.write("orders/new")
    stage.beat(60)
    copies = stage.run("recover --yes", 1)["result"]["copies"]
    assert [copy["prefixes"] for copy in copies] == [[{"prefix": "orders/", "count": 1}]] * 2
    (step,) = stage.run(f"recover --from m1:{MEMBER}.old --dry-run")["result"]["steps"]
    lost = step["result"]["lost_writes"]
    assert [(keys["own"]["names"], keys["conflicts"]["names"]) for keys in lost["keys"]] == [
        (["orders/new"], ["heartbeat"])
    ]
    assert lost["members"][0]["first_revision"] == 2
    stage.recover("--from m1", steps=[""])
    stage.run("recover reset --yes")
    stage.operator.log_in(["m1"])
    stage.recover(steps=[])
    assert "copy.settled" in stage.messages


@scene()
def damaged_beside_a_declined_copy(stage):
    """That copy has more keys and a higher revision, but the operator has chosen against it."""
    (host,) = stage.hosts
    saved = stage.oracle.snapshot()
    stage.write("orders/undone", 9)
    stage.restore_by_hand(host, saved)
    stage.write("first", 0)
    stage.recover("--from m1", steps=[""])
    host.stop()
    shutil.rmtree(host.path(f"{MEMBER}/wal"))
    stage.recover("--dry-run", steps=["recover data"])


@scene()
def job_finished_after_a_migration(stage):
    """A restore that has lost the key would look the same."""
    (host,) = stage.hosts
    stage.write("jobs/1", 1)
    stage.beat(3)
    stage.restore_by_hand(host, stage.oracle.snapshot())
    stage.beat(3)
    stage.oracle.call(host.address, "kv/deleterange", key=encode("jobs/1"))
    stage.beat(3)
    (loss,) = stage.run("recover")["result"]["possible_losses"]
    assert (loss["name"], loss["keys"]["names"]) == (f"m1:{MEMBER}.old", ["jobs/1"])
    assert "copy.unproven" in stage.messages
    stage.recover(f"--from m1:{MEMBER}.old --dry-run", steps=[f"restore m1:{MEMBER}.old"])
    stage.recover("--from m1", steps=[""])
    assert "possible_losses" not in stage.run("recover")["result"]


@scene()
def rebuilt_beside_other_files(stage):
    """A rebuild settles the files whose keys its plan or `recover` has stated, and no other."""
    (host,) = stage.hosts
    saved = stage.oracle.snapshot()
    stage.write("orders/old", 5)
    stage.restore_by_hand(host, saved)
    stage.write("orders/new", 1)
    host.path("/opt/saved.db").write_bytes(stage.oracle.snapshot())
    stage.write("first", 1)
    stage.save_from_cron(host)
    stage.run(f"restore {host.path('/opt/saved.db')} --yes")
    assert [copy["name"] for copy in stage.run("recover", 1)["result"]["copies"]] == ["m1", f"m1:{MEMBER}.old"]
    stage.run(f"recover --from {host.path('/opt/saved.db')} --yes")
    assert {"copy.given-up", "copy.merge"} <= stage.messages


@scene(size=3)
def restored_apart(stage):
    """Without --initial-cluster, there are three clusters with the same IDs. An old directory has a key of its own."""
    saved = stage.oracle.snapshot()
    stage.write("orders/old", 5)
    for host in stage.hosts:
        host.stop()
    shutil.copytree(stage.hosts[0].path(MEMBER), stage.hosts[0].path("/opt/earlier"))
    for host in stage.hosts:
        host.erase_data()
    for host in stage.hosts:
        host.path("/opt/saved.db").write_bytes(saved)
        host.restore_snapshot(str(host.path("/opt/saved.db")), str(host.path("/srv/restored")))
        host.path("/srv/restored/member").rename(host.path(MEMBER))
        host.start()
    stage.write("first", 0)
    stage.oracle.call(stage.hosts[1].address, "kv/put", key=encode("apart"))
    assert stage.stops_at("two-histories", 3) == "recover --from m2"
    stage.hosts[0].path("/opt/earlier").rename(stage.hosts[0].path(f"{MEMBER}.old"))
    output = stage.run("recover --from m2 --yes")
    assert [step["command"].split()[2] for step in output["result"]["steps"]] == ["reset"]
    assert {"copy.given-up", "copy.merge"} <= stage.messages
    stage.run(f"restore m1:{MEMBER}.old --merge --yes")
    assert all(stage.has(key, host.address) for key in ("orders/old", "apart") for host in stage.hosts)


@scene(size=3)
def one_log_and_other_keys(stage):
    """The hosts were restored from different snapshots of the same revision."""
    stage.write("orders/a", 1)
    saved = stage.oracle.snapshot()
    other = saved[:-32].replace(b"orders/a", b"orders/b")
    members = ",".join(f"{host.name}={host.peer_url}" for host in stage.hosts)
    for host in stage.hosts:
        host.erase_data()
    for host, snapshot in zip(stage.hosts, (saved, saved, other + hashlib.sha256(other).digest()), strict=True):
        host.path("/opt/saved").write_bytes(snapshot)
        flags = {"name": host.name, "initial_cluster": members, "initial_advertise_peer_urls": host.peer_url}
        host.restore_snapshot(str(host.path("/opt/saved")), str(host.path("/srv/restored")), **flags)
        host.path("/opt/saved").unlink()
        host.path("/srv/restored/member").rename(host.path(MEMBER))
        host.start()
    stage.beat(20)
    stage.stops_at("two-histories", 3)
    for source, lost_key in (("m1", "orders/b"), ("m3", "orders/a")):
        (step,) = stage.run(f"recover --from {source} --dry-run")["result"]["steps"]
        lost = step["result"]["lost_writes"]
        assert (lost["state"], lost["keys"][0]["own"]["names"]) == ("some", [lost_key])


@scene()
def restored_with_a_bump(stage):
    (host,) = stage.hosts
    stage.write("second")
    saved = stage.oracle.snapshot()
    stage.write("late")
    stage.write("first", 1)  # its older value in the cluster proves the loss
    stage.save_from_cron(host)
    stage.restore_by_hand(host, saved, bump_revision=10**9, mark_compacted=True)
    stage.write("new", 1)
    assert stage.stops_at("writes-elsewhere", 1) == f"restore m1:{MEMBER}.old --merge"
    shutil.rmtree(host.path(f"{MEMBER}.old"))
    assert stage.stops_at("writes-elsewhere", 1) == f"restore m1:{SNAPSHOT} --merge"
    assert "copy.skipped" not in stage.messages, "that snapshot was saved just before the restore"
    stage.run(f"restore m1:{SNAPSHOT} --merge --yes")
    stage.oracle.call(host.address, "kv/deleterange", key=encode("late"))
    stage.recover(steps=[])
    assert "copy.settled" in stage.messages
    host.erase_data()
    stage.run(f"restore {host.path('/opt/saved.db')} --yes")
    # The choice was lost with the data, and this plan could not state the keys of the newer snapshot.
    assert stage.stops_at("writes-elsewhere", 1) == f"recover --from m1:{SNAPSHOT}"
    assert "copy.skipped" not in stage.messages


@scene()
def renamed_db_and_earlier_data_dir(stage):
    (host,) = stage.hosts
    host.stop()
    shutil.copytree(host.path(MEMBER), host.path("/opt/etcd/old/member"))
    shutil.copy(host.path(f"{MEMBER}/snap/db"), host.path("/srv/just in case"))
    host.path(f"{MEMBER}/snap/db").rename(host.path(f"{MEMBER}/snap/db.bak"))
    shutil.rmtree(host.path(f"{MEMBER}/wal"))
    host.start()
    stage.write("new")
    copies = stage.run("recover --yes", 1)["result"]["copies"]
    paths = ("/opt/etcd/old/member", f"{MEMBER}/snap/db.bak", "/srv/just in case")
    assert {copy["name"] for copy in copies} == {"m1", *(f"m1:{path}" for path in paths)}
    stage.run(f"recover --yes --from m1:{MEMBER}/snap/db.bak")
    assert stage.has("first")


@scene(size=3)
def wrong_peer_url_and_lost_data(stage):
    """A replacement at the listed URL would never join."""
    first, _, lost = stage.hosts
    lost.erase_data()
    stage.write("second")
    (listed,) = (member for member in stage.oracle.members([first.address]) if member["name"] == lost.name)
    stage.oracle.call(first.address, "cluster/member/update", ID=listed["ID"], peerURLs=[lost.client_url])
    assert stage.run("recover --yes", 3)["result"]["situation"] == "blocked"


@scene()
def backups_without_the_cluster_file(stage):
    timer = stage.hosts[0].path("/etc/systemd/system/timers.target.wants/balsad-backup-prod.timer")
    timer.parent.mkdir()
    timer.touch()
    stage.operator.log_in(["m1"])
    stage.recover(steps=[])
    assert "copy.skipped" in stage.messages


@scene()
def only_log_deleted(stage):
    (host,) = stage.hosts
    shutil.rmtree(host.path(f"{MEMBER}/wal"))
    stage.stops_at("only-log-deleted", 3)
    host.path("/opt/saved.db").write_bytes(stage.oracle.snapshot())
    stage.run(f"restore {host.path('/opt/saved.db')} --yes")
    assert stage.has("first")


@scene(size=3)
def newer_backup(stage):
    stale, *others = stage.hosts
    stale.stop()
    stage.write("late")
    stage.back_up()
    for host in others:
        host.erase_data()
    (step,) = stage.run("recover --dry-run")["result"]["steps"]
    assert (step["command"], step["result"]["lost_writes"]["members"]) == ("balsadm restore latest", [])
    assert "backups-have-more" in [finding["id"] for finding in stage.run("recover quorum --dry-run")["findings"]]


@scene(size=3)
def all_damaged(stage):
    stale, *others = stage.hosts
    stale.stop()
    os.truncate(stale.path(f"{MEMBER}/snap/db"), 12288)
    stage.write("late")
    for host in others:
        host.stop()
        shutil.rmtree(host.path(f"{MEMBER}/wal"))
    (step,) = stage.run("recover --dry-run")["result"]["steps"]
    assert step["command"] == "balsadm recover data --from m2"
    assert stage.messages & {"loss.history", "loss.unexamined", "loss.incomplete"} == {"loss.incomplete"}
    assert stage.evidence() == {"data-damaged", "log-missing"}


@scene(actions.RenewCertificates, actions.SalvageData, has_tls=True)
def damaged_and_expired(stage):
    """The salvage loses nothing, so --yes is enough."""
    (host,) = stage.hosts
    host.kill()
    os.truncate(host.path(f"{MEMBER}/snap/db"), 12288)
    host.issue_certificate(days=-1)
    stage.recover(steps=["certs renew", "recover data"])
    assert stage.has("first")


@scene(actions.Resume, actions.Abandon, has_tls=True)
def expired_during_a_rebuild(stage):
    def kill_after_start(kind, subject):
        result = stage.operator.control_member(kind, subject)
        if kind == "start":
            raise Kill
        return result

    (host,) = stage.hosts
    stage.run("recover reset --yes", KILLED, kill_after_start)
    host.kill()
    stage.recover("--gone m1 --dry-run", steps=["recover abandon"])
    host.issue_certificate(days=-1)
    stage.start(host)
    stage.recover(steps=["certs renew", "recover resume"])


@scene(actions.RecoverMember, size=3)
def rebuild_cut_off_before_the_cluster_file(stage):
    def kill_after_start(kind, subject):
        result = stage.operator.control_member(kind, subject)
        if kind == "start":
            raise Kill
        return result

    (survivor, *others), workstation = stage.hosts, stage.operator.workstation
    old_id = int(stage.oracle.call(survivor.address, "kv/range", key=encode("first"))["header"]["cluster_id"])
    path = Path(workstation.directory, "clusters.toml")
    path.write_text(path.read_text().replace("[clusters.prod]\n", f'[clusters.prod]\nid = "{old_id:x}"\n'))
    for host in others:
        host.erase_data()
    survivor.stop()
    stage.operator.workstation = replace(workstation, timing=f"{workstation.timing},small_data_mib=0")
    stage.run("recover quorum --yes", KILLED, kill_after_start)
    wait_for_success(partial(stage.has, "first"), (RequestFailed,))
    stage.run("recover abandon --yes")
    stage.recover(steps=["recover member", "recover member"])
    assert all(stage.has("first", host.address) for host in stage.hosts)
    assert f"{old_id:x}" not in path.read_text()


@scene(actions.RecoverQuorum)
def mistyped_member(stage):
    (host,) = stage.hosts
    stage.oracle.call(host.address, "cluster/member/add", peerURLs=[f"http://{host.address}:2830"])
    host.stop()
    stage.start(host)
    stage.run(f"{stage.stops_at('unstarted-voters', 3)} --yes")
    assert "rebuild.kept" in stage.messages and not stage.messages & {"quorum.startable", "loss.unexamined"}
    assert stage.has("first")


@scene(actions.RecoverMember, size=3)
def majority_restarted_empty(stage):
    *emptied_hosts, holder = stage.hosts
    holder.stop()
    for host in emptied_hosts:
        host.erase_data()
    for host in emptied_hosts:
        host.start()
    stage.write("new", 30)
    (listed,) = (member for member in stage.oracle.members([stage.hosts[0].address]) if "clientURLs" not in member)
    refusal = stage.run(f"member remove {int(listed['ID']):x} --gone --yes", 3)
    assert refusal["findings"][0]["id"] == "remove-has-writes"
    assert stage.stops_at("two-histories", 3) == "recover --from m3"
    stage.recover("--from m1", steps=["recover member"])
    assert listed["ID"] not in [member["ID"] for member in stage.oracle.members()]


@scene(actions.StartMembers, actions.MoveToAddress, actions.RemoveLost, actions.AddOnHost, size=3)
def moved_and_lost_host(stage):
    host = stage.hosts[-1]
    host.stop()
    stage.write("second")
    assert stage.run("recover --dry-run")["result"]["situation"] == "stopped"
    host.boot_with_other_address()
    stage.recover(f"--address m3={host.other_address} --dry-run", steps=["member move"])
    host.power_off()
    stage.recover(f"--gone m3 --address m3={stage.operator.hosts['m4'].address}", steps=["member remove", "member add"])


@scene(actions.RecoverSpace)
def deleted_files_and_full_disk(stage):
    (host,) = stage.hosts
    stage.oracle.snapshot()  # commits the pending batch, which could need a new page
    host.set_disk_full(True)
    stage.stops_at("disk-full", 3)
    host.set_disk_full(False)
    host.path(f"{MEMBER}/snap/db").unlink()
    stage.recover("--dry-run", steps=["recover space"])


def main():
    directory, failed = Path(sys.argv[2]), []
    logging.disable()  # the members' logs
    preload()
    prepare_sandbox(directory)
    for name in sys.argv[1].split("+"):
        play, _, size, has_tls = SCENES[name]
        (directory / name).mkdir()
        began = time.time()
        try:
            with thread_site(directory / name, Random(0), size, "3.6", has_tls) as site:
                play(Stage(site))
        except Exception:
            print(traceback.format_exc(-3))
            failed.append(name)
        print(f"scene {name}: {'failed' if name in failed else 'passed'} ({time.time() - began:.1f} s)", flush=True)
    return f"failed: {failed}" if failed else 0


if __name__ == "__main__":
    sys.exit(main())
