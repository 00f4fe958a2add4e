"""The table of situations, on generated surveys of one to five members and on one example for each row."""

import itertools
import shlex
from dataclasses import replace
from types import SimpleNamespace

import pytest

from balsad.balsadm.cluster.members import MemberStatus
from balsad.balsadm.cluster.verdict import ClusterState, Contact, Health, Probe, Progress, Read, quorum_of
from balsad.balsadm.commands import make_root
from balsad.balsadm.doctor.checks import diagnose
from balsad.balsadm.operations.engine.gate import Disruption, require_quorum
from balsad.balsadm.survey.evidence import DataState, HostAccess, HostEvidence, Obstacle, Rival
from balsad.balsadm.survey.facts import CertificateFacts, Facts, KeyHash, MemberFacts, OpenRepair
from balsad.balsadm.survey.situations import START, Answers, Question, situations
from balsad.balsadm.texts import LANGUAGES, Texts
from balsad.client.messages import Member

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
        replace(EXAMINED, is_running=True, deleted_path="/data/member/wal", recreation="balsadm recover member m3"),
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
    return Facts(now=1000.0, state=state, members=tuple(members), **fields)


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


def test_a_running_member_with_writes_that_the_leader_lacks_is_another_history():
    facts = survey("up", "up", "ahead")
    *serving, stuck = (replace(member, term=3) for member in facts.members)

    def way_out(last_term):
        host = replace(stuck.host, is_running=True, log_end=(last_term, 600))
        return situations(replace(facts, members=(*serving, replace(stuck, health=Health.LAGGING, host=host))))[0].id

    assert (way_out(2), way_out(3)) == ("two-histories", "lagging")


def test_a_member_with_revisions_that_the_others_lack_is_offered_first():
    facts = survey("up", "up", "up")
    members = (facts.members[0], replace(facts.members[1], revision=110), facts.members[2])
    ahead = Rival(name="m2", endpoint="https://10.0.0.2:2379", cluster_id="c1", revision=110, is_member=True)
    facts = replace(facts, members=members, rivals=(ahead,), recorded_id="c1")

    assert situations(facts)[0].command == "balsadm recover --from m2"
    assert situations(facts, Answers(source="m2"))[0].action == ("recover", "reset", "--from", "m2")
    assert situations(facts, Answers(source="m1"))[0].action == ("recover", "member", "m2")


def test_a_cluster_that_would_lose_its_members_at_the_next_start_is_not_healthy():
    assert situations(survey("forced"))[0].action == ("restart", "m1", "--unset", "force-new-cluster")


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
def test_each_action_meets_the_preconditions_of_its_planner(has_answers):
    for states in all_surveys():
        facts, by_name = survey(*states), {f"m{number}": state for number, state in enumerate(states, 1)}
        lost = frozenset(name for name, state in by_name.items() if state in ("off", "blank"))
        situation = situations(facts, Answers(gone=lost) if has_answers else None)[0]
        action = situation.action
        if action == START:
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


@pytest.mark.parametrize(
    ("facts", "situation_id", "command"),
    [
        (survey("up", "up", "off", repair=OpenRepair(id="r", is_running=True)), "operation-running", "status --watch"),
        (survey("up", "up", "empty", repair=OpenRepair(id="r", is_running=False)), "interrupted", "recover resume"),
        (survey("up", "stopped", "empty", repair=replacing("m3")), "stopped", "recover"),
        (survey("up", "stopped", "empty", repair=replacing("m2")), "interrupted", "recover resume"),
        (survey("up", "stopped", "up", repair=replacing("m3")), "interrupted", "recover resume"),
        (survey("up", "up", "unjoined"), "unjoined", "recover member n3 --peer-url https://10.0.0.3:2380"),
        (survey("off", "foreign", "stopped"), "two-histories", "recover --from m2"),
        (survey("up", "up", "unstarted"), "unstarted", "member remove 3 --gone"),
        (survey("up", "up", "readded"), "without-data", "recover member n3 --peer-url https://10.0.0.3:2380"),
        (survey("up", rivals=(RIVAL,)), "two-histories", "recover --from m1"),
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
        (survey("off", "off"), "out-of-reach", "recover --address m1=ADDRESS,m2=ADDRESS"),
        (survey("up", "off", "off"), "majority-absent", "recover quorum --gone m2,m3"),
        (survey("up", "off", "blank"), "majority-absent", "recover --gone m2,m3"),
        (survey("stopped", "empty", "damaged"), "majority-without-data", "recover quorum"),
        (survey("damaged", backup_health=SimpleNamespace(latest_revision=70)), "only-damaged-data", "recover data"),
        (survey("damaged", backup_health=SimpleNamespace(latest_revision=90)), "backup-only", "restore latest"),
        (survey("up", "up", "up", "unlogged", "empty"), "without-data", "recover member m5"),
        (survey("up", "up", "unlogged"), "files-deleted", "recover member m3"),
        (survey("empty", "empty", "empty"), "no-data", "recover --from FILE"),
        (survey("up", alarms={"1": "NOSPACE"}), "full", "recover space"),
        (survey("up", "up", "damaged"), "without-data", "recover member m3"),
        (survey("up", "up", "up", hashes=hashes(7, 7, 8)), "without-data", "recover member m3"),
        (survey("up", "up", "off"), "absent", "recover --gone m3"),
        (survey("up", "up", "blank"), "blank", "recover --gone m3"),
    ],
)
def test_each_row_has_its_way_out(facts, situation_id, command):
    situation = situations(facts)[0]

    assert (situation.id, situation.command.removeprefix("balsadm ")) == (situation_id, command)


@pytest.mark.parametrize(
    ("facts", "answers", "action"),
    [
        (survey("up", "up", "blank"), Answers(gone=frozenset({"m3"})), "member remove m3 --gone"),
        (survey("up", "up"), Answers(gone=frozenset({"m3"}), addresses={"m3": "new"}), "member add m3 --host new"),
        (survey("up", "up", "moved"), Answers(addresses={"m3": "10.1.0.9"}), "member move m3 --to 10.1.0.9"),
        (survey("moved"), Answers(addresses={"m1": "10.1.0.9"}), "recover quorum --members m1=https://10.1.0.9:2380"),
        (survey("up", rivals=(RIVAL,)), Answers(source="m1"), "recover reset --from m1"),
        (survey("up", "up", "ahead"), Answers(source="m1"), "recover member m3"),
        (survey("empty"), Answers(source="/backup.db"), "restore /backup.db"),
    ],
)
def test_an_answer_gives_a_situation_its_action(facts, answers, action):
    assert situations(facts)[0].action == ()
    assert " ".join(situations(facts, answers)[0].action) == action


def test_a_tie_between_hashes_is_left_to_the_operator():
    situation = situations(survey("up", "up", hashes=hashes(7, 8)))[0]

    assert (situation.action, situation.question) == ((), Question.AGREE)
