"""Replacements of a member that are refused before anything is changed."""

from __future__ import annotations

import shlex
from dataclasses import replace
from types import SimpleNamespace

import pytest

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.cluster.members import MemberStatus
from balsad.balsadm.cluster.verdict import Health
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.wrong_keys import WrongKeys
from balsad.balsadm.operations.engine.gate import Disruption, require_quorum
from balsad.balsadm.operations.replacement.planner import MemberPlanner
from balsad.balsadm.operations.replacement.selection import find_member
from balsad.balsadm.survey.member_search.member_hosts import refuse_host_of_another
from balsad.balsadm.survey.situations import situations
from balsad.balsadm.survey.table.actions import RecoverMember
from balsad.balsadm.texts.commands import commands_of
from balsad.client.messages import Member, ResponseHeader, StatusResponse
from tests.kit.balsadm.surveys import RUNS, THREE, hashes, with_last


def members(count: int, *silent: int, version: str = "3.6.17") -> list[MemberStatus]:
    """m1 leads."""
    return [
        MemberStatus(
            Member(ID=at, name=f"m{at}", peerURLs=[f"http://host{at}:2380"], clientURLs=[f"http://host{at}:2379"]),
            status=None if at in silent else StatusResponse(header=ResponseHeader(), version=version, leader=1),
            health=Health.STOPPED if at in silent else Health.HEALTHY,
        )
        for at in range(1, count + 1)
    ]


@pytest.mark.parametrize("name", ["m3", "new"])
def test_the_address_of_another_member_is_refused(name: str) -> None:
    with pytest.raises(Problem, match=r"address-of-another.*other=m2"):
        find_member(members(3, 3), name, "https://host2:2380")


def test_a_member_that_was_added_but_never_started_can_be_replaced() -> None:
    seen = members(3, 3, version="3.5.1")
    seen[2].member.name = ""

    assert find_member(seen, "m3", "http://host3:2380")[0].name == "m3"


def test_the_etcd_of_another_member_is_not_stopped() -> None:
    member, others = find_member(members(3, 3), "m3")

    refuse_host_of_another(MemberHost(name="m3", client_urls=("http://host3:2379",)), member, others)
    with pytest.raises(Problem, match=r"host-of-another.*other=m2"):
        refuse_host_of_another(MemberHost(name="m3", client_urls=("http://host2:2379",)), member, others)


@pytest.mark.parametrize(("old", "new"), [("3.4.37", "3.7.0"), ("3.5.29", "3.5.30"), ("3.6.10", "3.6.11")])
def test_a_member_is_not_removed_where_etcd_would_not_add_it_again(old: str, new: str) -> None:
    """Source: etcd's change logs, pull request 21641."""
    assert find_member(members(5, 4, 5, version=new), "m4")
    assert find_member(members(5, 4, version=old), "m4")
    with pytest.raises(Problem, match=r"second-member-silent.*other=m5"):
        find_member(members(5, 4, 5, version=old), "m4")


@pytest.mark.parametrize("version", ["", "unknown", "git-9f3a"])
def test_an_unknown_release_is_not_trusted_to_add_a_member_while_another_is_down(version: str) -> None:
    assert find_member(members(5, 4, version=version), "m4")
    with pytest.raises(Problem, match=r"second-member-unknown-version.*other=m5"):
        find_member(members(5, 4, 5, version=version), "m4")


def test_a_member_that_responds_but_is_cut_off_does_not_count_for_the_quorum() -> None:
    seen = members(3)
    seen[1].health = Health.PARTITIONED

    with pytest.raises(Problem, match=r"quorum-would-be-lost.*silent=m2"):
        find_member(seen, "m3")


def test_a_name_that_two_members_share_selects_neither() -> None:
    seen = members(5, 4)
    seen[3].member.name = "m3"

    with pytest.raises(Problem, match="member-ambiguous"):
        find_member(seen, "m3")
    assert find_member(seen, "4")[0] is seen[3]


def test_the_member_that_holds_back_an_upgrade_is_neither_replaced_nor_removed() -> None:
    seen = members(3)
    seen[0].status.version = "3.5.36"

    with pytest.raises(Problem, match="member-held-back"):
        find_member(seen, "m1")
    with pytest.raises(Problem, match="member-held-back"):
        require_quorum(seen, Disruption(name="m1", removes=True))
    assert find_member(seen, "m2")


def test_a_name_stays_one_argument_of_the_next_command() -> None:
    (command,) = map(str, commands_of(Problem("restart-without-data", member="a `balsadm b`; c")))

    assert shlex.split(command) == ["balsadm", "recover", "member", "a `balsadm b`; c"]


def test_no_member_on_another_host_is_added_beside_a_loopback_peer_url() -> None:
    seen = members(1)
    seen[0].member.peerURLs[0] = "http://localhost:2380"
    planner = MemberPlanner(SimpleNamespace(recorded=()), None, None, RecoverMember("m2", "http://host2:2380"), seen)

    with pytest.raises(Problem, match="peer-url-local"):
        planner.plan(journal=None, upgraded_to="")


def test_a_member_that_runs_with_wrong_keys_from_the_leader_is_not_replaced_again() -> None:
    marked = replace(RUNS, wrong_keys=WrongKeys(is_from_leader=True))
    facts = with_last(replace(THREE, hashes=hashes(7, 7, 8)), host=marked)

    assert str(situations(facts)[0].command) == "balsadm recover reset --from m1"


@pytest.mark.parametrize("is_added", [True, False])
def test_a_running_member_is_not_replaced_by_another_server_with_its_name(is_added: bool) -> None:
    newcomer = MemberStatus(Member(ID=9, peerURLs=["http://new:2380"]), health=Health.UNSTARTED)

    with pytest.raises(Problem, match=r"name-duplicate.*listed=http://host2:2380"):
        find_member([*members(4), *[newcomer] * is_added], "m2", "http://new:2380")
    assert find_member(members(4, 2), "m2", "http://new:2380")[0].member.ID == 2
