"""The table of situations, on generated surveys of one to five members and on one example for each row."""

import itertools
import shlex
from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.unknown import Unknown
from balsad.balsadm.cli.diagnosis.doctor import say_state
from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.cluster.members import MemberStatus
from balsad.balsadm.cluster.verdict import ClusterState, Contact, Health, Probe, Progress, Read, quorum_of
from balsad.balsadm.commands import make_root
from balsad.balsadm.doctor.checks import diagnose
from balsad.balsadm.hosts.transport.interface import Refusal
from balsad.balsadm.operations.engine.gate import Disruption, require_quorum
from balsad.balsadm.survey.copies.model import CopyKind, DataCopy, Relation
from balsad.balsadm.survey.readings.cluster import CertificateFacts, Facts, KeyHash, MemberFacts, OpenRepair
from balsad.balsadm.survey.readings.host import DataState, HostAccess, HostEvidence, Obstacle, Rival
from balsad.balsadm.survey.situations import RULES, situations
from balsad.balsadm.survey.table.actions import KeepCurrent, RecoverMember, Reset, RestoreCopy, StartMembers, UnsetForce
from balsad.balsadm.survey.table.blockers import after_failed_start
from balsad.balsadm.survey.table.member_condition import Answers
from balsad.balsadm.survey.table.situation import Question, SituationId
from balsad.balsadm.texts import LANGUAGES, Texts
from balsad.client.messages import Member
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
    "moved": (Health.DOWN, replace(EXAMINED, data=DataState.PRESENT, addresses=("10.1.0.9",))),
}
OTHER_STATES = {
    "refused": (Health.STOPPED, replace(STATES["denied"][1], is_refused=True)),
    "firewalled": (Health.STOPPED, replace(EXAMINED, is_running=True)),
    "unvisited": (Health.STOPPED, HostEvidence()),
    "failed": (Health.STOPPED, replace(EXAMINED, data=DataState.PRESENT, has_failed=True)),
    "misconfigured": (
        Health.STOPPED,
        replace(EXAMINED, data=DataState.PRESENT, has_failed=True, has_failed_on_settings=True),
    ),
    "short": (Health.STOPPED, replace(EXAMINED, data=DataState.PRESENT, log_end=(2, 20))),
    "long": (Health.STOPPED, replace(EXAMINED, data=DataState.PRESENT, log_end=(2, 30))),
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
    "readded": (Health.UNSTARTED, replace(EXAMINED, data=DataState.DAMAGED, installed_name="n3")),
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
            MemberFacts(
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
    return Facts(now=1000.0, state=state, members=tuple(members), **fields)


@pytest.mark.parametrize(("second", "text_id"), [("firewalled", "status.unknown"), ("stopped", "status.no-leader")])
def test_a_running_majority_that_refuses_connections_may_serve_others(second, text_id):
    context = Mock()

    say_state(context, SimpleNamespace(members=[], facts=survey("damaged", second, "firewalled")))

    assert context.output.say_in.call_args.args[1] == text_id


def test_a_rejected_members_files_are_offered_if_no_member_has_other_data():
    situation = situations(survey("empty", "empty", "foreign"))[0]

    assert (situation.command, situation.action) == ("balsadm recover --from m3", None)


@pytest.mark.parametrize("health", [Health.HUNG, Health.NO_QUORUM, Health.DOWN])
def test_a_member_that_runs_without_its_log_does_not_count_for_a_quorum(health):
    host = replace(STATES["damaged"][1], is_running=True, lacks_log=True)

    assert situations(with_last(survey("hung"), host=host, health=health))[0].id is SituationId.ONLY_DAMAGED_DATA


@pytest.mark.parametrize(
    ("revision", "count", "first"), [(10**9, 8, "balsadm recover member m3"), (20, 10, "balsadm recover --from m3")]
)
def test_the_servers_with_more_keys_of_their_own_are_advised_whatever_their_revision(revision, count, first):
    other = copy(CopyKind.MEMBER, "m3", revision, comparison=own_keys(9, count))

    assert situations(survey("up", "up", "stopped", copies=(other,)))[0].command == first


def test_a_merge_is_advised_but_never_run():
    situation = situations(survey("up", copies=(FORKED,)))[0]

    assert (situation.action, situation.otherwise) == (None, "balsadm recover --from m1")
    assert situation.way_back == "balsadm recover --from /saved.db --dry-run"


def test_the_operators_choice_overrules_the_majority_of_hashes():
    facts = survey("up", "up", "up", hashes=hashes(7, 7, 8))

    assert situations(facts, Answers(source="m3"))[0].action == Reset("m3")


def test_the_empty_db_file_of_a_failed_join_is_no_source():
    host = replace(STATES["damaged"][1], revision=1, lacks_log=True)

    assert situations(with_last(survey("damaged"), host=host))[0].id is SituationId.NO_DATA


def test_a_member_that_has_the_name_of_its_never_joined_clone_is_restarted():
    facts = survey("up", "up", "unstarted")
    clone = replace(EXAMINED, data=DataState.OUTDATED, data_of="1", installed_name="m1", stop_command="stop it")

    assert situations(with_last(facts, name="3", host=clone))[0].command == "stop it && start it"


@pytest.mark.parametrize(("state", "otherwise"), [("stopped", "balsadm recover member m3"), ("misconfigured", "")])
def test_a_member_that_exits_again_without_a_logged_cause_can_be_replaced(state, otherwise):
    assert after_failed_start(situations(survey("up", "up", state))[0], has_quorum=True).otherwise == otherwise


def test_a_wrong_setting_is_no_reason_to_replace_data():
    assert situations(survey("up", "up", "failed"))[0].otherwise == "balsadm recover member m3"
    assert situations(survey("up", "up", "misconfigured"))[0].otherwise == ""


@pytest.mark.parametrize(
    ("states", "first"),
    [
        (("short", "short", "long"), ("m1", "m3")),
        (("short", "long", "long"), ("m1", "m2", "m3")),
        (("short", "short", "short", "short", "long"), ("m1", "m2", "m5")),
        (("up", "up", "short"), ("m3",)),
    ],
)
def test_members_with_shorter_logs_get_no_quorum_of_their_own(states, first):
    assert situations(survey(*states))[0].members == first


def test_a_member_with_revisions_that_the_others_lack_is_offered_first():
    facts = survey("up", "up", "up")
    members = (facts.members[0], replace(facts.members[1], revision=110), facts.members[2])
    ahead = Rival(name="m2", endpoint="https://10.0.0.2:2379", cluster_id="c1", revision=110, is_member=True)
    facts = replace(
        facts, members=members, rivals=(ahead,), copies=(copy(CopyKind.MEMBER, "m2", 110),), recorded_id="c1"
    )

    assert situations(facts)[0].command == "balsadm recover --from m2"
    assert situations(facts, Answers(source="m2"))[0].action == Reset("m2")
    assert situations(facts, Answers(source="m1"))[0].action == RecoverMember("m2")


def test_a_cluster_that_would_lose_its_members_at_the_next_start_is_not_healthy():
    assert situations(survey("forced"))[0].action == UnsetForce("m1")


def all_surveys():
    for size in range(1, 6):
        yield from itertools.combinations_with_replacement(STATES, size)


def statuses(facts):
    def status(member):
        is_healthy = member.health is Health.HEALTHY
        probe = Probe(member_id=int(member.id), contact=Contact.REFUSED)
        if is_healthy:
            progress = Progress(leader_id=1, committed=1, applied=1)
            probe = replace(probe, contact=Contact.CONNECTED, read=Read.SERVED, progress=progress)
        return MemberStatus(Member(ID=int(member.id), name=member.name), health=member.health, probe=probe)

    return [status(member) for member in facts.members]


def test_every_survey_has_a_way_out_whose_commands_parse():
    commands = set()
    for states in all_surveys():
        situation = situations(survey(*states))[0]
        assert (situation.id == "healthy") == (set(states) == {"up"}), states
        assert situation.id == "healthy" or situation.command, states
        assert all(Texts(language)(f"situation.{situation.id}", **situation.fields) for language in LANGUAGES)
        commands |= {situation.command, situation.otherwise}
    for line in (command for command in commands if command.startswith("balsadm ")):
        command, rest = make_root().find(shlex.split(line)[1:])
        command.merged_flags.parse(rest)
        assert command.path not in ("balsadm doctor", "balsadm status"), line


@pytest.mark.parametrize("has_answers", [False, True])
def test_no_action_risks_the_quorum_or_data_that_was_not_read(has_answers):
    for states in all_surveys():
        facts, by_name = survey(*states), {f"m{number}": state for number, state in enumerate(states, 1)}
        lost = frozenset(name for name, state in by_name.items() if state in ("off", "blank"))
        situation = situations(facts, Answers(gone=lost) if has_answers else None)[0]
        action = getattr(situation.action, "arguments", ())
        if isinstance(situation.action, StartMembers):
            assert {by_name[name] for name in situation.members} <= {"stopped", "hung"}, states
        elif action[:2] in (("recover", "member"), ("member", "remove")):
            require_quorum(statuses(facts), Disruption(name=action[2], removes=True))
            assert by_name[action[2]] in ("empty", "damaged", "off", "blank"), states
        elif action:
            intact = sum(state in ("up", "stopped", "hung") for state in states)
            assert intact < quorum_of(len(states)), "a start would lose nothing"
            assert {"unmounted", "denied", "moved"}.isdisjoint(states), "their data may be the newest"
            assert bool(intact) == (action[:2] == ("recover", "quorum")), states
            assert set(action[action.index("--gone") + 1].split(",") if "--gone" in action else ()) == lost
        assert has_answers or "--gone" not in action, "only the operator declares a host lost"


def test_every_finding_of_an_outage_can_be_printed():
    for states in itertools.combinations_with_replacement(STATES | OTHER_STATES, 3):
        for finding in diagnose(survey(*states), ["no-leader", "member-down"]):
            assert finding.remedy, states
            for language, part in itertools.product(LANGUAGES, (finding, *finding.symptoms)):
                assert Texts(language).finding(part.id, part.about, part.facts)


def hashes(*values):
    return tuple(KeyHash(member=f"m{at}", revision=1, hash=value, compacted=0) for at, value in enumerate(values, 1))


def replacing(name):
    return OpenRepair(id="r", is_running=False, changed_members=frozenset({name}))


RIVAL = Rival(name="m2", endpoint="https://10.0.0.2:2379", cluster_id="c2", revision=50)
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
    (survey("short", "empty", "empty", backup_health=backups(130)), "unvisited", "recover"),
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
    (with_last(ONE_DOWN, is_zombie=True), "zombie", ONE_DOWN.etcdctl("member", "remove", "3")),
    (replace(THREE, alarms={"0": "CORRUPT"}), "corrupt", THREE.etcdctl("endpoint", "hashkv")),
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
    (with_last(THREE, host=replace(RUNS, full_disk=FULL_DISK)), "disk-full", "df"),
    (survey("up", "up", "off", repair=OpenRepair(id="r", is_running=True)), "operation-running", "status --watch"),
    (survey("up", "up", "empty", repair=OpenRepair(id="r", is_running=False)), "interrupted", "recover resume"),
    (survey("up", "stopped", "empty", repair=replacing("m3")), "stopped", "recover"),
    (survey("up", "stopped", "empty", repair=replacing("m2")), "interrupted", "recover resume"),
    (survey("up", "stopped", "up", repair=replacing("m3")), "interrupted", "recover resume"),
    (survey("up", "up", "unjoined"), "unjoined", "recover member n3 --peer-url https://10.0.0.3:2380"),
    (survey("off", "foreign", "stopped"), "two-histories", "recover --from m2"),
    (survey("up", "up", "unstarted"), "unstarted", "member remove 3 --gone"),
    (survey("up", "up", "readded"), "without-data", "recover member n3 --peer-url https://10.0.0.3:2380"),
    (survey("up", rivals=(RIVAL,)), "two-histories", "recover"),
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
    (survey("up", "up", "off"), "absent", "recover --gone m3"),
    (survey("up", "up", "blank"), "blank", "recover --gone m3"),
]


@pytest.mark.parametrize(("facts", "situation_id", "command"), EXAMPLES)
def test_each_row_has_its_way_out(facts, situation_id, command):
    situation = situations(facts)[0]

    assert (situation.id, situation.command.removeprefix("balsadm ")) == (situation_id, command)
    assert all(Texts(language)(f"situation.{situation.id}", **situation.fields) for language in LANGUAGES)


ANSWERED = [
    (survey("up", copies=(FORMER,)), Answers(source="m1"), "recover member m2 --peer-url https://10.0.0.2:2380"),
    (
        survey("up", copies=(FORMER,)),
        Answers(source="m2"),
        "recover reset --from m2 --members m1=https://10.0.0.1:2380,m2=https://10.0.0.2:2380",
    ),
    (survey("forced", copies=(FORMER,)), Answers(source="m1"), "restart m1 --unset force-new-cluster"),
    (survey("up", "up", "blank"), Answers(gone=frozenset({"m3"})), "member remove m3 --gone"),
    (survey("up", "up"), Answers(gone=frozenset({"m3"}), addresses={"m3": "new"}), "member add m3 --host new"),
    (survey("up", "up", "moved"), Answers(addresses={"m3": "10.1.0.9"}), "member move m3 --to 10.1.0.9"),
    (survey("moved"), Answers(addresses={"m1": "10.1.0.9"}), "recover quorum --members m1=https://10.1.0.9:2380"),
    (survey("up", rivals=(RIVAL,)), Answers(source="m1"), "recover reset --from m1"),
    (survey("up", "up", "ahead"), Answers(source="m1"), "recover member m3"),
    (survey("empty"), Answers(source="/backup.db"), "restore /backup.db"),
]


def test_each_situation_has_an_example_and_a_row_in_the_reference():
    examples = {situation_id for _, situation_id, _ in EXAMPLES}
    examples |= {situations(facts, answers)[0].id for facts, answers, _ in ANSWERED}
    listed = {situation_id for rules in RULES.values() for rule in rules for situation_id in rule.ids}

    assert examples == listed == set(SituationId) - {SituationId.PERSISTS}


def test_a_file_is_restored_from_its_host_or_declined():
    facts = survey("up", copies=(replace(SNAPSHOT, name="host:/saved.db", ssh="host"),))

    assert situations(facts, Answers(source="host:/saved.db"))[0].action == RestoreCopy("/saved.db", ssh="host")
    assert situations(facts, Answers(source="m1"))[0].action == KeepCurrent()


@pytest.mark.parametrize(("facts", "answers", "action"), ANSWERED)
def test_an_answer_gives_a_situation_its_action(facts, answers, action):
    assert situations(facts)[0].action is None
    assert " ".join(situations(facts, answers)[0].action.arguments) == action


def test_a_tie_between_hashes_is_left_to_the_operator():
    situation = situations(survey("up", "up", hashes=hashes(7, 8)))[0]

    assert (situation.action, situation.question) == (None, Question.AGREE)


def test_a_wrong_owner_is_corrected_before_the_chosen_history_is_installed():
    host = replace(EXAMINED, obstacle=Obstacle(id="ownership", command="chown"))
    facts = with_last(replace(ONE_DOWN, copies=(SNAPSHOT,)), host=host)

    assert situations(facts)[0].id is SituationId.WRITES_ELSEWHERE
    assert situations(facts, Answers(source=SNAPSHOT.name))[0].command == "chown"
