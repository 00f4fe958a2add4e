"""Carries out `judge_old_state` (history/writing/old_state.py) on the v2 tree of a new cluster. way_back.py calls it.

The v2 API has no leases. A key with a TTL stands for one, and its holder is its created index. It has its own users,
below /2, whose passwords only a member's files and the backups have.
"""

from __future__ import annotations

import os
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from balsad.balsadm.backup.catalog.v2_copies import read_v2_copy
from balsad.balsadm.backup.configuration.selection import load_targets
from balsad.balsadm.backup.configuration.settings import BackupSettings
from balsad.balsadm.base.problem import REFUSED, BackupDamaged, Problem, V2RootNeeded
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.cluster.connection import login_of
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.cluster.v2_api import V2Api, V2Error, V2Key
from balsad.balsadm.cluster.verdict import REVISIONS_AHEAD
from balsad.balsadm.history.opening.v2_keys import V2State
from balsad.balsadm.history.writing import patroni
from balsad.balsadm.history.writing.lease_rule import Holder, LeaseVerdict
from balsad.balsadm.history.writing.old_state import Judgement, Keys, judge_old_state
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.placement import fingerprint
from balsad.balsadm.hosts.transport.machine import on_all
from balsad.balsadm.operations.rebuild.sources.present_auth import UserSearch
from balsad.balsadm.operations.rebuild.sources.v2_data import read_member_v2
from balsad.base.go.timestamps import NS
from balsad.server.auth.passwords import SALT_BYTES, hash_password, new_salt
from balsad.server.v2store.access import ROOT, User
from balsad.server.v2store.node import PERMANENT, Node
from balsad.server.v2store.recovery import recover
from balsad.server.v2store.saved import save
from balsad.server.v2store.store import KEYS_NAMESPACE, Store

_USERS: Final = "/2"
_SWITCH: Final = "/2/enabled"
_ROOT_USER: Final = "/2/users/root"
_BCRYPT_COST: Final = 10
_LEASE: Final = 1
"""The lease of every key with a TTL."""
_START_S: Final = 60
"""Added to the TTL of a present key, which runs from the plan and not from the start of the new cluster."""


@dataclass(frozen=True, slots=True)
class PresentV2:
    """The cluster's v2 store. It is empty as far as it is unknown."""

    keys: Mapping[bytes, V2Key] = field(default_factory=dict)
    has_auth: bool = False
    files: V2State = field(default_factory=V2State)
    """A store with the users; empty if it is not needed, or could not be read."""
    is_root_new: bool = False
    """Whether the users are lost, and `files` has only a root user with the password of balsadm's login."""
    is_auth_known: bool = False
    """Whether the cluster, a member or a newer backup shows if the source's cluster had authentication."""


class JudgedV2(NamedTuple):
    state: V2State
    judgement: Judgement
    held: list[bytes]
    """The keys with a TTL that keep their present holders."""
    unchanged: dict[bytes, bytes]
    """The present values of Patroni's deciding keys; empty for an absent one."""
    is_root_new: bool = False
    may_open_keys: bool = False
    """Whether it has no authentication, and nothing shows that the cluster had none."""


def read_present_v2(
    old: V2State, cluster: ClusterClient | None, serving: Sequence[str], search: UserSearch | None
) -> PresentV2:
    """Read the keys at the `serving` endpoints, and search for the users if `old` needs them. Raises Problem."""
    keys: Mapping[bytes, V2Key] = {}
    has_auth = None
    if cluster is not None and serving:
        api = V2Api(cluster.session, serving[:1])
        with suppress(V2Error):
            has_auth = api.has_auth()
            keys = api.read(b"/")
    if search is None or _has_users(tree := _tree_of(old)):
        return PresentV2(keys, bool(has_auth))
    is_unread = has_auth is None and (old.saved or not serving)
    stores = _stores_of(search.hosts) if has_auth or is_unread else []
    with_users = [(state, other) for state, other in stores if other.read_file(_ROOT_USER) is not None]
    files = max(with_users, key=lambda pair: pair[1].current_index)[0] if with_users else None
    # A cluster that has none of the source's keys may have lost its users with them.
    created = _created_indexes(tree)
    has_source_keys = not created.isdisjoint((key, stored.created_index) for key, stored in keys.items())
    if files is None and old.saved and (has_auth or not has_source_keys):
        files = _of_backups(search.backups, tree.current_index)
    if files is not None and _has_users(_tree_of(files)):
        return PresentV2(keys, True, files)
    # A backup that could read only the API has the switch without the users. Nobody could log in to repair that.
    if _is_enabled(tree) or (files is not None and _is_enabled(_tree_of(files))):
        return PresentV2(keys, True, _only_root(search.backups.session), is_root_new=True)
    in_files = any(state.is_complete and not created.isdisjoint(_created_indexes(other)) for state, other in stores)
    in_backups = files is not None and not with_users and files.is_auth_known
    return PresentV2(keys, bool(has_auth), is_auth_known=has_source_keys or in_files or in_backups)


def _created_indexes(tree: Store) -> set[tuple[bytes, int]]:
    return {(_key_of(node), node.created_index) for node in _files(tree, KEYS_NAMESPACE)}


def _only_root(session: ClusterSession) -> V2State:
    """A store with authentication, whose only user is root, with the password of the login. Raises Problem."""
    user, password = login_of(session.connection, session.console)
    if user != ROOT or not password:
        raise V2RootNeeded("v2-root-needed", code=REFUSED)
    hashed = hash_password(_encoded(password), new_salt(os.urandom(SALT_BYTES), _BCRYPT_COST))
    tree = Store()
    tree.set_file(_SWITCH, "true")
    tree.set_file(_ROOT_USER, User(name=ROOT, password=hashed.decode()).with_root_role().encode())
    return V2State(save(tree))


def _of_backups(settings: BackupSettings, source_index: int) -> V2State | None:
    """Read the newest v2 copy in the backups; None unless it is as new as the source."""
    try:
        targets = load_targets(settings, patient=False).readable
    except Problem:
        return None  # The restore of a file needs no target.
    copies = [
        (copy, stored, target)
        for target in targets
        for stored in target.history.timelines
        if (copy := stored.last_v2) is not None
    ]
    if not copies:
        return None
    copy, stored, target = max(copies, key=lambda found: found[0].time_ms)
    if copy.index % REVISIONS_AHEAD < source_index % REVISIONS_AHEAD:  # each restore skips whole billions
        return None
    with suppress(BackupDamaged):  # which may be why an older one is restored
        tree = read_v2_copy(target.archive, stored, copy, target.settings.identities())
        return V2State(tree.saved, is_auth_known=tree.is_auth_known)
    return None


def _stores_of(hosts: Sequence[MemberHost]) -> list[tuple[V2State, Store]]:
    def read(host: MemberHost) -> V2State:
        with suppress(Problem, OSError):  # the data gate says which files are unreadable
            return read_member_v2(host, fingerprint(host))
        return V2State()

    return [(state, _tree_of(state)) for state in on_all(hosts, read) if state.saved]


def judge_v2(old: V2State, present: PresentV2, *, restores_leases: bool) -> JudgedV2:
    """Return the tree that the new cluster gets. Raises Problem if it would be open, and the cluster's is not."""
    tree, now_ns = _tree_of(old), time.time_ns()
    nodes = {_key_of(node): node for node in _files(tree, KEYS_NAMESPACE)}
    holders = {key: Holder(_LEASE, node.created_index) for key, node in nodes.items() if node.expires_ns != PERMANENT}
    present_values = {key: stored.value for key, stored in present.keys.items() if patroni.scope_of(key)}
    present_holders = {
        key: Holder(_LEASE, stored.created_index) for key, stored in present.keys.items() if stored.ttl_s
    }
    judgement = judge_old_state(
        Keys(
            holders=holders,
            patroni_values={key: _encoded(node.value) for key, node in nodes.items() if patroni.scope_of(key)},
            has_auth=_has_users(tree),
        ),
        # A backup has dropped the keys whose TTL has run out, so all present holders count.
        Keys(holders=present_holders, patroni_values=present_values, has_auth=present.has_auth),
        ttls={_LEASE: 1},  # An old key keeps its time of expiry, so none needs to be left out for its age.
        age_s=0,
        restores_leases=restores_leases,
    )

    def put(key: bytes, value: bytes, ttl_s: int) -> None:
        expires_ns = now_ns + (ttl_s + _START_S) * NS if ttl_s else PERMANENT
        tree.set(_path_of(key), value=value.decode(), expires_ns=expires_ns, now_ns=now_ns)

    verdicts = {key: verdict for key, verdict in judgement.leases.items() if key in nodes}
    held = sorted(key for key, verdict in verdicts.items() if verdict is LeaseVerdict.OTHER_HOLDER)
    renewed = [key for key, verdict in verdicts.items() if verdict is LeaseVerdict.SAME_HOLDER]
    for key in sorted({*judgement.kept, *held}):
        tree.delete_tree(_path_of(key))
        if key in present.keys:
            put(key, present.keys[key].value, present.keys[key].ttl_s)
    for key in renewed:
        put(key, _encoded(nodes[key].value), present.keys[key].ttl_s)
    for key, value in judgement.closing.items():
        put(key, value, 0)
    if judgement.keeps_users:
        _keep_users(tree, present.files)

    is_changed = judgement.scopes or held or renewed or judgement.keeps_users
    deciding = (scope + name for scope in judgement.scopes for name in patroni.DECIDING)
    unchanged = {key: present_values.get(key, b"") for key in deciding} if present.keys else {}
    state = V2State(save(tree), old.is_complete) if is_changed else old
    may_open_keys = not (old.is_auth_known or present.is_auth_known or _is_enabled(tree))
    return JudgedV2(state, judgement, held, unchanged, present.is_root_new, may_open_keys)


def _keep_users(tree: Store, present: V2State) -> None:
    if present.saved:
        tree.delete_tree(_USERS)
        for node in _files(_tree_of(present), _USERS):
            tree.set_file(node.path, node.value)
    elif not _is_enabled(tree):  # A backup that lacks the users has the switch, and says what it lacks.
        raise Problem("v2-users-unread", code=REFUSED)


def _is_enabled(tree: Store) -> bool:
    return tree.read_file(_SWITCH) == "true"


def _has_users(tree: Store) -> bool:
    """Whether authentication is enabled, and there is a user who can log in."""
    return _is_enabled(tree) and tree.read_file(_ROOT_USER) is not None


def _tree_of(state: V2State) -> Store:
    tree = Store()
    if state.saved:
        recover(tree, state.saved)
    return tree


def _files(tree: Store, namespace: str) -> Iterator[Node]:
    """Yield every node of a top directory that is no directory itself, the hidden ones too."""
    pending = [node for node in (tree.root.children or {}).values() if node.path == namespace]
    while pending:
        node = pending.pop()
        if node.children is None:
            yield node
        else:
            pending += node.children.values()


def _key_of(node: Node) -> bytes:
    return _encoded(node.path.removeprefix(KEYS_NAMESPACE))


def _path_of(key: bytes) -> str:
    return KEYS_NAMESPACE + key.decode(errors="surrogateescape")


def _encoded(text: str) -> bytes:
    return text.encode(errors="surrogateescape")
