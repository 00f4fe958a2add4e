"""Bootstrap: a member's state from its configuration and data dir, for a new member or a restart.

    no WAL, state new      ids from the initial cluster; WAL with a conf change per member
    WAL exists             newest good snapshot -> v2 tree; entries after it -> raft log; db -> store

Source: etcd server/etcdserver/server.go (NewServer), raft.go (startNode, restartNode).
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

from balsad.base.small_files import read_small_file
from balsad.errors import TooManyLearnersError
from balsad.server.auth.passwords import COST_DEFAULT, COST_MAX, COST_MIN
from balsad.server.auth.providers import make_tokens
from balsad.server.auth.store import AuthStore
from balsad.server.auth.tokens import TokenOptionsError
from balsad.server.config.server_config import StartError
from balsad.server.core.levels import confirm_level
from balsad.server.core.snapshots.last_snapshot import (
    LastSnapshot,
    blame,
    conf_state_of,
    consistent_index,
    find_last_snapshot,
)
from balsad.server.core.torn_log import snapshot_db_if_ahead
from balsad.server.core.v2.content import check_entries, has_left_v2
from balsad.server.membership.cluster import Cluster, peer_text
from balsad.server.membership.ids import format_id
from balsad.server.membership.member import Member, encode_member
from balsad.server.membership.versions import IncompatibleVersionError, Version
from balsad.server.raft import codec
from balsad.server.raft.log_storage import MemoryLog
from balsad.server.raft.messages import ConfChange, ConfChangeType, Entry, EntryType, HardState, Snapshot
from balsad.server.storage import schema
from balsad.server.storage.backend import Backend
from balsad.server.storage.datadir import DataDir
from balsad.server.storage.defrag import defragment
from balsad.server.storage.errors import StorageError
from balsad.server.storage.snap import Snapshotter, ignore_times
from balsad.server.storage.wal.options import WalOptions
from balsad.server.storage.wal.record import WalSnapshot, decode_metadata, encode_metadata
from balsad.server.storage.wal.replay import valid_snapshot_entries
from balsad.server.storage.wal.segments import wal_exists
from balsad.server.storage.wal.writer import Wal
from balsad.server.v2store.store import Store as V2Store

if TYPE_CHECKING:
    from balsad.server.config.server_config import ServerConfig
    from balsad.server.env.protocols import Disk, Env

log = logging.getLogger(__name__)


@dataclass(slots=True)
class ExistingCluster:
    """A cluster that runs already, as one of its members describes it."""

    cluster_id: int
    members: list[Member]
    version: Version | None = None
    """The cluster version; None if unknown."""


@dataclass(frozen=True, slots=True)
class Files:
    """A member's files, except the log."""

    config: ServerConfig
    disk: Disk
    data_dir: DataDir
    snapshotter: Snapshotter
    backend: Backend


@dataclass(frozen=True, slots=True, kw_only=True)
class Booted:
    """The state with which a member starts."""

    config: ServerConfig
    """The configuration with the confirmed level."""
    data_dir: DataDir
    backend: Backend
    wal: Wal
    snapshotter: Snapshotter
    log_storage: MemoryLog
    hard_state: HardState
    snapshot_index: int
    cluster: Cluster
    tree: V2Store
    is_new: bool
    """Whether this start has created the log."""
    members_from_db: bool = False
    """Whether the members are those of the db, which is newer than the snapshot."""
    remotes: Sequence[Member] = ()
    """Members to connect to before the log has any."""

    @property
    def member_id(self) -> int:
        return self.cluster.local_id


def boot(
    config: ServerConfig,
    env: Env,
    wal_options: WalOptions,
    existing: ExistingCluster | None = None,
    observe_snapshots: Callable[[str, float], None] = ignore_times,
) -> Booted:
    """Open the state of the member of `config`: from its data dir, or new, for a new cluster or one that it joins.

    `existing` is needed by a member without a log that joins a cluster (`needs_existing`). The backend may not know its
    free pages yet.
    Raises: StartError, StorageError.
    """
    disk = env.disk
    data_dir = DataDir(config.data_dir, config.wal_dir or None)
    has_wal = wal_exists(disk, data_dir.wal)
    cluster = None
    if not has_wal:
        # Nothing is written before the configuration is validated.
        cluster = found_cluster(config) if existing is None else join_cluster(config, existing)
    data_dir.prepare(disk)
    data_dir.prepare_wal_dir(disk)
    snapshotter = Snapshotter(disk, data_dir.snap, observe_snapshots)
    had_db = disk.exists(data_dir.db)
    if has_wal and not had_db and not _may_lack_db(env, data_dir):
        raise StartError(f"database file ({data_dir.db}) of the backend is missing")
    # Finding the free pages is less work once the store has read its rows.
    backend = Backend.open(disk, data_dir.db, batch_limit=config.backend_batch_limit, free_pages_later=True)
    try:
        schema.create_all_buckets(backend)
        snapshotter.clean_up()
        if config.bootstrap_defrag_threshold_megabytes:
            _maybe_defrag(backend, config.bootstrap_defrag_threshold_megabytes << 20)
        files = Files(config, disk, data_dir, snapshotter, backend)
        if cluster is None:
            return _resume(files, wal_options)
        _check_unused(backend, data_dir)
        return _begin(files, wal_options, cluster, joins=existing is not None)
    except BaseException:
        backend.close()
        raise


def _maybe_defrag(backend: Backend, threshold_bytes: int) -> None:
    """Defragment the db if it has enough free space. Source: etcd maybeDefragBackend."""
    fields = {
        "current-db-size-bytes": backend.size,
        "current-db-size-in-use-bytes": backend.size_in_use,
        "experimental-bootstrap-defrag-threshold-bytes": threshold_bytes,
    }
    if backend.size - backend.size_in_use < threshold_bytes:
        log.info("Skipping defragmentation", extra=fields)
        return
    defragment(backend)
    log.info("finished defragmentation at startup", extra={**fields, "new-db-size-bytes": backend.size})


def needs_existing(config: ServerConfig, env: Env) -> bool:
    """Whether the member needs the member list of a running cluster, which it joins."""
    data_dir = DataDir(config.data_dir, config.wal_dir or None)
    return not config.is_new_cluster and not wal_exists(env.disk, data_dir.wal)


def is_founding(config: ServerConfig, env: Env) -> bool:
    """Whether the member starts a new cluster, alone or together with others."""
    data_dir = DataDir(config.data_dir, config.wal_dir or None)
    return config.is_new_cluster and not wal_exists(env.disk, data_dir.wal)


def _server_version(config: ServerConfig) -> Version:
    return Version.parse(config.level.release)


def _empty_cluster(config: ServerConfig, cluster_id: int, member_id: int) -> Cluster:
    return Cluster(
        server_version=_server_version(config),
        cluster_id=cluster_id,
        local_id=member_id,
        learners_max=config.max_learners,
    )


def _too_many_learners(config: ServerConfig, refusal: TooManyLearnersError) -> str:
    return f"{peer_text(refusal)} (--max-learners={config.max_learners})"


def found_cluster(config: ServerConfig) -> Cluster:
    """The new cluster that the flags describe, the same on all its members. Raises: StartError."""
    try:
        cluster = _initial_cluster(config)
    except ValueError as problem:
        raise StartError(str(problem)) from None
    return _with_local_id(cluster, config)


def join_cluster(config: ServerConfig, existing: ExistingCluster) -> Cluster:
    """The running cluster, with this member's place in it. Raises: StartError."""
    try:
        cluster = _initial_cluster(config)
        running = Cluster.from_members(existing.cluster_id, existing.members, server_version=_server_version(config))
        cluster.take_ids_of(running)
        running.learners_max = config.max_learners
        running.check_learners()
    except ValueError as problem:
        raise StartError(f"error validating peerURLs: {problem}") from None
    except TooManyLearnersError as refusal:
        raise StartError(_too_many_learners(config, refusal)) from None
    cluster.cluster_id = existing.cluster_id
    return _with_local_id(cluster, config)


def _initial_cluster(config: ServerConfig) -> Cluster:
    """Raises: ValueError."""
    urls = {name: [str(url) for url in peer_urls] for name, peer_urls in config.initial_cluster_urls().items()}
    return Cluster.from_initial(urls, config.initial_cluster_token, server_version=_server_version(config))


def _with_local_id(cluster: Cluster, config: ServerConfig) -> Cluster:
    member = cluster.member_by_name(config.name)
    if member is None:
        raise StartError(f'couldn\'t find local name "{config.name}" in the initial cluster configuration')
    cluster.local_id = member.id
    return cluster


def _begin(files: Files, wal_options: WalOptions, cluster: Cluster, *, joins: bool) -> Booted:
    """The state of a new member; if it joins a cluster, it gets the log from the others."""
    tree = V2Store()
    metadata = encode_metadata(cluster.local_id, cluster.cluster_id)
    wal = Wal.create(files.disk, files.data_dir.wal, metadata, wal_options)
    log_storage = MemoryLog()
    hard_state = HardState()
    if not joins:
        hard_state, entries = _write_first_entries(wal, cluster, files.config)
        log_storage.set_hard_state(hard_state)
        log_storage.append(entries)
    log.info(
        "starting local member",
        extra={"local-member-id": format_id(cluster.local_id), "cluster-id": format_id(cluster.cluster_id)},
    )
    # From here on the members come from applied entries, no longer from the flags.
    member_id, cluster_id = cluster.local_id, cluster.cluster_id
    remotes = [member for member in cluster.members() if member.id != member_id]
    cluster = _empty_cluster(files.config, cluster_id, member_id)
    cluster.use_tree(tree)
    cluster.use_buckets(files.backend)
    return Booted(
        config=files.config,
        data_dir=files.data_dir,
        backend=files.backend,
        wal=wal,
        snapshotter=files.snapshotter,
        log_storage=log_storage,
        hard_state=hard_state,
        snapshot_index=0,
        cluster=cluster,
        tree=tree,
        is_new=True,
        remotes=remotes,
    )


def _write_first_entries(wal: Wal, cluster: Cluster, config: ServerConfig) -> tuple[HardState, list[Entry]]:
    """Write raft's bootstrap entries: each member is added by a committed entry of term 1."""
    # Each member writes them itself, so they must have the bytes that etcd writes: from 3.7 on, without the ID 0.
    has_id = config.level.minor < 7
    entries = [
        Entry(
            EntryType.CONF_CHANGE,
            1,
            at + 1,
            codec.encode_conf_change(
                ConfChange(ConfChangeType.ADD_NODE, member.id, encode_member(member)), has_id=has_id
            ),
        )
        for at, member in enumerate(cluster.members())
    ]
    hard_state = HardState(1, 0, len(entries))
    wal.save(hard_state, entries)
    return hard_state, entries


def _resume(files: Files, wal_options: WalOptions) -> Booted:
    """The state of a member that restarts."""
    config, backend, data_dir = files.config, files.backend, files.data_dir
    tree = V2Store()
    last = find_last_snapshot(files, tree)
    snapshot = last.snapshot
    start = WalSnapshot() if snapshot is None else WalSnapshot(snapshot.index, snapshot.term)
    log_storage = MemoryLog()
    wal, replay = Wal.open_and_read(files.disk, data_dir.wal, start, wal_options)
    try:
        with blame(data_dir.wal):
            member_id, cluster_id = decode_metadata(replay.metadata)
        hard_state = replay.hard_state
        entries = replay.entries
        if snapshot is None and hard_state.is_empty() and config.is_new_cluster:
            founded = found_cluster(config)
            if (founded.local_id, founded.cluster_id) == (member_id, cluster_id):
                # The last start crashed after it made the log and before it wrote the first entries.
                hard_state, entries = _write_first_entries(wal, founded, config)
        last_index = entries[-1].index if entries else start.index
        # A sole member whose damaged log was cut off before the db's index continues from the db. That writes a new
        # snapshot, so the restart begins again.
        if snapshot_db_if_ahead(files, wal, replay, tree, _empty_cluster(config, cluster_id, member_id), last_index):
            wal.close()
            return _resume(files, wal_options)
        _agree(backend, wal, hard_state, last_index, may_be_ahead=replay.is_from_leader)
        with blame(data_dir.db):
            config, cluster = _recover_cluster(files, last, tree, entries, hard_state.commit, (cluster_id, member_id))
        if snapshot is not None and last.members_from_db:
            snapshot.conf_state = conf_state_of(cluster)
        if config.force_new_cluster:
            entries = _force_single_member(wal, member_id, snapshot, entries, hard_state)
        if snapshot is not None:
            log_storage.apply_snapshot(snapshot)
        if not hard_state.is_empty():
            log_storage.set_hard_state(hard_state)
        log_storage.append(entries)
    except BaseException:
        wal.close()
        raise
    log.info(
        "restarting local member",
        extra={
            "cluster-id": format_id(cluster_id),
            "local-member-id": format_id(member_id),
            "commit-index": hard_state.commit,
        },
    )
    return Booted(
        config=config,
        data_dir=data_dir,
        backend=backend,
        wal=wal,
        snapshotter=files.snapshotter,
        log_storage=log_storage,
        hard_state=hard_state,
        snapshot_index=last.index,
        cluster=cluster,
        tree=tree,
        is_new=False,
        members_from_db=last.members_from_db,
    )


def _recover_cluster(
    files: Files, last: LastSnapshot, tree: V2Store, entries: list[Entry], commit: int, ids: tuple[int, int]
) -> tuple[ServerConfig, Cluster]:
    """The members, and the configuration at the level of their version. Raises: StartError, ValueError.

    `entries` are those after the snapshot, `commit` is the log's commit index, and `ids` are the cluster ID and this
    member's ID.
    """
    config, backend = files.config, files.backend
    index = consistent_index(backend)
    try:
        config = confirm_level(config, backend, (entry for entry in entries if index < entry.index <= commit))
        cluster = _empty_cluster(config, *ids)
        cluster.use_buckets(backend)
        if last.members_from_db:
            cluster.recover()
            cluster.fill_tree(tree)
        else:
            if not has_left_v2(backend):
                check_entries(config, entries)
            cluster.use_tree(tree)
            cluster.recover()
        cluster.check_learners()
    except IncompatibleVersionError as refusal:
        raise StartError(str(refusal)) from None
    except TooManyLearnersError as refusal:
        raise StartError(_too_many_learners(config, refusal)) from None
    return config, cluster


def _may_lack_db(env: Env, data_dir: DataDir) -> bool:
    """Whether the log is acceptable without a db, as after a crash before the first commit: then nothing is lost."""
    # Every new log begins with an empty snapshot record; a further one is a real snapshot, which needs the db.
    return not valid_snapshot_entries(env.disk, data_dir.wal)[1:]


def _check_unused(backend: Backend, data_dir: DataDir) -> None:
    """Refuse a new log beside an old db: its first entries would count as applied, and be lost."""
    index = consistent_index(backend)
    if index:
        raise StorageError(backend.path, f"it contains entries up to {index}, but {data_dir.wal} has no log")


def _agree(backend: Backend, wal: Wal, hard_state: HardState, last_index: int, *, may_be_ahead: bool) -> None:
    """Raise the log's commit index to the db's consistent index; refuse a log that ends before it.

    A power cut may lose the newest commit index, but never an entry that the db holds. If entries were lost, new ones
    would reuse their indexes, count as applied, and be lost, too.

    `may_be_ahead`: the db came with a leader's snapshot. An etcd leader's db may hold a few entries beyond the
    snapshot's index, which this member never had in its log. They are committed, so the leader will send the same.
    """
    index = consistent_index(backend)
    if may_be_ahead:
        index = min(index, last_index)
    if max(index, hard_state.commit) > last_index:
        log.error(
            "adjusted commit index is ahead of the last WAL entry",
            extra={"adjusted-commit-index": max(index, hard_state.commit), "last-wal-entry-index": last_index},
        )
        source = f"{backend.path} holds" if index > last_index else "its commit index names"
        raise StorageError(
            wal.path, f"the log ends with entry {last_index}, but {source} entry {max(index, hard_state.commit)}"
        )
    hard_state.commit = max(index, hard_state.commit)


def _force_single_member(
    wal: Wal, member_id: int, snapshot: Snapshot | None, entries: list[Entry], hard_state: HardState
) -> list[Entry]:
    """--force-new-cluster: drop uncommitted entries, and add entries that remove every other member.

    `hard_state` commits them all: this member is the only voter left.
    Source: etcd server/etcdserver/raft.go (restartAsStandaloneNode, createConfigChangeEnts).
    """
    entries = [entry for entry in entries if entry.index <= hard_state.commit]
    ids = set() if snapshot is None else {*snapshot.conf_state.voters, *snapshot.conf_state.learners}
    for entry in entries:
        if entry.type != EntryType.CONF_CHANGE:
            continue
        change = codec.decode_conf_change(entry.data)
        if change.type == ConfChangeType.REMOVE_NODE:
            ids.discard(change.node_id)
        elif change.type != ConfChangeType.UPDATE_NODE:
            ids.add(change.node_id)
    changes = []
    # This member first: raft must never be without a voter.
    if member_id not in ids:
        myself = Member(id=member_id, peer_urls=("http://localhost:2380",))
        changes.append(ConfChange(ConfChangeType.ADD_NODE, member_id, encode_member(myself)))
    changes += [ConfChange(ConfChangeType.REMOVE_NODE, other) for other in sorted(ids - {member_id})]
    added = [
        Entry(EntryType.CONF_CHANGE, hard_state.term, hard_state.commit + 1 + at, codec.encode_conf_change(change))
        for at, change in enumerate(changes)
    ]
    if added:
        hard_state.commit = added[-1].index
        wal.save(hard_state, added)
    log.info(
        "forcing restart member",
        extra={"local-member-id": format_id(member_id), "commit-index": hard_state.commit},
    )
    return entries + added


def open_auth(config: ServerConfig, backend: Backend) -> AuthStore:
    """The store of users and roles, with the tokens of `--auth-token`. Raises: StartError, StorageError."""
    cost = config.bcrypt_cost
    if not COST_MIN <= cost <= COST_MAX:
        log.warning(
            "use default bcrypt cost instead of the invalid given cost",
            extra={"min-cost": COST_MIN, "max-cost": COST_MAX, "default-cost": COST_DEFAULT, "given-cost": cost},
        )
        cost = COST_DEFAULT
    try:
        tokens = make_tokens(
            config.auth_token,
            simple_ttl_s=config.auth_token_ttl_s,
            read_file=read_small_file,
        )
    except TokenOptionsError as error:
        log.warning("failed to create token provider", extra={"error": str(error)})
        raise StartError(str(error)) from None
    auth = AuthStore(backend, tokens, bcrypt_cost=cost, orders_by_end=config.level.orders_grants_by_end)
    auth.recover()
    return auth
