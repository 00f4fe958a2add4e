"""The recorded outages. Each breaks a serving cluster of three members, and says what `recover --dry-run` must find."""

from collections.abc import Callable
from dataclasses import dataclass

from tests.kit.installations.catalog import INSTALLATIONS


@dataclass(frozen=True)
class Scene:
    installation: str
    cause: Callable
    """Gets the `Stage` of __main__.py."""
    situation: str
    repair: str
    """The command whose plan is shown, without `balsadm`; empty if the operator must act."""
    flags: str = ""
    follows: bool = False
    """Whether it continues the previous scene. Otherwise it begins with a new cluster."""
    starts_member: bool = False
    """Whether balsadm verifies data with a member in its own process. Such a test is no unit test."""


SCENES = {}


def scene(situation, repair="", **more):
    def declare(cause):
        SCENES[cause.__name__.replace("_", "-")] = Scene("autobase", cause, situation, repair, **more)
        return cause

    return declare


def _damage_last(stage):
    stage.damage(stage.m3)


def _damage_second(stage):
    stage.damage(stage.m2)
    stage.await_no_quorum()


def _erase_two(stage):
    stage.erase(stage.m2, stage.m3)
    stage.await_no_quorum()


for _name in INSTALLATIONS:
    SCENES[f"{_name}-damaged-member"] = Scene(_name, _damage_last, "without-data", "recover member m3")
    _is_restarted = _name == "kubeadm"  # its kubelet would start an emptied member at once
    SCENES[f"{_name}-lost-majority"] = Scene(
        _name,
        _damage_second if _is_restarted else _erase_two,
        "majority-without-data",
        "recover quorum",
        follows=True,
        starts_member=True,
    )


@scene("healthy")
def healthy(stage):
    pass


@scene("stopped", follows=True)
def one_stopped(stage):
    stage.stop(stage.m3)


@scene("stopped", follows=True)
def all_stopped(stage):
    stage.stop(stage.m1, stage.m2)


@scene("blocked", follows=True)
def data_of_root(stage):
    stage.m1.run(f"chown -R root: {stage.data_dir}/member")
    stage.start(stage.m2, stage.m3)
    stage.fail_to_start(stage.m1)


@scene("blocked", follows=True)
def unreadable_key(stage):
    stage.m1.run(f"chown -R etcd: {stage.data_dir}/member && chown root: {stage.installation.key}")
    stage.fail_to_start(stage.m1)


@scene("blocked", follows=True)
def port_taken(stage):
    stage.m1.run(f"chown etcd: {stage.installation.key}")
    stage.m1.run("systemd-run --unit=web python3 -m http.server 2380")
    stage.m1.wait("ss -ltn | grep -q :2380")
    stage.fail_to_start(stage.m1)


@scene("blocked", follows=True)
def missing_program(stage):
    stage.m1.run(f"systemctl stop web; mv {stage.installation.program} /mnt/etcd")
    stage.fail_to_start(stage.m1)


@scene("blocked", follows=True)
def unmounted_disk(stage):
    stage.m1.run(f"mv /mnt/etcd {stage.installation.program}; mv {stage.data_dir}/member /mnt")
    stage.m1.run(f"echo '/dev/vdb {stage.data_dir} ext4 defaults,nofail 0 2' >> /etc/fstab")


@scene("without-data", "recover member m1", follows=True)
def emptied_member(stage):
    stage.m1.run("sed -i /vdb/d /etc/fstab; rm -rf /mnt/member")
    stage.fail_to_start(stage.m1)


@scene("stopped")
def hung_member(stage):
    stage.m3.run(f"kill -STOP {stage.m3.member_pid()}")
    stage.write()


@scene("absent", follows=True)
def host_off(stage):
    stage.stop(stage.m3)
    stage.m3.disconnect()


@scene("absent", "member remove m3 --gone", flags="--gone m3", follows=True)
def host_gone(stage):
    pass


@scene("majority-absent", follows=True)
def two_hosts_off(stage):
    stage.stop(stage.m2)
    stage.m2.disconnect()
    stage.await_no_quorum()


@scene("majority-without-data", "recover quorum --gone m2,m3", flags="--gone m2,m3", follows=True, starts_member=True)
def two_hosts_gone(stage):
    pass


@scene("without-data", "recover member m3")
def log_deleted(stage):
    stage.stop(stage.m3)
    stage.m3.run(f"rm -r {stage.data_dir}/member/wal")
    stage.fail_to_start(stage.m3)


@scene("no-data", follows=True)
def all_data_lost(stage):
    stage.erase(*stage.members)


@scene("backup-only", "restore latest", starts_member=True)
def only_a_backup(stage):
    stage.cluster.balsadm("backup", "run", codes=(0,))
    stage.erase(*stage.members)


@scene("found-copy")
def only_a_snapshot(stage):
    stage.save_snapshot(stage.m1, "/var/backups/etcd-snapshot.db")
    stage.erase(*stage.members)


@scene("full", "recover space")
def database_full(stage):
    stage.fill()


@scene("two-histories", starts_member=True)
def forced_new_cluster(stage):
    """m1 has taken writes alone, and the other two have continued without it."""
    stage.stop(*stage.members)
    stage.change_settings(stage.m1, "ETCD_FORCE_NEW_CLUSTER=true")
    stage.start(stage.m1)
    stage.write(stage.m1)
    stage.stop(stage.m1)
    stage.start(stage.m2, stage.m3)
    stage.write(stage.m2)


@scene("wrong-settings", "recover")
def wrong_listen_address(stage):
    stage.stop(stage.m3)
    stage.change_settings(stage.m3, "ETCD_LISTEN_PEER_URLS=https://127.0.0.1:2380")
    stage.start(stage.m3)
    stage.write()


@scene("unstarted")
def added_and_never_started(stage):
    stage.add_member("m4")


@scene("files-deleted", "recover space --keep all")
def database_deleted_while_running(stage):
    stage.m3.run(f"rm {stage.data_dir}/member/snap/db")


@scene("healthy")
def removed_by_hand(stage):
    stage.remove_member(stage.m3)


@scene("certificates", "certs renew")
def expired_certificate(stage):
    stage.expire_certificate(stage.m3)
