"""Each check finds its planted fault, and nothing in a healthy cluster."""

from __future__ import annotations

import shlex
import time
from collections.abc import Callable, Sequence
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest

from balsad.balsadm.backup.protection.health import BackupHealth
from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.base.unknown import Unknown
from balsad.balsadm.cluster import routes
from balsad.balsadm.cluster.metrics import Metrics
from balsad.balsadm.cluster.progress_record import Setback
from balsad.balsadm.cluster.verdict import ClusterState, Health
from balsad.balsadm.doctor.checks import CHECKS, FROM_BACKUP_TARGET, STATUS_CHECKS, diagnose
from balsad.balsadm.doctor.machine import inspect_machine
from balsad.balsadm.doctor.repair_checks import refuse_unhashed_member
from balsad.balsadm.survey.readings.cluster import (
    BackupFacts,
    CertificateFacts,
    CronLine,
    Facts,
    KeyHash,
    MachineFacts,
    OpenRepair,
    Server,
    Unread,
)
from balsad.balsadm.survey.readings.copies import CopyKind, DataCopy, Relation
from balsad.balsadm.survey.readings.host import DataState, HostAccess, HostEvidence, Obstacle, SecondCluster
from balsad.balsadm.texts import LANGUAGES, Texts
from tests.kit.balsadm.compared_copies import own_keys
from tests.kit.balsadm.sample_builder import SHORT, SLOW
from tests.kit.certs.pki import Pki

NOW = float(int(time.time()))  # `Pki` dates its certificates by the real clock.
DAY = 86400
PAGE = """# HELP etcd_server_leader_changes_seen_total The number of leader changes seen.
etcd_server_leader_changes_seen_total {changes}
etcd_debugging_mvcc_compact_revision {compacted}
process_start_time_seconds {started:.9e}
"""


def page(*, changes: int = 2, compacted: int = 480_000) -> Metrics:
    return Metrics(PAGE.format(changes=changes, compacted=compacted, started=NOW - 7200))


def member(number: int) -> Server:
    return Server(
        name=f"etcd0{number}",
        id=str(number),
        client_urls=(f"https://10.0.0.3{number}:2379",),
        peer_urls=(f"https://10.0.0.3{number}:2380",),
        endpoint=f"https://10.0.0.3{number}:2379",
        role="leader" if number == 1 else "follower",
        cluster_id="c1",
        health=Health.HEALTHY,
        leader_id=1,
        version="3.5.1",
        size=400_000_000,
        in_use=300_000_000,
        quota=2 << 30,
        revision=500_000,
        applied=600_000,
        metrics=page(),
        clock=(NOW - 0.9 + number / 10, NOW + 0.2 + number / 10),
    )


INITIAL = ",".join(f"etcd0{number}=https://10.0.0.3{number}:2380" for number in (1, 2, 3))
HEALTHY = Facts(
    now=NOW,
    title="prod",
    state=ClusterState.HEALTHY,
    recorded_id="c1",
    host_names=("etcd01",),
    endpoints=("https://10.0.0.31:2379",),
    members=(member(1), member(2), member(3)),
    has_users=False,
    hashes=tuple(KeyHash(member=f"etcd0{number}", revision=500_000, hash=7, compacted=480_000) for number in (1, 2, 3)),
    certificates=(CertificateFacts(about="etcd01", expires_at=NOW + 90 * DAY, names=("10.0.0.31",), host="10.0.0.31"),),
    backups=(
        BackupFacts(taken=NOW - 1800, state="proven", member="etcd02", size=399_999_000),
        BackupFacts(taken=NOW - DAY, state="proven", member="etcd02", size=399_900_000),
    ),
    machine=MachineFacts(
        flags={"initial-cluster": INITIAL, "name": "etcd01"},
        cron=(CronLine(path="/var/spool/cron/root", text="0 0 * * * /usr/local/scripts/etcd-backup-v3.sh"),),
    ),
)


def with_member(number: int, **changes: object) -> Facts:
    changed = [replace(peer, **changes) if peer.id == str(number) else peer for peer in HEALTHY.members]
    return replace(HEALTHY, members=tuple(changed))


def with_machine(**changes: object) -> Facts:
    assert HEALTHY.machine is not None
    return replace(HEALTHY, machine=replace(HEALTHY.machine, **changes))


def with_certificate(**changes: object) -> Facts:
    return replace(HEALTHY, certificates=(replace(HEALTHY.certificates[0], **changes),))


def with_data(directory: Path) -> Facts:
    """A data dir that was moved aside long ago, and one that was not."""
    for name in ("data", "data.20201218-1512", "data.old"):
        (directory / name / "member").mkdir(parents=True)
    return replace(HEALTHY, machine=inspect_machine(str(directory), {}, str(directory / "data"), ""))


SILENT = {"role": "no-answer", "error": "connection refused", "leader_id": 0, "health": Health.STOPPED}
DOWN = {**SILENT, "error": "timed out", "health": Health.DOWN}
WAITING = {"role": "follower", "leader_id": 0, "health": Health.NO_QUORUM}
UNMOUNTED = HostEvidence(
    access=HostAccess.EXAMINED,
    obstacle=Obstacle(id="unmounted-running", command="mount /data", facts={"source": "/dev/sdb", "origin": "fstab"}),
)
PORT_TAKEN = Finding(
    id="port-taken",
    about="other",
    remedy="systemctl disable --now etcd",
    facts={"source": "a.service", "address": "127.0.0.1:2379", "holder": "etcd.service"},
)
DATA_LOST = Finding(id="data-lost", about="prod", remedy="balsadm recover", facts={"revision": 1, "saved": 9})


def without_quorum(*members: Server, state: ClusterState = ClusterState.NO_QUORUM) -> Facts:
    return replace(HEALTHY, members=members, state=state, hashes=())


EMPTIED = (
    DataCopy(kind=CopyKind.MEMBER, name=with_member(3).members[0].name, relation=Relation.CURRENT),
    DataCopy(kind=CopyKind.SNAPSHOT, name="/saved.db", relation=Relation.PREDECESSOR, comparison=own_keys(0, 5)),
)
PLANTED: dict[str, tuple[Facts | Callable[[Path], Facts], str]] = {
    "repair-runs": (replace(HEALTHY, repair=OpenRepair(id="20261218-prod", is_running=True)), "balsadm status --watch"),
    "repair-unfinished": (
        replace(HEALTHY, repair=OpenRepair(id="20261218-prod", is_running=False)),
        "balsadm recover resume",
    ),
    "no-leader": (
        without_quorum(replace(member(1), **WAITING), *(replace(member(at), **SILENT) for at in (2, 3))),
        "balsadm recover",
    ),
    "member-down": (with_member(3, **SILENT), "balsadm recover"),
    "member-hidden": (
        with_member(3, **SILENT | {"health": Health.UNREACHABLE}),
        "https://10.0.0.33:2379/version",
    ),
    "data-elsewhere": (replace(with_member(3), copies=EMPTIED), "balsadm recover --from /saved.db"),
    "went-back": (
        replace(HEALTHY, setback=Setback(unit="revision", present=2, earlier=501, seen_at="2027-01-04T09:12:55Z")),
        "balsadm recover --from FILE",
    ),
    "caller-silent": (replace(HEALTHY, silent_callers=("http://10.0.0.9:2380",)), "balsadm recover"),
    "disk-not-mounted": (with_member(3, host=UNMOUNTED), "mount /data"),
    "port-taken": (with_machine(port_findings=(PORT_TAKEN,)), "systemctl disable"),
    "member-zombie": (with_member(3, **SILENT, is_zombie=True), "balsadm member remove 3"),
    "data-lost": (replace(HEALTHY, backup_findings=(DATA_LOST,)), "balsadm recover"),
    "backup-target-unreachable": (
        replace(HEALTHY, backups=None, unread=(Unread(source="backups", about="s3://b", reason="timed out"),)),
        "balsadm backup check",
    ),
    "alarm-space": (replace(HEALTHY, alarms={"1": "NOSPACE"}), "balsadm recover space"),
    "alarm-corrupt": (replace(HEALTHY, alarms={"3": "CORRUPT"}), "balsadm recover member etcd03"),
    "cluster-mismatch": (
        with_member(3, cluster_id="c2", role="stranger", health=Health.FOREIGN),
        "balsadm recover member etcd03",
    ),
    "hash-differs": (
        replace(HEALTHY, hashes=(*HEALTHY.hashes[:2], replace(HEALTHY.hashes[2], hash=8))),
        "balsadm recover member etcd03",
    ),
    "cert-expiry": (with_certificate(expires_at=NOW + 12 * DAY), "balsadm certs renew"),
    "ca-expiry": (replace(HEALTHY, ca_file=("ca.pem", Pki().ca(days=1))), "certs renew --ca"),
    "cert-usage": (with_certificate(is_peer=True, usages=("serverAuth",)), "balsadm certs"),
    "cert-names": (with_certificate(host="10.0.0.34", is_for_host=False), "balsadm certs renew"),
    "no-backup": (replace(HEALTHY, backups=()), "balsadm backup run"),
    "backup-old": (
        replace(HEALTHY, backups=(replace(HEALTHY.backups[0], taken=NOW - 3 * DAY),)),
        "balsadm protect",
    ),
    "backup-unproven": (
        replace(HEALTHY, backups=(replace(HEALTHY.backups[0], state="unproven"), *HEALTHY.backups[1:])),
        "balsadm backup verify --restore-test",
    ),
    "backup-same-disk": (with_machine(shares_disk=True), "balsadm protect --copy s3://BUCKET/PREFIX"),
    "space-forecast": (with_member(2, size=1_500_000_000, in_use=1_400_000_000), "balsadm recover space"),
    "open-to-all": (
        replace(
            HEALTHY,
            endpoints=(),
            members=tuple(replace(member(at), client_urls=(f"http://10.0.0.3{at}:2379",)) for at in (1, 2, 3)),
        ),
        "etcdctl user add root",
    ),
    "applied-behind": (with_member(2, applied=500_000, is_learner=True, health=Health.LAGGING), "disk-slow"),
    "disk-stalled": (replace(HEALTHY, sample=SLOW["disk-stalled"]), "dmesg"),
    "disk-slow": (replace(HEALTHY, sample=SLOW["disk-slow"]), "iostat"),
    "peer-slow": (replace(HEALTHY, sample=SLOW["peer-slow"]), "ping -c 20 -- 10.0.0.31"),
    "heavy-reader": (replace(HEALTHY, sample=SLOW["heavy-reader"]), "balsadm top"),
    "heavy-writer": (replace(HEALTHY, sample=SLOW["heavy-writer"]), "balsadm top"),
    "watch-leak": (replace(HEALTHY, sample=SLOW["watch-leak"]), "balsadm top"),
    **{id: (replace(HEALTHY, sample=sample), "balsadm ") for id, sample in SHORT.items()},
    "leader-changes": (with_member(2, metrics=page(changes=40)), "balsadm doctor disk-slow peer-slow"),
    "clock-differs": (with_member(3, clock=(NOW - 5.1, NOW - 4)), "timedatectl"),
    "learner-stuck": (with_member(3, is_learner=True, role="learner"), "etcdctl member promote 3"),
    "version-mixed": (with_member(3, version="3.4.23", start="rc-service etcd restart"), "rc-service etcd restart"),
    "url-scheme": (
        with_member(2, peer_urls=("http://10.0.0.32:2380",)),
        "balsadm secure",
    ),
    "peer-url": (with_member(3, peer_error="connection refused"), "https://10.0.0.33:2380/version"),
    "client-url-shared": (with_member(3, client_urls=member(2).client_urls), "--advertise-client-urls=https://"),
    "name-mismatch": (
        with_machine(flags={"initial-cluster": INITIAL.replace("etcd02", "etcd-m2")}),
        f"--initial-cluster={INITIAL}",
    ),
    "no-compaction": (
        replace(
            HEALTHY, hashes=(), members=tuple(replace(peer, metrics=page(compacted=-1)) for peer in HEALTHY.members)
        ),
        "--auto-compaction-retention=1h",
    ),
    "fragmented": (with_member(3, in_use=100_000_000), "balsadm recover space"),
    "cron-every-minute": (
        with_machine(cron=(CronLine(path="/var/spool/cron/root", text="* 0 * * * /usr/local/scripts/etcd-backup-v3.sh"),)),  # noqa: E501
        "0 0 * * * /usr/local/scripts/etcd-backup-v3.sh",
    ),
    "stale-dirs": (with_data, "rm -r "),
}  # fmt: skip


def test_a_healthy_cluster_has_no_findings() -> None:
    assert diagnose(HEALTHY) == []


def test_each_check_has_a_planted_fault() -> None:
    # tests/e2e/operator/on_host, test_pods_replicas.py
    elsewhere = {"repair-blocked", "flags-ignored", "pod-not-member", "scaled-down"}
    elsewhere |= {
        "member-open",
        "setting-differs",
        "setting-unapplied",
        "apiserver-few-members",
    }  # test_doctor_drift.py
    elsewhere |= {"not-enabled", "config-newer"}  # scenario_mistakes.py
    elsewhere |= {"peer-port-open"}  # test_certs_client_certificate.py
    elsewhere |= {"broken-link", "gateway-off"}  # test_survey_links.py, test_interop_gateway.py
    elsewhere.add("election-closed")  # test_restored_leases.py
    elsewhere.add("members-missing")  # test_interop_missing_members.py
    elsewhere |= {"rebuild-unfinished", "member-retired"}  # test_survey_waiting_members.py
    assert {*PLANTED, *FROM_BACKUP_TARGET, *elsewhere} == CHECKS.keys()


@pytest.mark.parametrize("id", PLANTED)
def test_a_planted_fault_is_reported_with_its_id_and_remedy(id: str, tmp_path: Path) -> None:
    planted, remedy = PLANTED[id]
    facts = planted if isinstance(planted, Facts) else planted(tmp_path)

    findings = diagnose(facts)

    assert {finding.id for finding in findings} == {id}
    assert remedy in next(str(finding.remedy) for finding in findings if finding.id == id)
    assert all(str(finding.remedy) for finding in findings)
    assert diagnose(facts, [id]) == [replace(finding, symptoms=()) for finding in findings]
    for language in LANGUAGES:
        for finding in findings:
            assert finding.about in Texts(language).finding(finding.id, finding.about, finding.facts)


def test_an_unstarted_member_is_not_offered_for_removal_before_its_host_is_examined() -> None:
    (finding,) = diagnose(with_member(3, **SILENT | {"health": Health.UNSTARTED}, client_urls=(), is_learner=True))

    assert (finding.id, finding.facts["reason"]) == ("member-down", "unstarted")
    assert str(finding.remedy) == "balsadm recover"


def test_the_id_of_an_unstarted_member_is_not_taken_for_its_name() -> None:
    unstarted = replace(member(3), name="3", health=Health.UNSTARTED, client_urls=())
    facts = replace(with_machine(flags={"initial-cluster": INITIAL}), members=(member(1), member(2), unstarted))

    assert diagnose(replace(facts, host_names=("etcd01", "etcd02", "etcd03")), ["name-mismatch"]) == []


def test_a_server_that_was_first_started_alone_is_reported_with_that_cause() -> None:
    second_cluster = SecondCluster(
        name="etcd04", endpoint="https://10.0.0.34:2379", cluster_id="c1", revision=1, is_clone=True
    )

    (finding,) = diagnose(replace(HEALTHY, second_clusters=(second_cluster,)), ["cluster-mismatch"])

    assert "initial-cluster" in Texts("en").finding(finding.id, finding.about, finding.facts)


def test_the_remedy_for_a_restored_cluster_updates_the_recorded_id() -> None:
    (finding,) = diagnose(replace(HEALTHY, recorded_id="c0"))

    assert (finding.id, str(finding.remedy)) == ("cluster-mismatch", 'id = "c1"')


def test_a_new_id_during_an_open_repair_is_not_blamed_on_a_manual_restore() -> None:
    facts = replace(HEALTHY, recorded_id="c0", repair=OpenRepair(id="20261218-prod", is_running=False))
    (finding,) = diagnose(facts, ["cluster-mismatch"])

    assert (finding.facts["variant"], str(finding.remedy)) == ("repair", "balsadm recover resume")


def test_the_remedy_for_a_foreign_endpoint_is_to_remove_it_from_the_list() -> None:
    endpoints = ("https://10.0.0.31:2379", "https://10.0.0.32:2379", "https://10.9.9.9:2379")
    (finding,) = diagnose(replace(HEALTHY, endpoints=endpoints, foreign_endpoints={endpoints[2]: "c2"}))

    assert str(finding.remedy) == (
        'endpoints = ["https://10.0.0.31:2379", "https://10.0.0.32:2379", "https://10.0.0.33:2379"]'
    )


def test_the_member_with_the_deviating_clock_is_named_even_if_it_is_the_leader() -> None:
    (finding,) = diagnose(with_member(1, clock=(NOW + 60, NOW + 61.1)))

    assert (finding.about, finding.facts) == ("etcd01", {"other": "etcd02", "seconds": 59})


def test_no_upgrade_is_advised_that_skips_a_release_series() -> None:
    findings = [finding for finding in diagnose(with_member(3, version="3.7.5")) if finding.id == "version-mixed"]

    assert [str(finding.remedy) for finding in findings] == ["balsadm upgrade --check --to 3.6"] * 2


def test_a_database_that_shrank_is_not_predicted_to_fill_up() -> None:
    """After defragmenting the growth is counted from the new size on."""
    shrank = (BackupFacts(taken=NOW - 2 * DAY, state="proven", member="etcd02", size=2_000_000_000), *HEALTHY.backups)

    assert diagnose(replace(HEALTHY, backups=shrank)) == []


@pytest.mark.parametrize(
    "facts",
    [
        # At 160 MB a day the quota would last ten days.
        with_member(2, size=560_000_000),
        # It wrote much at once and was compacted: the free pages are used before the file grows.
        replace(with_member(2, size=2_000_000_000, in_use=1_001_000_000), backups=()),
    ],
)
def test_a_burst_of_writes_is_no_trend(facts: Facts) -> None:
    assert diagnose(facts, ["space-forecast"]) == []


def test_no_advice_conflicts_with_an_unfinished_repair() -> None:
    """It removed the member and added it again: that one looks as if it had never started."""
    facts = with_member(3, **SILENT | {"health": Health.UNSTARTED}, client_urls=())
    findings = diagnose(replace(facts, repair=OpenRepair(id="20261218-prod", is_running=False)))

    assert [finding.id for finding in findings] == ["repair-unfinished", "member-down"]
    assert {str(finding.remedy) for finding in findings} == {"balsadm recover resume"}


def test_a_member_that_is_down_during_an_unfinished_repair_gets_no_repair_of_its_own() -> None:
    facts = replace(with_member(3, **SILENT), repair=OpenRepair(id="20261218-prod", is_running=False))

    (finding,) = diagnose(facts, ["member-down"])

    assert (str(finding.remedy), str(finding.otherwise)) == ("balsadm recover resume", "balsadm recover abandon")


@pytest.mark.parametrize("is_pod", [False, True])
def test_no_advice_promotes_the_learner_of_an_unfinished_repair(is_pod: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    kubectl = SimpleNamespace(typed=lambda *words: shlex.join(["kubectl", *words]))
    statefulset = SimpleNamespace(pod_named_by=lambda host: "etcd-0", settings={}, kubectl=kubectl)
    monkeypatch.setattr(routes, "selected", lambda: statefulset if is_pod else None)
    facts = with_member(3, is_learner=True)

    (usual,) = diagnose(facts, ["learner-stuck"])
    (deferred,) = diagnose(replace(facts, repair=OpenRepair(id="20261218-prod", is_running=False)), ["learner-stuck"])

    assert str(usual.remedy).endswith("member promote 3")
    assert str(deferred.remedy) == "balsadm recover resume"


@pytest.mark.parametrize("health", Health)
def test_a_member_that_skips_entries_is_reported_once(health: Health) -> None:
    facts = with_member(3, health=health, host=HostEvidence(access=HostAccess.EXAMINED, skips_entries=True))

    assert [finding.facts["state"] for finding in diagnose(facts, ["member-down"])] == ["skipping"]


def test_no_advice_resumes_a_repair_that_is_running() -> None:
    facts = with_member(3, **SILENT | {"health": Health.UNSTARTED}, client_urls=())
    findings = diagnose(replace(facts, repair=OpenRepair(id="20261218-prod", is_running=True)))

    assert {finding.id for finding in findings} == {"repair-runs", "member-down"}
    assert {str(finding.remedy) for finding in findings} == {"balsadm status --watch"}


def test_the_recorded_cluster_is_recognized_while_one_member_belongs_to_it() -> None:
    """Two lost their data, and one of them founded a cluster of its own, as kubeadm's flags say."""
    strange = replace(member(1), cluster_id="c2", role="stranger", health=Health.FOREIGN, revision=4)
    left = replace(member(3), **WAITING)
    facts = without_quorum(strange, replace(member(2), **DOWN), left)

    findings = {finding.id: finding for finding in diagnose(facts, ["cluster-mismatch", "no-leader"])}

    assert (findings["cluster-mismatch"].about, findings["cluster-mismatch"].facts["wanted"]) == ("etcd01", "c1")
    assert {str(finding.remedy) for finding in findings.values()} == {"balsadm recover quorum --gone etcd02"}


@pytest.mark.parametrize(("is_fault", "remedy"), [(True, "balsadm backup check"), (False, 'id = "c1"')])
def test_a_new_id_is_not_recorded_while_the_backups_are_unreadable(is_fault: bool, remedy: str) -> None:
    unread = Unread(source="backups", about="/backups", reason="-", is_fault=is_fault)
    (finding,) = diagnose(replace(HEALTHY, recorded_id="c0", backups=None, unread=(unread,)), ["cluster-mismatch"])

    assert str(finding.remedy) == remedy


@pytest.mark.parametrize("read_count", [0, 1, 2])
def test_an_unreadable_hash_is_not_reported_as_corruption(read_count: int) -> None:
    names = [member.name for member in HEALTHY.members]
    hashes = tuple(KeyHash(member=name, revision=5, hash=1, compacted=0) for name in names[:read_count])
    facts = replace(HEALTHY, hashes=hashes, unknown_hashes=dict.fromkeys(names[read_count:], Unknown("timed out")))

    assert diagnose(facts) == []
    assert [member.name for member in facts.unverified_members] == names[read_count:]


def test_a_failed_hash_blocks_a_rebuild_only_if_another_serving_member_has_one() -> None:
    hashes = (KeyHash(member="etcd01", revision=5, hash=1, compacted=0),)
    facts = replace(HEALTHY, hashes=hashes, unknown_hashes={"etcd02": Unknown("timed out")})
    without_quorum = tuple(replace(member, health=Health.NO_QUORUM) for member in facts.members)

    refuse_unhashed_member(replace(facts, members=without_quorum))
    refuse_unhashed_member(replace(facts, hashes=()))
    with pytest.raises(Problem) as raised:
        refuse_unhashed_member(facts)

    assert (raised.value.id, raised.value.facts["member"]) == ("keys-uncompared", "etcd02")


def test_the_id_of_a_cluster_that_restarted_empty_is_not_recorded() -> None:
    backups = tuple(replace(backup, revision=500_001) for backup in HEALTHY.backups)
    (finding,) = diagnose(replace(HEALTHY, recorded_id="c0", backups=backups), ["cluster-mismatch"])

    assert (str(finding.remedy), str(finding.otherwise)) == ("balsadm recover", 'id = "c1"')


def test_a_backup_taken_after_the_probe_does_not_suggest_an_empty_restart() -> None:
    backups = tuple(replace(backup, revision=500_001) for backup in HEALTHY.backups)
    health = BackupHealth(cluster="prod", target="/backups", revision=500_001)
    facts = replace(HEALTHY, recorded_id="c0", backups=backups, backup_health=health)

    (finding,) = diagnose(facts, ["cluster-mismatch"])

    assert str(finding.remedy) == 'id = "c1"'


def test_members_behind_a_load_balancer_are_not_reported_as_down() -> None:
    hidden = [replace(member(at), **SILENT | {"health": Health.UNREACHABLE}) for at in (2, 3)]

    assert diagnose(replace(HEALTHY, members=(member(1), *hidden), hashes=())) == []


def test_a_remedy_quotes_the_name_of_a_member() -> None:
    (finding,) = diagnose(with_member(3, **DOWN, name="$(reboot)"), ["member-down"])

    assert shlex.split(str(finding.remedy)) == ["balsadm", "recover", "--gone", "$(reboot)"]
    assert str(finding.otherwise) == "balsadm recover --address '$(reboot)=ADDRESS'"


def keys(findings: Sequence[Finding]) -> list[tuple[str, str]]:
    return [finding.key for finding in findings]


@pytest.mark.parametrize(
    "health", [Health.STOPPED, Health.DOWN, Health.HUNG, Health.PARTITIONED, Health.LAGGING, Health.TLS_REJECTED]
)
def test_an_unhealthy_member_keeps_one_identity_whatever_its_verdict(health: Health) -> None:
    noisy = replace(with_member(3, health=health, applied=1, metrics=page(changes=40)), sample=SLOW["disk-slow"])

    (finding,) = diagnose(noisy)

    assert (finding.key, finding.severity, finding.facts["state"]) == (("member-down", "etcd03"), "error", health)
    assert {"leader-changes", "disk-slow"} <= {symptom.id for symptom in finding.symptoms}
    assert all(f"finding.member-down.{health}" in Texts(language) for language in LANGUAGES)


def test_a_lost_quorum_is_one_finding_with_the_members_as_symptoms() -> None:
    (finding,) = diagnose(
        without_quorum(replace(member(1), **WAITING), *(replace(member(at), **SILENT) for at in (2, 3)))
    )

    assert finding.id == "no-leader"
    assert keys(finding.symptoms) == [("member-down", f"etcd0{number}") for number in (1, 2, 3)]


def test_a_machine_that_is_cut_off_advises_a_repair_only_if_the_hosts_are_lost() -> None:
    members = replace(member(1), **WAITING), replace(member(2), **DOWN), replace(member(3), **DOWN)

    (finding,) = diagnose(without_quorum(*members, state=ClusterState.UNKNOWN))

    assert (finding.id, finding.facts["state"]) == ("no-leader", "unknown")
    assert {str(part.remedy) for part in (finding, *finding.symptoms)} == {
        "balsadm recover quorum --gone etcd02,etcd03"
    }


def test_expired_certificates_are_one_finding_and_need_no_quorum_recovery() -> None:
    members = [replace(member(at), **SILENT | {"health": Health.TLS_REJECTED}) for at in (1, 2, 3)]
    expired = tuple(CertificateFacts(about=peer.name, expires_at=NOW - DAY, host="10.0.0.31") for peer in members)

    (finding,) = diagnose(replace(without_quorum(*members, state=ClusterState.UNKNOWN), certificates=expired))

    assert finding.key == ("cert-expiry", "etcd01")
    assert len(finding.symptoms) == 6
    assert [part for part in (finding, *finding.symptoms) if "recover" in str(part.remedy) + str(part.otherwise)] == []


def test_the_advice_for_an_open_cluster_locks_no_client_out() -> None:
    planted = PLANTED["open-to-all"][0]
    assert isinstance(planted, Facts)

    (finding,) = diagnose(planted)

    commands = [command.partition(" etcdctl ")[2] for command in str(finding.remedy).split(" && ")]
    assert commands == ["user add root", "user grant-role root root"]


@pytest.mark.parametrize("name", ["health.md", "health.zh.md"])
def test_the_guide_lists_every_check_and_verdict(name: str) -> None:
    text = (Path(__file__).parents[4] / "docs/reference" / name).read_text()

    assert [word for word in (*CHECKS, *Health) if f"`{word}`" not in text] == []


@pytest.mark.parametrize("ids", [(), STATUS_CHECKS])
@pytest.mark.parametrize("finding_id", FROM_BACKUP_TARGET)
def test_backup_health_is_part_of_doctor_and_status(finding_id: str, ids: Sequence[str]) -> None:
    finding = Finding(id=finding_id, about="prod", remedy="balsadm backup list")

    assert diagnose(replace(HEALTHY, backup_findings=(finding,)), ids) == [finding]


def test_a_full_target_explains_why_backups_are_stale() -> None:
    findings = tuple(Finding(id=name, about="prod", remedy="-") for name in ("changes-behind", "backup-target-full"))
    old = (replace(HEALTHY.backups[0], taken=NOW - 3 * DAY),)

    (finding,) = diagnose(replace(HEALTHY, backups=old, backup_findings=findings))

    assert finding.id == "backup-target-full"
    assert {symptom.id for symptom in finding.symptoms} == {"changes-behind", "backup-old"}


def test_a_member_that_is_cut_off_and_behind_the_backups_is_no_reason_to_restore() -> None:
    members = replace(member(1), **WAITING), replace(member(2), **DOWN), replace(member(3), **DOWN)
    facts = replace(without_quorum(*members, state=ClusterState.UNKNOWN), backup_findings=(DATA_LOST,))

    assert keys(diagnose(facts)) == [("no-leader", "")]


def test_status_reports_a_file_over_its_quota_before_the_next_write_raises_the_alarm() -> None:
    (finding,) = diagnose(with_member(2, quota=390_000_000, in_use=1000), STATUS_CHECKS)

    assert (finding.key, finding.severity, finding.facts["state"]) == (("space-forecast", "etcd02"), "error", "full")


@pytest.mark.parametrize("id", ["learner-stuck", "open-to-all"])
def test_each_etcdctl_command_names_the_endpoints_and_credentials(id: str) -> None:
    planted = PLANTED[id][0]
    assert isinstance(planted, Facts)

    finding, *_ = diagnose(replace(planted, credentials={"ETCDCTL_CACERT": "/my pki/ca.pem"}))

    for command in str(finding.remedy).split(" && "):
        endpoints, ca, program, *_ = shlex.split(command)
        assert endpoints.startswith("ETCDCTL_ENDPOINTS=https://10.0.0.31:2379,")
        assert (ca, program) == ("ETCDCTL_CACERT=/my pki/ca.pem", "etcdctl")


def test_a_member_without_its_data_is_not_started() -> None:
    empty = HostEvidence(access=HostAccess.EXAMINED, data=DataState.MISSING, data_dir="/var/lib/etcd")
    lost, stopped = (replace(member(at), **SILENT, host=empty) for at in (3, 2))

    (single,) = diagnose(replace(HEALTHY, members=(member(1), member(2), lost)))
    (outage,) = diagnose(without_quorum(replace(member(1), **WAITING), stopped, lost))

    assert (str(single.remedy), str(single.otherwise)) == ("balsadm recover member etcd03", "")
    assert "/var/lib/etcd" in Texts("en").finding(single.id, single.about, single.facts)
    assert (str(outage.remedy), str(outage.otherwise)) == ("balsadm recover quorum", "")


@pytest.mark.parametrize(
    "changes",
    [
        {"peer_urls": ("https://10.0.0.33:2379",)},
        {"peer_urls": ("https://10.0.0.99:2380",), "peer_error": "no route to host"},
    ],
    ids=["client-port", "other-host"],
)
def test_a_wrong_peer_url_is_found(changes: dict[str, object]) -> None:
    assert keys(diagnose(replace(with_member(3, **changes), machine=None))) == [("peer-url", "etcd03")]


def test_a_firewall_before_the_peer_ports_is_not_a_wrong_peer_url() -> None:
    members = tuple(replace(member, peer_error="connection refused") for member in HEALTHY.members)

    assert diagnose(replace(HEALTHY, members=members)) == []
    assert diagnose(with_member(3, peer_error="timed out")) == []
    assert diagnose(with_member(3, peer_error="connection refused", is_reached_by_peer=True)) == []


def test_a_shared_client_url_explains_why_a_member_is_unreachable() -> None:
    facts = with_member(3, **SILENT | {"health": Health.UNREACHABLE}, client_urls=member(2).client_urls)

    (finding,) = diagnose(facts, STATUS_CHECKS)

    assert (finding.id, keys(finding.symptoms)) == ("client-url-shared", [("member-hidden", "etcd03")])


@pytest.mark.parametrize(("host", "count"), [("etcd.example", 0), ("localhost", 1), ("0.0.0.0", 1)])
def test_all_members_may_advertise_a_load_balancer(host: str, count: int) -> None:
    members = tuple(replace(member, client_urls=(f"https://{host}:2379",)) for member in HEALTHY.members)

    assert len(diagnose(replace(HEALTHY, members=members))) == count


@pytest.mark.parametrize(
    ("url", "error", "state"),
    [
        ("https://172.17.0.2:2379", "timed out", "advertised"),
        ("https://etcd.internal:2379", "name or service not known", "advertised"),
        ("https://10.0.0.33:12379", "connection refused", "advertised"),
        ("https://10.0.0.33:2379", "timed out", None),
    ],
)
def test_a_wrong_advertised_url_is_told_apart_from_a_firewall(url: str, error: str, state: str | None) -> None:
    facts = with_member(3, health=Health.UNREACHABLE, role="no-answer", client_urls=(url,), error=error)

    (finding,) = diagnose(facts, ["member-hidden"])

    assert (finding.facts["url"], finding.facts.get("state")) == (url, state)


def test_a_stalled_disk_is_the_cause_of_its_hung_member() -> None:
    (finding,) = diagnose(replace(with_member(3, health=Health.HUNG), sample=SLOW["disk-stalled"]))

    assert (finding.id, [symptom.id for symptom in finding.symptoms]) == ("disk-stalled", ["member-down"])


def test_of_two_members_with_different_schemes_the_healthy_one_is_right() -> None:
    unstarted = replace(member(1), name="", client_urls=(), health=Health.DOWN)
    healthy = replace(member(2), peer_urls=("http://10.0.0.32:2380",))

    finding, *_ = CHECKS["url-scheme"].run(replace(HEALTHY, members=(unstarted, healthy)))

    assert str(finding.remedy).endswith("member update 1 --peer-urls=http://10.0.0.31:2380")


def test_a_member_that_does_not_report_its_used_size_is_not_fragmented():
    assert diagnose(with_member(3, in_use=0), ["fragmented"]) == []


@pytest.mark.parametrize("plain_count", [1, 2])
def test_an_unfinished_move_to_tls_gets_only_the_advice_to_finish_it(plain_count):
    def halfway(peer, is_plain):
        client_urls = (*peer.client_urls, peer.client_urls[0].replace("https:", "http:"))
        peer_url = peer.peer_urls[0].replace("https:", "http:" if is_plain else "https:")
        return replace(peer, client_urls=client_urls, peer_urls=(peer_url,))

    members = tuple(halfway(peer, index < plain_count) for index, peer in enumerate(HEALTHY.members))

    findings = diagnose(replace(HEALTHY, members=members), ["url-scheme", "open-to-all"])

    assert [str(finding.remedy) for finding in findings] == ["balsadm secure"]


def test_correcting_a_scheme_keeps_all_peer_urls():
    facts = with_member(2, peer_urls=("http://10.0.0.32:2380", "http://10.0.1.32:2380"), peer_error="EOF")

    finding, *_ = CHECKS["url-scheme"].run(facts)

    assert str(finding.remedy).endswith("--peer-urls=https://10.0.0.32:2380,https://10.0.1.32:2380")
