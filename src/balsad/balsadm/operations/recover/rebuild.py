"""Plans a new cluster for `recover quorum`, `recover reset`, `recover data` and `restore`.

_known_members   its members: --members, responding members, the recorded list, or the data on the hosts
_hosts           their hosts, all of which are stopped
_verified        the newest log whose data is complete
_carry_out       hands the plan to `runner.carry_out`
"""

from __future__ import annotations

import os
import shlex
import tempfile
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, replace

from balsad.balsadm.base.problem import REFUSED, USAGE, Problem, ignored
from balsad.balsadm.base.times import format_local_time
from balsad.balsadm.cluster.member_records import KnownMember, Membership, is_peer_url, newest
from balsad.balsadm.cluster.members import MemberStatus
from balsad.balsadm.doctor.health import refuse_expired_certificates
from balsad.balsadm.history.sources import snapshot_file
from balsad.balsadm.history.verifier import prepared_source, verify_source
from balsad.balsadm.hosts.data_transfer import HostWork
from balsad.balsadm.hosts.host import MemberHost, find_host, noted_host
from balsad.balsadm.hosts.host_script import archive_name, script_name, write_script
from balsad.balsadm.hosts.machine import on_all
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.operations.engine import runner
from balsad.balsadm.operations.engine.cluster_client import ClusterClient
from balsad.balsadm.operations.engine.journal import Journal, new_stamp
from balsad.balsadm.operations.membership.relocation import Relocation, plan_relocation
from balsad.balsadm.operations.recover.damaged_data import salvage_member
from balsad.balsadm.operations.recover.new_cluster import ClusterPlan, NewCluster, make_data
from balsad.balsadm.operations.recover.new_data import members_and_zombies, write_archives
from balsad.balsadm.operations.recover.search import HostSearch, is_outdated, newest_log, with_strays
from balsad.balsadm.operations.recover.survivors import Survivor
from balsad.client.messages import Member
from balsad.errors import RequestError


@dataclass(frozen=True, slots=True)
class _NewMembers:
    """The members of the new cluster, and what their hosts need for it."""

    names: Sequence[str]
    relocation: Relocation


def refuse_serving(context: Context, cluster: ClusterClient) -> None:
    if cluster.has_quorum():
        raise Problem("has-quorum", code=REFUSED, name=context.session.connection.title)


def from_survivors(context: Context, cluster: ClusterClient) -> None:
    """Rebuild from a surviving member, or from the source that --from names: a backup, a file or a data dir."""
    wanted = context.flags.text("from")
    if context.flags.text("print"):
        with snapshot_file(context.sources, wanted) as path:
            print_hosts(context, path)
        return
    with runner.prepared(context) as journal:
        search = HostSearch(journal.folder, journal.stamp, context.session.connection.host_settings)
        known = _known_members(context, cluster, search)
        if not wanted or wanted in known.names:
            _from_survivor(context, cluster, journal, search, known)
            return
    rebuild(context, wanted)


def _from_survivor(
    context: Context, cluster: ClusterClient, journal: Journal, search: HostSearch, known: Membership
) -> None:
    """The member with the newest data. Raises Problem."""
    _refuse_if_repair_is_wrong(context, cluster, known)
    hosts, members = _hosts(context, journal, known)
    try:
        chosen, survivors = newest_log(
            search, hosts, wanted=context.flags.text("from"), cluster_id=context.session.noted_id
        )
    except Problem as problem:
        if problem.id != "no-survivor" or len(known.members) > 1 or not _has_data(hosts[0]):
            raise
        _from_damaged(context, cluster, journal, known, hosts, members)
        return
    if not context.flags.texts("members") and is_outdated(known, chosen):
        # Another user changed the members since they were recorded: the newest data knows them.
        work = next(HostWork(host, journal.stamp) for host in hosts if host.name == chosen.name)
        reported = search.members_of(work, f"{chosen.cluster_id:x}")
        if reported is not None and _places(reported) != _places(known):
            _refuse_if_repair_is_wrong(context, cluster, reported)
            hosts, members = _hosts(context, journal, reported)
            known = reported
            chosen, survivors = newest_log(
                search, hosts, wanted=context.flags.text("from"), cluster_id=context.session.noted_id
            )
    chosen, survivors = _verified(context, cluster, search, known, hosts, chosen, survivors)
    whole = _show_logs(context, survivors, chosen)
    if not context.flags.text("from") and not context.flags.texts("members"):
        search.refuse_newer_elsewhere(chosen, hosts, [*context.session.noted, known])
    is_startable = len(whole) > len(known.members) // 2 and not members.relocation.changes
    if context.name == "recover quorum" and is_startable:
        commands = dict.fromkeys(host.start_command for host in hosts if host.name in whole)
        context.output.say("quorum.startable", members=", ".join(whole), command="; ".join(commands))
    plan = _plan(context, journal, hosts, members, source=chosen.name, is_fixed=bool(context.flags.text("from")))
    _carry_out(context, cluster, journal, replace(plan, known=known.members))


def _has_data(host: MemberHost) -> bool:
    return bool(host.machine.run(f"test ! -d {shlex.quote(host.data_dir)}/member || echo present"))


def _verified(
    context: Context,
    cluster: ClusterClient,
    search: HostSearch,
    known: Membership,
    hosts: Sequence[MemberHost],
    best: Survivor,
    survivors: Sequence[Survivor],
) -> tuple[Survivor, list[Survivor]]:
    """The first member with the best log whose data is complete, and all logs with the damage that was found.

    Raises Problem if there is none: a shorter log may lack acknowledged writes, so the user must name it.
    """
    equals = [
        survivor
        for survivor in survivors
        if (survivor.cluster_id, survivor.term, survivor.index) == (best.cluster_id, best.term, best.index)
        and context.flags.text("from") in ("", survivor.name)
    ]
    damage: dict[str, str] = {}
    for survivor in equals:
        work = next(HostWork(host, search.stamp) for host in hosts if host.name == survivor.name)
        reason = search.damage_of(work)
        if not reason or _has_intact_snapshot(cluster, survivor, known, search.folder):
            return survivor, [replace(log, reason=damage.get(log.name, log.reason)) for log in survivors]
        damage[survivor.name] = reason
    raise Problem("newest-data-damaged", code=REFUSED, member=best.name, reason=damage[best.name])


def _has_intact_snapshot(cluster: ClusterClient, log: Survivor, known: Membership, directory: str) -> bool:
    """Whether a member runs and sends a valid snapshot. A copy of its files is inconsistent while it writes."""
    urls = [url for member in known.members if member.name == log.name for url in member.client_urls]
    for url in urls:
        with tempfile.TemporaryDirectory(dir=directory) as scratch, suppress(RequestError), ignored("does-not-restore"):
            status = cluster.at(url, lambda client: client.maintenance.status(timeout=cluster.timeout_s))
            if status.header.cluster_id == log.cluster_id:
                path = os.path.join(scratch, "db")
                cluster.save(MemberStatus(Member(name=log.name), endpoint=url, status=status), path)
                verify_source(path, log.name)
                return True
    return False


def from_damaged_data(context: Context, cluster: ClusterClient) -> None:
    """Recreate the cluster from what can be salvaged of one member's data. Raises Problem."""
    with runner.prepared(context) as journal:
        search = HostSearch(journal.folder, journal.stamp, context.session.connection.host_settings)
        known = _known_members(context, cluster, search)
        _refuse_if_repair_is_wrong(context, cluster, known)
        _from_damaged(context, cluster, journal, known, *_hosts(context, journal, known))


def _from_damaged(
    context: Context,
    cluster: ClusterClient,
    journal: Journal,
    known: Membership,
    hosts: Sequence[MemberHost],
    members: _NewMembers,
) -> None:
    wanted, names = context.flags.text("from"), ", ".join(host.name for host in hosts)
    if not wanted and len(hosts) > 1:
        raise Problem("salvage-which", code=USAGE, known=names)
    host = next((host for host in hosts if wanted in ("", host.name)), None)
    if host is None:
        raise Problem("no-such-member", code=USAGE, name=wanted, known=names)
    path = salvage_member(context, HostWork(host, journal.stamp), journal)
    plan = replace(_plan(context, journal, hosts, members), known=known.members)
    _carry_out(context, cluster, journal, make_data(plan, path, host.name, journal.folder))


def _places(known: Membership) -> set[tuple[str, tuple[str, ...]]]:
    return {(member.name, member.peer_urls) for member in known.members}


def _refuse_if_repair_is_wrong(context: Context, cluster: ClusterClient, known: Membership) -> None:
    """Members that were not among the endpoints may serve, or have certificates that ended. Raises Problem."""
    asked = cluster.client.endpoints
    urls = [url for member in known.members for url in member.client_urls if url not in asked]
    if urls and context.name != "recover reset":
        cluster.follow([*asked, *urls])
        refuse_serving(context, cluster)
    statuses = [MemberStatus(Member(name=member.name, peerURLs=list(member.peer_urls))) for member in known.members]
    refuse_expired_certificates(context, cluster.client, statuses)


def rebuild(context: Context, source: str, when: str = "") -> None:
    """All members get the keys of a backup, a file or a data dir. Raises Problem."""
    try:
        with snapshot_file(context.sources, source, when) as path:
            _from_snapshot(context, path, str(context.output.result["backup"]))
    except Problem as problem:
        if problem.id == "snapshot-damaged":
            problem.code = REFUSED  # like every source that does not restore
        raise


def _from_snapshot(context: Context, snapshot: str, name: str) -> None:
    """It is restored before anything is stopped. Raises Problem."""
    in_snapshot = _members_of_source(context, snapshot)
    try:
        context.session.check_cluster()
    except Problem as problem:
        # If no member responds, that may be the reason for the rebuild.
        if problem.code == REFUSED:
            if not _is_empty_successor(context, in_snapshot):
                raise
            context.output.say("rebuild.reborn", name=context.session.connection.title, id=problem.facts["found"])
    cluster = runner.cluster_client(context, may_be_down=True)
    with runner.prepared(context) as journal:
        known = _known_members(context, cluster, in_snapshot)
        hosts, members = _hosts(context, journal, known)
        context.output.say("rebuild.snapshot", backup=name)
        try:
            plan = replace(_plan(context, journal, hosts, members), known=in_snapshot.members)
            plan = make_data(plan, snapshot, name, journal.folder)
        except Problem as problem:
            problem.code = REFUSED  # nothing was changed yet
            raise
        _carry_out(context, cluster, journal, plan)


def _members_of_source(context: Context, path: str) -> Membership:
    members, zombies = members_and_zombies(path)
    for zombie in zombies:
        context.output.find("zombie-left-out", severity="info", about=zombie.name, member_id=zombie.id)
    return members


def _is_empty_successor(context: Context, known: Membership) -> bool:
    """Whether a cluster with a new id is the one that was backed up, without its data: the same members, no keys."""
    try:
        listed = context.session.call(context.session.client.cluster.members(timeout=context.session.timeout_s)).members
        keys = context.session.call(
            context.session.client.kv.get(b"\0", from_key=True, count_only=True, timeout=context.session.timeout_s)
        ).count
    except Problem:
        return False
    return keys == 0 and {(member.name, tuple(member.peerURLs)) for member in listed} == _places(known)


def _plan(
    context: Context,
    journal: Journal,
    hosts: Sequence[MemberHost],
    members: _NewMembers,
    *,
    source: str = "",
    is_fixed: bool = False,
) -> ClusterPlan:
    return ClusterPlan(
        hosts=tuple(hosts),
        members=tuple(members.names),
        relocation=members.relocation,
        stamp=journal.stamp,
        token=f"recovered-{journal.stamp}",
        source=source,
        is_fixed=is_fixed,
        cluster_id=context.session.noted_id,
    )


def _carry_out(context: Context, cluster: ClusterClient, journal: Journal, plan: ClusterPlan) -> None:
    context.output.say("rebuild.stays-down", name=context.session.connection.title, members=", ".join(plan.members))
    runner.carry_out(context, cluster, journal, NewCluster, plan)


def _show_logs(context: Context, survivors: Sequence[Survivor], chosen: Survivor) -> list[str]:
    """Print the end of each survivor's log; returns the names of all that are of the chosen cluster. Raises Problem."""
    config, recorded = context.session.connection.cluster, context.session.noted_id
    context.output.table(
        ("member", "cluster", "log", "written", "state"),
        [_row(context, survivor, chosen) for survivor in survivors],
        header=True,
    )
    context.output.result["survivors"] = [
        {
            "name": survivor.name,
            "cluster_id": f"{survivor.cluster_id:x}",
            "term": survivor.term,
            "index": survivor.index,
        }
        for survivor in survivors
        if not survivor.reason
    ]
    if config is not None and recorded and not context.flags.text("from") and f"{chosen.cluster_id:x}" != recorded:
        facts = {"name": config.name, "noted": recorded, "found": f"{chosen.cluster_id:x}"}
        raise Problem("other-cluster", code=REFUSED, path=config.path, **facts)
    context.output.say("rebuild.kept", member=chosen.name)
    return [survivor.name for survivor in survivors if not survivor.reason and survivor.cluster_id == chosen.cluster_id]


def _row(context: Context, survivor: Survivor, chosen: Survivor) -> tuple[str, ...]:
    if survivor.reason:
        return survivor.name, "-", "-", "-", context.text("rebuild.unreadable", reason=survivor.reason)
    state = context.text("rebuild.taken") if survivor is chosen else ""
    return (
        survivor.name,
        f"{survivor.cluster_id:x}",
        f"{survivor.term}:{survivor.index}",
        format_local_time(survivor.written),
        state,
    )


# ---- members of the new cluster


def members_flag(context: Context) -> Membership:
    """--members NAME=URL,..., several URLs of one under its name again; no members if not given. Raises Problem."""
    members: dict[str, list[str]] = {}
    for entry in context.flags.texts("members"):
        name, equals, url = entry.partition("=")
        if not name or not equals or not is_peer_url(url):
            raise Problem("members-flag", code=USAGE, text=entry)
        members.setdefault(name, []).append(url)
    known = (KnownMember(name=name, peer_urls=tuple(urls)) for name, urls in members.items())
    return Membership(members=tuple(known), source="--members")


def _wanted_members(context: Context, known: Membership) -> list[str]:
    """The names of those that make the new cluster, by --only and --gone. Raises Problem."""
    gone, only, names = context.flags.texts("gone"), context.flags.texts("only"), known.names
    if unknown := [name for name in (*gone, *only) if name not in names]:
        raise Problem("name-not-in-members", code=USAGE, name=", ".join(unknown), known=", ".join(names))
    wanted = [name for name in names if name not in gone and (not only or name in only)]
    if not wanted:
        raise Problem("no-members", code=USAGE)
    chosen = [member for member in known.members if member.name in wanted]
    urls = [url for member in chosen for url in member.peer_urls]
    if len(set(wanted)) < len(wanted) or len(set(urls)) < len(urls):
        listed = ",".join(f"{member.name}={url}" for member in chosen for url in member.peer_urls)
        raise Problem("duplicate-members", code=REFUSED, members=listed)
    for member in chosen:
        if member.is_learner:
            context.output.find("learner-becomes-voter", about=member.name)
    return wanted


def _known_members(context: Context, cluster: ClusterClient, elsewhere: HostSearch | Membership) -> Membership:
    """--members, else the newest reported or recorded membership, else the one from `elsewhere`."""
    if (named := members_flag(context)).members:
        return named
    recorded = [
        membership for membership in context.session.noted if context.session.noted_id in ("", membership.cluster_id)
    ][-1:]
    responses = cluster.memberships([*context.session.connection.endpoints, *context.session.other_urls])
    result = newest([*responses, *recorded], context.session.noted_id)
    if result is not None:
        _refuse_gone_that_responds(context, result, responses)
        result = with_strays(result, responses)
    elif isinstance(elsewhere, Membership):
        result = elsewhere
    else:
        config = context.session.connection.cluster
        places = [(name, "") for name in ({} if config is None else config.settings.get("hosts", {}))]
        places += [
            (endpoint, f"//{endpoint.rpartition('://')[2]}") for endpoint in context.session.connection.endpoints
        ]
        result = elsewhere.members_on(places)
    if result is None or not result.members:
        raise Problem("no-members-known", code=USAGE, name=context.session.connection.title)
    return result


def _refuse_gone_that_responds(context: Context, known: Membership, responses: Sequence[Membership]) -> None:
    """Its log may be the newest, and it would keep serving beside the new cluster. Raises Problem."""
    places = {response.told_by: response.source for response in responses if response.cluster_id == known.cluster_id}
    for member in known.members:
        if member.name in context.flags.texts("gone") and member.id in places:
            raise Problem("gone-answers", code=REFUSED, name=member.name, endpoint=places[member.id])


def _hosts(context: Context, journal: Journal, known: Membership) -> tuple[list[MemberHost], _NewMembers]:
    """The hosts to stop, and the members of the new cluster. Raises Problem."""
    wanted, gone = _wanted_members(context, known), context.flags.texts("gone")

    def find(member: KnownMember) -> MemberHost:
        try:
            host = find_host(member.name, member.peer_urls, context.session.connection.host_settings(member.name))
            host.machine.run("true")
            return host
        except Problem as problem:
            if problem.id != "host-unreachable":
                raise
            # It may run anyway, and serve old data beside the new cluster.
            raise Problem("host-silent", code=REFUSED, **problem.facts) from problem

    present = [member for member in known.members if member.name not in gone]
    if context.flags.texts("members"):
        hosts, relocation = plan_relocation(context, journal, present, wanted, find)
    else:
        hosts, relocation = on_all(present, find), Relocation()
    for host in hosts:
        runner.report_data_dir(context, host)
    return hosts, _NewMembers(wanted, relocation)


# ---- unreachable hosts: a script and an archive for each, to be copied by hand


def print_hosts(context: Context, path: str) -> None:
    directory = os.path.abspath(context.flags.text("print"))
    named = members_flag(context)
    known = named if named.members else _members_of_source(context, path)
    wanted = _wanted_members(context, known)
    members = [member for member in known.members if member.name in wanted]
    if os.path.exists(directory) and os.listdir(directory):
        raise Problem("folder-not-empty", code=USAGE, path=directory)
    if context.flags.on("dry-run"):  # a new directory needs no confirmation
        context.confirm([context.text("step.print-data", member=member.name, path=directory) for member in members])
    hosts = [
        noted_host(member.name, member.peer_urls, context.session.connection.host_settings(member.name))
        for member in members
    ]
    stamp = new_stamp()
    with prepared_source(path, str(context.output.result.get("backup", path))) as source:
        os.makedirs(directory, mode=0o700, exist_ok=True)
        restored = write_archives(source, hosts, directory, f"restored-{stamp}")
    for host in hosts:
        write_script(host, directory, stamp)
    context.output.result.update(
        path=directory, revision=restored.revision, members=[member.name for member in members]
    )
    context.output.say("restore.printed", count=len(hosts), path=directory, revision=restored.revision)
    unknown_dir = context.text("restore.data-there")
    files = [
        (host.name, ", ".join(host.peer_urls), host.data_dir or unknown_dir)
        + (f"{script_name(host.name)}, {archive_name(host.name)}",)
        for host in hosts
    ]
    context.output.table(("member", "peer-urls", "data-dir", "file"), files)
    context.output.say("restore.printed-next")
    config = context.session.connection.cluster
    if config is not None and config.text("id"):
        context.output.say("restore.printed-id", path=config.path, id=f"{restored.cluster_id:x}")
