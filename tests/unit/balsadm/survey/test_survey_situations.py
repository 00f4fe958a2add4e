"""The table of situations, on generated surveys of one to five members and on one example for each row."""

import itertools
import shlex
from dataclasses import replace

import pytest

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.stored_command import decode_advice
from balsad.balsadm.cli.diagnosis.health_report import state_headline
from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.cluster.members import MemberStatus
from balsad.balsadm.cluster.verdict import Contact, Health, Probe, Progress, Read, quorum_of
from balsad.balsadm.commands import make_root
from balsad.balsadm.doctor.checks import diagnose
from balsad.balsadm.history.comparing.comparison import compare
from balsad.balsadm.history.kubernetes.lost_objects import find_lost_objects
from balsad.balsadm.operations.engine.gate import Disruption, require_quorum
from balsad.balsadm.survey.readings.copies import CopyKind
from balsad.balsadm.survey.readings.host import (
    DataState,
    HostAccess,
    HostEvidence,
    MisplacedData,
    Obstacle,
    SecondCluster,
)
from balsad.balsadm.survey.situations import RULES, situations
from balsad.balsadm.survey.table.actions import KeepCurrent, RecoverMember, Reset, RestoreCopy, StartMembers, UnsetForce
from balsad.balsadm.survey.table.best_source import ON_OTHER_CONTROL_PLANE
from balsad.balsadm.survey.table.blockers import after_failed_start
from balsad.balsadm.survey.table.member_condition import Answers
from balsad.balsadm.survey.table.situation import Question, SituationId
from balsad.balsadm.texts import LANGUAGES, Texts
from balsad.client.messages import Member
from tests.kit.balsadm.compared_copies import own_keys
from tests.kit.balsadm.key_histories import History
from tests.kit.balsadm.surveys import (
    CLONE,
    CORRECTION,
    EXAMINED,
    EXAMPLES,
    FORKED,
    FORMER,
    ONE_DOWN,
    OTHER_STATES,
    RIVAL,
    SNAPSHOT,
    STATES,
    copy,
    hashes,
    survey,
    with_last,
)


@pytest.mark.parametrize(("second", "text_id"), [("firewalled", "status.unknown"), ("stopped", "status.no-leader")])
def test_a_running_majority_that_refuses_connections_may_serve_others(second, text_id):
    assert state_headline("prod", survey("damaged", second, "firewalled"), []).note.text_id == text_id


@pytest.mark.parametrize(("second", "text_id"), [("unrestored", "status.unknown"), ("foreign", "status.no-leader")])
def test_a_silent_majority_that_runs_on_other_data_may_serve_others(second, text_id):
    assert state_headline("prod", survey("stopped", second, "unrestored"), []).note.text_id == text_id


def test_a_rejected_members_files_are_offered_if_no_member_has_other_data():
    situation = situations(survey("empty", "empty", "foreign"))[0]

    assert (str(situation.command), situation.action) == ("balsadm recover --from m3", None)


@pytest.mark.parametrize("health", [Health.HUNG, Health.NO_QUORUM, Health.DOWN])
def test_a_member_that_runs_without_its_log_does_not_count_for_a_quorum(health):
    host = replace(STATES["damaged"][1], is_running=True, lacks_log=True)

    assert situations(with_last(survey("hung"), host=host, health=health))[0].id is SituationId.ONLY_DAMAGED_DATA


@pytest.mark.parametrize(
    ("revision", "count", "first"), [(10**9, 8, "balsadm recover member m3"), (20, 10, "balsadm recover --from m3")]
)
def test_the_servers_with_more_keys_of_their_own_are_advised_whatever_their_revision(revision, count, first):
    other = copy(CopyKind.MEMBER, "m3", revision, comparison=own_keys(9, count))

    assert str(situations(survey("up", "up", "stopped", copies=(other,)))[0].command) == first


def test_each_member_whose_manifest_was_moved_gets_its_command():
    facts = survey("up", "stopped", "stopped")
    up, *stopped = facts.members
    moved = [
        replace(member, host=HostEvidence(access=HostAccess.UNCLEAR, command=f"ssh {member.name} mv"))
        for member in stopped
    ]

    assert situations(replace(facts, members=(up, *moved)))[0].command == "ssh m2 mv; ssh m3 mv"


def test_a_merge_is_advised_but_never_run():
    situation = situations(survey("up", copies=(FORKED,)))[0]

    assert (situation.action, str(situation.otherwise)) == (None, "balsadm recover --from m1")
    assert str(situation.way_back) == "balsadm recover --from /saved.db --dry-run"


def test_a_full_database_is_treated_before_a_merge_is_offered():
    assert situations(survey("up", copies=(FORKED,), alarms={"1": "NOSPACE"}))[0].id is SituationId.FULL


def test_single_objects_are_offered_instead_of_a_merge_of_kubernetes_data():
    web, dropped = b"/registry/deployments/default/web", b"/registry/deployments/default/dropped"
    shared = History().write(dict.fromkeys([b"/registry/namespaces/kube-system", web, dropped], b"old"))
    lost = shared.fork().write({web: b"new spec", dropped: None})
    for name in (b"namespaces/shop", b"secrets/shop/a", b"secrets/default/b", b"pods/default/p", b"leases/default/l"):
        lost.write({b"/registry/" + name: b"new"})
    comparison = compare(shared.fork().write(dict.fromkeys([web, dropped], b"new status")).keys(), lost.keys())

    situation = situations(survey("up", copies=(replace(FORKED, comparison=comparison),)))[0]

    assert str(situation.command) == "balsadm recover --from m1"
    assert str(situation.otherwise) == "balsadm recover --from /saved.db --dry-run"
    assert situation.objects.commands("/saved.db") == {
        "objects.missing": [
            decode_advice("balsadm k8s undo namespaces shop --at /saved.db"),
            decode_advice("balsadm k8s undo secrets b -n default --at /saved.db"),
        ],
        "objects.changed": [decode_advice("balsadm rollback /registry/deployments/default/web --to /saved.db")],
    }


def test_the_objects_of_an_emptied_control_plane_are_no_versions_of_the_clusters():
    system, default = b"/registry/namespaces/kube-system", b"/registry/namespaces/default"
    cluster = History().write({default: b"first"}).write({system: b"first"})
    emptied = (
        History().write({system: b"again"}).write({default: b"again"}).write({b"/registry/secrets/default/a": b""})
    )

    objects = find_lost_objects(compare(cluster.keys(), emptied.keys()))

    assert (objects.missing, objects.changed) == (("/registry/secrets/default/a",), ())


def test_a_control_plane_that_knows_no_other_member_asks_for_another_host():
    host = replace(STATES["damaged"][1], revision=1, lacks_log=True)

    situation = situations(with_last(survey("damaged", load_balancer="k8s.example:6443"), host=host))[0]

    assert (situation.command, situation.question) == (ON_OTHER_CONTROL_PLANE, Question.NONE)
    assert str(situation.otherwise) == "balsadm recover --from FILE"


@pytest.mark.parametrize("is_marked", [True, False], ids=["merged", "given up by a rebuild"])
def test_a_merged_copy_can_still_be_chosen(is_marked):
    facts = survey("up", copies=(replace(FORKED, comparison=None, is_settled=True, is_marked=is_marked),))

    assert situations(facts)[0].id is SituationId.HEALTHY
    assert isinstance(situations(facts, Answers(source="/saved.db"))[0].action, RestoreCopy) is is_marked


def test_the_operators_choice_overrules_the_majority_of_hashes():
    facts = survey("up", "up", "up", hashes=hashes(7, 7, 8))

    assert situations(facts, Answers(source="m3"))[0].action == Reset("m3")


def test_the_empty_db_file_of_a_failed_join_is_no_source():
    host = replace(STATES["damaged"][1], revision=1, lacks_log=True)

    assert situations(with_last(survey("damaged"), host=host))[0].id is SituationId.NO_DATA


def test_a_member_that_has_the_name_of_its_never_joined_clone_is_restarted():
    facts = survey("up", "up", "unstarted")
    clone = replace(EXAMINED, data=DataState.OUTDATED, data_of="1", installed_name="m1", stop_command="stop it")

    assert str(situations(with_last(facts, name="3", host=clone))[0].command) == "stop it && start it"


def test_the_original_is_not_restarted_while_the_leader_follows_the_log_of_its_clone():
    facts = survey("up", "up", "unstarted")
    led = replace(facts, members=(replace(facts.members[0], role="leader"), *facts.members[1:]))
    clone = replace(CLONE, installed_name="m2", is_running=True)

    assert str(situations(with_last(led, name="3", host=clone))[0].command) == "stop it"
    assert str(situations(with_last(facts, name="3", host=clone))[0].command) == "stop it && start it"


@pytest.mark.parametrize(("state", "otherwise"), [("stopped", "balsadm recover member m3"), ("misconfigured", "")])
def test_a_member_that_exits_again_without_a_logged_cause_can_be_replaced(state, otherwise):
    assert str(after_failed_start(situations(survey("up", "up", state))[0], has_quorum=True).otherwise) == otherwise


def test_a_wrong_setting_is_no_reason_to_replace_data():
    assert str(situations(survey("up", "up", "failed"))[0].otherwise) == "balsadm recover member m3"
    assert str(situations(survey("up", "up", "misconfigured"))[0].otherwise) == ""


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
    ahead = SecondCluster(name="m2", endpoint="https://10.0.0.2:2379", cluster_id="c1", revision=110, is_member=True)
    facts = replace(
        facts, members=members, second_clusters=(ahead,), copies=(copy(CopyKind.MEMBER, "m2", 110),), recorded_id="c1"
    )

    assert str(situations(facts)[0].command) == "balsadm recover --from m2"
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
        assert situation.id == "healthy" or str(situation.command), states
        assert all(Texts(language)(f"situation.{situation.id}", **situation.fields) for language in LANGUAGES)
        commands |= {str(situation.command), str(situation.otherwise)}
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


@pytest.mark.long
def test_every_finding_of_an_outage_can_be_printed():
    for states in itertools.combinations_with_replacement(STATES | OTHER_STATES, 3):
        for finding in diagnose(survey(*states), ["no-leader", "member-down"]):
            assert str(finding.remedy), states
            for language, part in itertools.product(LANGUAGES, (finding, *finding.symptoms)):
                assert Texts(language).finding(part.id, part.about, part.facts)


@pytest.mark.parametrize(("facts", "situation_id", "command"), EXAMPLES)
def test_each_row_has_its_way_out(facts, situation_id, command):
    situation = situations(facts)[0]

    assert (situation.id, str(situation.command).removeprefix("balsadm ")) == (situation_id, command)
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
    (survey("up", second_clusters=(RIVAL,)), Answers(source="m1"), "recover reset --from m1"),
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
    assert " ".join(situations(facts, answers)[0].action.line.words) == action


def test_a_member_whose_own_data_is_in_another_directory_is_left_to_the_operator():
    host = replace(STATES["empty"][1], misplaced_data=MisplacedData(path="/old", cause="set", places="/etc/etcd.env"))

    situation = situations(with_last(ONE_DOWN, host=host))[0]

    assert situation.action is None
    assert (str(situation.command), str(situation.otherwise)) == ("balsadm recover", "balsadm recover member m3")


def test_a_tie_between_hashes_is_left_to_the_operator():
    situation = situations(survey("up", "up", hashes=hashes(7, 8)))[0]

    assert (situation.action, situation.question) == (None, Question.AGREE)


def test_a_wrong_owner_is_corrected_before_the_chosen_history_is_installed():
    host = replace(EXAMINED, obstacle=Obstacle(id="ownership", command="chown"))
    facts = with_last(replace(ONE_DOWN, copies=(SNAPSHOT,)), host=host)

    assert situations(facts)[0].id is SituationId.WRITES_ELSEWHERE
    assert str(situations(facts, Answers(source=SNAPSHOT.name))[0].command) == "chown"


def test_no_merge_is_advised_beside_a_second_cluster():
    first, *_ = situations(survey("up", copies=(FORKED,), second_clusters=(RIVAL,)), Answers())

    assert (first.id, str(first.command)) == (SituationId.TWO_HISTORIES, "balsadm recover --from /saved.db")


def test_a_dropped_member_is_one_situation_on_its_host_and_with_the_cluster_file():
    facts = replace(survey("up"), are_copies_read=True, has_errors=True)
    missing = Finding(id="members-missing", remedy=RecoverMember("m2", "URL").line, facts={"members": "m2, m3"})

    (on_host,) = situations(replace(facts, removed_here=KnownMember(name="m2", peer_urls=("URL",))))
    (with_file,) = situations(replace(facts, missing_members=missing))
    (uncompared,) = situations(replace(facts, missing_members=missing, are_copies_read=False))

    assert (with_file.id, with_file.command, with_file.action) == (on_host.id, on_host.command, None)
    assert uncompared.id is SituationId.UNEXPLAINED


@pytest.mark.parametrize(
    "facts",
    [
        *(survey(state, "up", "up") for state in ("stopped", "off", "empty", "damaged")),
        survey("up", "up", "up", alarms={"1": "NOSPACE"}),
    ],
)
def test_a_serving_member_is_corrected_after_the_repairs_that_its_restart_needs(facts):
    assert situations(replace(facts, corrections=(CORRECTION,))) == situations(facts)


def test_a_serving_member_is_corrected_together_with_one_that_its_correction_starts():
    first = replace(CORRECTION, host=replace(CORRECTION.host, name="m1"))

    way_out, *_ = situations(survey("stopped", "up", "up", corrections=(first, CORRECTION)))

    assert way_out.action.started == ("m1", "m3")
