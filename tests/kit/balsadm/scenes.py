"""Realistic plain values for the checked-in outputs: surveys, histories of keys, losses and plans."""

from dataclasses import replace
from datetime import datetime
from types import SimpleNamespace

from balsad.balsadm.cli.diagnosis.health_report import state_headline
from balsad.balsadm.cluster.verdict import ClusterState, Health, quorum_of
from balsad.balsadm.history.comparing.comparison import compare
from balsad.balsadm.operations.engine.control_planes import ControlPlanes, advice_after_rebuild
from balsad.balsadm.operations.rebuild.result.outcome import closing_sentences
from balsad.balsadm.survey.judgement import judge
from balsad.balsadm.survey.readings.copies import CopyKind, DataCopy, Relation
from balsad.balsadm.survey.readings.host import DataState, HostAccess
from balsad.balsadm.survey.write_loss.lost_writes import KeyList, KeyLoss, Loss, LossKind, LostWrites
from balsad.balsadm.texts import Note, UnnamedCluster
from tests.kit.balsadm.key_histories import History
from tests.kit.balsadm.surveys import survey

UNNAMED = UnnamedCluster("https://10.0.0.1:2379")
DATA_DIR = "/var/lib/etcd"
ASIDE = f"{DATA_DIR}/member.20270102-133329_55787bdc"
WRITTEN = datetime(2027, 1, 2, 13, 5, 1).timestamp()
CURRENT = DataCopy(kind=CopyKind.MEMBER, name="m1", relation=Relation.CURRENT, is_running=True, revision=700)
_REASONS = {
    HostAccess.UNREACHABLE: "No route to host",
    HostAccess.DENIED: "Permission denied (publickey)",
    DataState.DAMAGED: "its log ends at entry 19, but its db file has applied entry 782",
}


def site(*states, logged="", **fields):
    """`survey`, with addresses, paths and reasons."""
    facts, members = survey(*states, **fields), []
    for number, member in enumerate(facts.members, 1):
        address, host = f"10.0.0.{number}", member.host
        reason = _REASONS.get(host.access) or _REASONS.get(host.data, f"2027-01-02T13:48:2{number}.5Z {logged}")
        host = replace(host, host=address, data_dir=DATA_DIR, reason=reason, command=f"ssh {address} true")
        host = replace(host, log_command=f"ssh {address} journalctl -u etcd -n 50")
        members.append(replace(member, host=host, error="timed out" if member.health is Health.DOWN else ""))
    state = ClusterState.AT_RISK if facts.has_quorum else facts.state
    if set(states) == {"up"}:
        state = ClusterState.HEALTHY if len(states) > 1 else ClusterState.SINGLE
    return replace(facts, members=tuple(members), state=ClusterState("alarm") if facts.alarms else state)


def headline(facts, name=UNNAMED):
    state, count = state_headline(name, facts, []), len(facts.members)
    alive = sum(member.health is Health.HEALTHY for member in facts.members)
    counts = {"alive": alive, "count": count, "may_fail": alive - quorum_of(count), "leader": "m1", "alarms": "NOSPACE"}
    return replace(state, note=Note(state.note.text_id, {**state.note.facts, **counts}))


def shop(orders=24):
    """A snapshot, and two histories that have continued it."""
    base = History().create("/config/", 3).create("/users/", 20).create("/sessions/old-", 2, lease=1).beat(1)
    theirs = base.fork().create("/orders/", orders).create("/jobs/", orders // 3).beat(2)
    theirs.create("/events/", 2 * orders, lease=1).write(
        dict.fromkeys([b"/config/0", b"/config/1", b"/sessions/old-0"])
    )
    ours = base.fork().create("/orders/new-", orders // 2).create("/events/new-", 2, lease=1).beat(3)
    return SimpleNamespace(base=base, ours=ours, theirs=theirs)


def kubernetes():
    base = History().create("/registry/pods/kube-system/etcd-", 3)
    for name in ("namespaces/kube-system", "namespaces/default", "ranges/serviceips", "deployments/shop/web"):
        base.write({f"/registry/{name}".encode(): b"1"})
    base.create("/registry/namespaces/shop", 1)
    theirs = base.fork().write({b"/registry/deployments/shop/web": b"2", b"/registry/secrets/shop/db": b"1"})
    theirs.create("/registry/pods/shop/web-", 7).create("/registry/events/shop/web.", 48, lease=1)
    ours = base.fork().create("/registry/minions/worker-", 1).create("/registry/events/default/node.", 57, lease=1)
    return SimpleNamespace(base=base, ours=ours, theirs=theirs)


def found(name, ours, theirs, kind=CopyKind.DIRECTORY, relation=Relation.DIVERGED, **fields):
    comparison = compare(*(replace(side.keys(), users=frozenset(), roles=frozenset()) for side in (ours, theirs)))
    fields |= {"comparison": comparison, "judgement": judge(comparison), "revision": comparison.theirs.revision}
    return DataCopy(kind=kind, name=name, path=name, relation=relation, written_at=WRITTEN, **fields)


def lost_with(members, kept, discarded, kind=LossKind.HISTORY, **fields):
    comparison = compare(kept.keys(), discarded.keys())
    theirs, first = comparison.theirs, comparison.common + 1
    keys = KeyLoss(
        members=members,
        write_marks=(),
        own=KeyList.of(theirs.own, comparison.leased),
        conflicts=KeyList.of(comparison.conflicts, comparison.leased),
        deleted=KeyList.of(theirs.deleted, comparison.leased),
        is_other_history=kind is LossKind.HISTORY,
        may_be_earlier_state=theirs.may_be_earlier_state,
        can_be_merged=True,
        judgement=judge(comparison),
    )
    size = {"count": theirs.revision - first + 1, "first_revision": first, "last_revision": theirs.revision}
    losses = (
        Loss(member=name, kind=kind, cluster_id="c1", leases=kind is LossKind.REVISIONS, **size) for name in members
    )
    return LostWrites(members=tuple(losses), keys=(keys,), **fields)


def steps(ids, **fields):
    return [Note(f"step.{step_id}", fields) for step_id in ids.split()]


def member_steps(name, *, rejoins=False):
    fields = {"member": name, "host": f"10.0.0.{name[1:]}", "path": DATA_DIR}
    if not rejoins:
        return steps("stop-member exchange make-data place-data compare", **fields)
    backup = steps("save-backup", path="/var/lib/balsad/repairs/20270102-133329_55787bdc-127.0.0.1-2379/before.db")
    return backup + steps("stop-member add-member make-data place-data promote compare", **fields)


def member_done(name):
    return [Note("member.done", {"name": name, "aside": ASIDE, "host": f"10.0.0.{name[1:]}"})]


def rebuild_steps(ids="stage-all stop-all place-all compare-all", members="m1, m2, m3"):
    hosts, founding = members.replace("m", "10.0.0."), "m1" if "join-all" in ids else members
    return steps(ids, member="m1", members=founding, others="m2, m3", hosts=hosts, paths=DATA_DIR)


def restart_advice(*, has_gone_back):
    return advice_after_rebuild(ControlPlanes(), has_gone_back=has_gone_back)


def rebuild_done(name=UNNAMED, member_count=3):
    return closing_sentences(name, 1_000_003_919, [ASIDE], member_count)
