"""Surveys as plain values, and at least one example of each situation with its first command."""

from dataclasses import replace
from types import SimpleNamespace

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.unknown import Unknown
from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.cluster.progress_record import Setback
from balsad.balsadm.cluster.verdict import ClusterState, Health, quorum_of
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.tls_move import TlsMove
from balsad.balsadm.hosts.transport.interface import Refusal
from balsad.balsadm.hosts.wrong_keys import WrongKeys
from balsad.balsadm.survey.member_files.data_position import DataPosition
from balsad.balsadm.survey.readings.cluster import CertificateFacts, Facts, KeyHash, OpenRepair, Server
from balsad.balsadm.survey.readings.copies import CopyKind, DataCopy, Relation
from balsad.balsadm.survey.readings.corrections import Correction
from balsad.balsadm.survey.readings.host import (
    Bootstrap,
    DataState,
    HostAccess,
    HostEvidence,
    Obstacle,
    RejectedClients,
    Restarts,
    SecondCluster,
)
from balsad.balsadm.survey.readings.rebuild import (
    RetiredBecause,
    RetiredServer,
    UnfinishedRebuild,
    WaitingHost,
    WaitingMember,
)
from tests.kit.balsadm.compared_copies import own_keys

EXAMINED = HostEvidence(access=HostAccess.EXAMINED, host="host", data_dir="/data")
UNMOUNTED = Obstacle(id="unmounted", command="mount /data", facts={"source": "/dev/sdb", "origin": "/etc/fstab"})
STATES = {
    "up": (Health.HEALTHY, replace(EXAMINED, is_running=True)),
    "stopped": (Health.STOPPED, replace(EXAMINED, data=DataState.PRESENT, revision=90)),
    "hung": (Health.HUNG, replace(EXAMINED, is_running=True)),
    "empty": (Health.STOPPED, replace(EXAMINED, data=DataState.MISSING)),
    "damaged": (Health.STOPPED, replace(EXAMINED, data=DataState.DAMAGED, revision=80)),
    "unmounted": (Health.STOPPED, replace(EXAMINED, obstacle=UNMOUNTED)),
    "off": (Health.DOWN, HostEvidence(access=HostAccess.UNREACHABLE, host="host")),
    "blank": (Health.STOPPED, HostEvidence(access=HostAccess.BLANK, host="host")),
    "denied": (Health.STOPPED, HostEvidence(access=HostAccess.DENIED, host="host", command="ssh host true")),
    "moved": (Health.DOWN, replace(EXAMINED, data=DataState.PRESENT, addresses_after_move=("10.1.0.9",))),
}
CORRECTION = Correction(
    host=MemberHost(name="m3", ssh="host"), settings=(("listen-peer-urls", "https://0.0.0.0:2380"),)
)
FIRST_SETTINGS = {"initial-cluster-state": "new", "initial-cluster": "m1=URL", "initial-cluster-token": "s3cret"}
BOOTSTRAP = Bootstrap(
    values=FIRST_SETTINGS,
    places=dict.fromkeys(FIRST_SETTINGS, "/etc/etcd.env"),
    start_command="systemctl start --no-block etcd",
    stop_command="systemctl stop etcd",
    reset_command="reset it",
)
FIRST_LOG = DataPosition(name="m1", cluster_id=1, term=1, index=3, db_revision=1)
OTHER_STATES = {
    "new": (Health.STOPPED, replace(EXAMINED, data=DataState.MISSING, bootstrap=BOOTSTRAP)),
    "forming": (Health.HUNG, replace(EXAMINED, is_running=True, bootstrap=BOOTSTRAP, position=FIRST_LOG, log_index=3)),
    "refused": (Health.STOPPED, replace(STATES["denied"][1], is_refused=True)),
    "firewalled": (Health.STOPPED, replace(EXAMINED, is_running=True)),
    "unvisited": (Health.STOPPED, HostEvidence()),
    "failed": (Health.STOPPED, replace(EXAMINED, data=DataState.PRESENT, has_failed=True)),
    "misconfigured": (
        Health.STOPPED,
        replace(EXAMINED, data=DataState.PRESENT, has_failed=True, has_failed_on_settings=True),
    ),
    "short": (Health.STOPPED, replace(EXAMINED, data=DataState.PRESENT, log_index=20)),
    "long": (Health.STOPPED, replace(EXAMINED, data=DataState.PRESENT, log_index=30)),
    "forced": (Health.HEALTHY, replace(EXAMINED, is_running=True, forces_new_cluster=True)),
    "unlogged": (
        Health.HEALTHY,
        replace(EXAMINED, is_running=True, deleted_path="/data/member/wal"),
    ),
    "rekeyed": (Health.STOPPED, HostEvidence(access=HostAccess.CHANGED_KEY, command="ssh-keygen -R host")),
    "k3s": (Health.STOPPED, HostEvidence(access=HostAccess.UNMANAGED, reason="k3s")),
    "cut-off": (Health.PARTITIONED, replace(EXAMINED, is_running=True)),
    "unstarted": (Health.UNSTARTED, HostEvidence(access=HostAccess.BLANK, host="host")),
    "unjoined": (Health.UNSTARTED, replace(EXAMINED, data=DataState.MISSING, installed_name="n3")),
    "foreign": (Health.STOPPED, replace(EXAMINED, data=DataState.OUTDATED, data_of="ff", revision=500)),
    "unrestored": (Health.DOWN, replace(EXAMINED, is_running=True, data=DataState.OUTDATED, data_of="ff")),
    "readded": (Health.UNSTARTED, replace(EXAMINED, data=DataState.DAMAGED, installed_name="n3")),
    "misfed": (Health.STOPPED, replace(EXAMINED, wrong_keys=WrongKeys(is_from_leader=True))),
    "miscopied": (Health.STOPPED, replace(EXAMINED, wrong_keys=WrongKeys(is_from_leader=False))),
    "ahead": (Health.STOPPED, replace(EXAMINED, data=DataState.PRESENT, revision=500)),
}


def copy(kind, name, revision, relation=Relation.DIVERGED, **fields):
    fields.setdefault("comparison", own_keys(0, 5))
    return DataCopy(kind=kind, name=name, revision=revision, relation=relation, **{"path": name, **fields})


def backups(revision):
    return SimpleNamespace(latest_revision=revision, target="/backups", stored_ms=1000, is_of_other_cluster=False)


def with_last(facts, **fields):
    return replace(facts, members=(*facts.members[:-1], replace(facts.members[-1], **fields)))


def survey(*states, **fields):
    has_quorum = sum(map(states.count, ("up", "forced", "unlogged"))) >= quorum_of(len(states))
    members = []
    for number, state in enumerate(states, 1):
        health, host = (STATES | OTHER_STATES)[state]
        responds = state in ("up", "cut-off", "forced", "unlogged")
        members.append(
            Server(
                name=f"m{number}",
                id=str(number),
                peer_urls=(f"https://10.0.0.{number}:2380",),
                client_urls=(f"https://10.0.0.{number}:2379",),
                health=Health.NO_QUORUM if responds and not has_quorum else health,
                role="follower" if responds else "no-answer",
                revision=100 if responds else 0,
                cluster_id="c1" if responds else "",
                start="start it",
                host=host,
            )
        )
    state = ClusterState.DEGRADED if has_quorum else ClusterState.NO_QUORUM
    ahead = (member for member in members if member.host.revision == 500)
    fields.setdefault("copies", tuple(copy(CopyKind.MEMBER, member.name, 500) for member in ahead))
    fields.setdefault("are_copies_read", True)
    return Facts(now=1000.0, state=state, members=tuple(members), **fields)


def hashes(*values):
    return tuple(KeyHash(member=f"m{at}", revision=1, hash=value, compacted=0) for at, value in enumerate(values, 1))


def replacing(name):
    return OpenRepair(id="r", is_running=False, changed_members=frozenset({name}))


RIVAL = SecondCluster(name="m2", endpoint="https://10.0.0.2:2379", cluster_id="c2", revision=50)
AHEAD = tuple(replace(RIVAL, name=name, cluster_id="c1", is_member=True) for name in ("m1", "m2"))
EXPIRED = (CertificateFacts(about="m1", expires_at=1.0),)
THREE = survey("up", "up", "up")
ONE_DOWN = survey("up", "up", "stopped")
RUNS = replace(EXAMINED, is_running=True, log_command="show log")
SNAPSHOT = copy(CopyKind.SNAPSHOT, "/saved.db", 120, Relation.AHEAD)
FORKED = copy(CopyKind.SNAPSHOT, "/saved.db", 50, comparison=own_keys(9, 40))
UNREAD = copy(CopyKind.SNAPSHOT, "/saved.db", 120, Relation.UNKNOWN, comparison=None, unknown=Unknown("no space"))
FORMER = copy(CopyKind.UNLISTED, "m2", 120, peer_url="https://10.0.0.2:2380")
SCALED = Finding(id="scaled-down", remedy="kubectl scale", facts={"members": "m2, m3"})
FULL_DISK = Obstacle(id="disk-full", command="df", facts={"path": "/data", "free": "0 B"})
CLONE = replace(EXAMINED, data=DataState.OUTDATED, data_of="2", stop_command="stop it")
ORIGINAL = replace(THREE.members[1], name="2")


def half_rebuilt(*hosts, **more):
    """m1 serves alone. The further members wait, and their hosts are in these states."""
    waiting = tuple(WaitingMember(name=f"m{n}", peer_url=f"URL{n}", host=host) for n, host in enumerate(hosts, 2))
    rebuild = UnfinishedRebuild(operation="stamp", machine="m1", cluster_id="b", waiting=waiting)
    return survey("up", unfinished_rebuild=replace(rebuild, **more))


RETIRED = RetiredServer(name="m2", peer_url="URL2", reason=RetiredBecause.UNKNOWN)
EXAMPLES = [
    (THREE, "healthy", ""),
    (replace(THREE, copies=(replace(SNAPSHOT, is_settled=True),)), "healthy", ""),
    (replace(THREE, has_errors=True), "unexplained", ""),
    (Facts(now=0), "not-found", ""),
    (Facts(now=0, endpoints=("host:2379",), refused_access=Refusal("ssh host id")), "no-access", "ssh host id"),
    (survey("stopped", endpoints=("host:2379",), refused_access=Refusal("ssh host id")), "no-access", "ssh host id"),
    (survey("up", "up", "refused", repair=replacing("m3")), "no-access", "ssh host true"),
    (survey("up", "up", "refused", repair=replacing("m2")), "interrupted", "recover resume"),
    (Facts(now=0, local_obstacle="No file."), "not-startable", ""),
    (survey("up", "up", "off", repair=replacing("m3")), "interrupted-absent", "recover resume"),
    (survey("up", "off", "off", replica_findings=(SCALED,)), "scaled-down", "kubectl scale"),
    (survey("up", copies=(FORMER,)), "two-histories", "recover --from m2"),
    (survey("up", copies=(SNAPSHOT,)), "writes-elsewhere", "recover --from /saved.db"),
    (survey("stopped", copies=(SNAPSHOT,)), "writes-elsewhere", "recover --from /saved.db"),
    (survey("up", copies=(FORKED,)), "writes-elsewhere", "restore /saved.db --merge"),
    (survey("stopped", copies=(FORKED,)), "stopped", "recover"),
    (survey("stopped", copies=(replace(SNAPSHOT, is_settled=True),)), "stopped", "recover"),
    (survey("up", copies=(replace(FORKED, is_trusted=False),)), "writes-elsewhere", "recover --from m1"),
    (survey("empty", copies=(replace(SNAPSHOT, is_trusted=False),)), "no-data", "recover --from FILE"),
    (survey("up", copies=(UNREAD,)), "uncompared", "diff --from /saved.db"),
    (survey("up", copies=(replace(UNREAD, unknown=Unknown("", True)),)), "uncompared", "recover --user root"),
    (
        survey("up", copies=(replace(SNAPSHOT, comparison=own_keys(30, 1, None), relation=Relation.PREDECESSOR),)),
        "writes-elsewhere",
        "recover --from /saved.db",
    ),
    (survey("empty", copies=(SNAPSHOT,)), "found-copy", "recover --from /saved.db"),
    (survey("up", "empty", "empty", backup_health=backups(130)), "more-elsewhere", "restore latest"),
    (survey("up", "empty", "empty", backup_health=backups(100)), "majority-without-data", "recover quorum"),
    (survey("up", "off", "off", backup_health=backups(130)), "majority-absent", "recover --gone m2,m3"),
    (survey("short", "empty", "empty", backup_health=backups(130), are_copies_read=False), "unvisited", "recover"),
    (survey("empty", backup_health=backups(130), are_copies_read=False), "unvisited", "recover"),
    (
        survey("damaged", "damaged", copies=(copy(CopyKind.MEMBER, "m2", 95, is_damaged=True),)),
        "only-damaged-data",
        "recover data --from m2",
    ),
    (survey("damaged", certificates=EXPIRED), "certificates", "certs renew"),
    (survey("up", "unstarted"), "unstarted-voters", "recover quorum"),
    (with_last(survey("up", "up", "unstarted"), host=HostEvidence()), "unvisited", "recover"),
    (with_last(replace(ONE_DOWN, members=(ORIGINAL, ONE_DOWN.members[2])), host=CLONE), "clone", "stop it && start it"),
    (with_last(THREE, host=replace(RUNS, skips_entries=True, stop_command="stop it")), "skips-writes", "stop it"),
    (with_last(ONE_DOWN, host=HostEvidence(access=HostAccess.UNCLEAR)), "unclear", "start it"),
    (with_last(ONE_DOWN, host=HostEvidence(access=HostAccess.UNCLEAR), start=""), "unclear-start", "recover member m3"),
    (with_last(ONE_DOWN, host=replace(EXAMINED, is_pod=True, log_command="kubectl logs")), "pod", "kubectl logs"),
    (with_last(ONE_DOWN, host=RUNS), "not-listening", "show log"),
    (with_last(THREE, health=Health.TLS_REJECTED), "rejected", "certs"),
    (with_last(THREE, health=Health.LAGGING), "lagging", "top --once"),
    (
        with_last(THREE, health=Health.ACCESS_DENIED),
        "access-denied",
        THREE.etcdctl("endpoint", "status", endpoints=["https://10.0.0.3:2379"]),
    ),
    (with_last(ONE_DOWN, is_zombie=True), "zombie", "member remove 3 --gone"),
    (
        with_last(
            replace(ONE_DOWN, members=tuple(replace(m, version="3.6.18") for m in ONE_DOWN.members)), is_zombie=True
        ),
        "zombie",
        "recover reset --members m1=https://10.0.0.1:2380,m2=https://10.0.0.2:2380",
    ),
    (replace(THREE, alarms={"0": "CORRUPT"}), "corrupt", THREE.etcdctl("endpoint", "hashkv")),
    (survey("up", "up", "misfed"), "incomplete-log", "recover reset"),
    (survey("up", "up", "miscopied"), "without-data", "recover member m3"),
    (survey("up", "up", hashes=hashes(7, 8)), "divergent-tie", "recover member m2"),
    (survey("forced"), "forced", "restart m1 --unset force-new-cluster"),
    (
        survey("unlogged"),
        "only-log-deleted",
        survey("up").etcdctl("snapshot", "save", "./rescued.db") + " && balsadm restore ./rescued.db",
    ),
    (
        survey("up", removed_here=KnownMember(name="m2", peer_urls=("URL",))),
        "removed",
        "recover member m2 --peer-url URL",
    ),
    (half_rebuilt(WaitingHost.READY, WaitingHost.READY), "unfinished-rebuild", "recover"),
    (half_rebuilt(WaitingHost.UNCONFIRMED), "unfinished-rebuild", "recover member m2 --peer-url URL2"),
    (half_rebuilt(WaitingHost.LOST), "unfinished-rebuild", "recover --gone m2"),
    (survey("up", retired_here=RETIRED), "removed", "recover member m2 --peer-url URL2"),
    (with_last(THREE, host=replace(RUNS, full_disk=FULL_DISK)), "disk-full", "df"),
    (
        with_last(THREE, host=replace(RUNS, restarts=Restarts(cause="killed", log_command="show log"))),
        "restarting",
        "show log",
    ),
    (
        with_last(THREE, host=replace(RUNS, rejected_clients=RejectedClients(cause="expired", command="show log"))),
        "clients-rejected",
        "show log",
    ),
    (
        replace(THREE, setback=Setback(unit="revision", present=2, earlier=501, seen_at="")),
        "went-back",
        "recover --from FILE",
    ),
    (replace(THREE, unpromoted=("m3",)), "unpromoted", "recover member m3"),
    (replace(THREE, tls_move=TlsMove(closes=False)), "unfinished-tls", "secure"),
    (replace(THREE, tls_move=TlsMove(closes=True)), "unfinished-tls", "secure --close"),
    (replace(survey("up", "up", "stopped"), corrections=(CORRECTION,)), "wrong-settings", "recover"),
    (survey("forming", "new", "new"), "unformed", BOOTSTRAP.start_command),
    (survey("up", "up", "off", repair=OpenRepair(id="r", is_running=True)), "operation-running", "status --watch"),
    (survey("up", "up", "empty", repair=OpenRepair(id="r", is_running=False)), "interrupted", "recover resume"),
    (survey("up", "stopped", "empty", repair=replacing("m3")), "stopped", "recover"),
    (survey("up", "stopped", "empty", repair=replacing("m2")), "interrupted", "recover resume"),
    (survey("up", "stopped", "up", repair=replacing("m3")), "interrupted", "recover resume"),
    (survey("up", "up", "unjoined"), "unjoined", "recover member n3 --peer-url https://10.0.0.3:2380"),
    (survey("off", "foreign", "stopped"), "two-histories", "recover --from m2"),
    (survey("up", "up", "unstarted"), "unstarted", "member remove 3 --gone"),
    (survey("up", "up", "readded"), "without-data", "recover member n3 --peer-url https://10.0.0.3:2380"),
    (survey("up", second_clusters=(RIVAL,), are_copies_read=False), "two-histories", "recover"),
    (survey("up", "up", "ahead"), "two-histories", "recover --from m3"),
    (survey("up", "up", "moved"), "address-changed", "recover --address m3=10.1.0.9"),
    (survey("moved", "off", "off"), "address-changed", "recover --address m1=10.1.0.9,m2=ADDRESS,m3=ADDRESS"),
    (survey("cut-off", "cut-off", "cut-off", certificates=EXPIRED), "certificates", "certs renew"),
    (survey("stopped", "stopped", "empty"), "stopped", "recover"),
    (survey("up", "up", "failed"), "failed", "recover"),
    (survey("up", "unmounted", "empty"), "blocked", "mount /data"),
    (survey("up", "unvisited", "unvisited"), "unvisited", "recover"),
    (survey("up", "denied", "off"), "no-access", "ssh host true"),
    (survey("up", "up", "rekeyed"), "changed-key", "ssh-keygen -R host"),
    (survey("up", "up", "k3s"), "unmanaged", "start it"),
    (survey("up", "up", "cut-off"), "partitioned", "curl -vk --max-time 5 https://10.0.0.3:2380/version"),
    (survey("up", "up", "firewalled"), "not-listening", "curl -vk --max-time 5 https://10.0.0.3:2379/version"),
    (survey("off", "off"), "out-of-reach", "recover --address m1=ADDRESS,m2=ADDRESS"),
    (survey("up", "off", "off"), "majority-absent", "recover quorum --gone m2,m3"),
    (survey("up", "off", "blank"), "majority-absent", "recover --gone m2,m3"),
    (survey("stopped", "empty", "damaged"), "majority-without-data", "recover quorum"),
    (survey("damaged", backup_health=backups(70)), "only-damaged-data", "recover data"),
    (survey("damaged", backup_health=backups(90)), "backup-only", "restore latest"),
    (survey("up", "up", "up", "unlogged", "empty"), "without-data", "recover member m5"),
    (survey("up", "up", "unlogged"), "files-deleted", "recover member m3"),
    (survey("empty", "empty", "empty"), "no-data", "recover --from FILE"),
    (survey("up", alarms={"1": "NOSPACE"}), "full", "recover space"),
    (survey("up", "up", "damaged"), "without-data", "recover member m3"),
    (survey("up", "up", "up", hashes=hashes(7, 7, 8)), "without-data", "recover member m3"),
    (survey(*["up"] * 5, hashes=hashes(7, 7, 7, 8, 8)), "without-data", "recover member m4"),
    (survey("up", "up", "up", hashes=hashes(7, 7, 8), second_clusters=AHEAD), "without-data", "recover member m3"),
    (survey("up", "up", "off"), "absent", "recover --gone m3"),
    (survey("up", "up", "blank"), "blank", "recover --gone m3"),
]
