"""The checks of each host that an operation changes, before anything is stopped.

The operation's `Intent` says what happens to the member on a host, and so which checks apply:

    restarted   it restarts with its data, perhaps with changed settings (`change`)
    joined      it starts with new data; `is_new_cluster` if all members do
    removed     a member leaves, and its data is moved aside
    installed   balsadm installs etcd there, so there is nothing to check yet
    is_manual   the operator runs a script on the host later (--print), so no host is contacted
"""

from __future__ import annotations

from collections.abc import Sequence

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.inspection import reinspect
from balsad.balsadm.hosts.installed_program import check_same_series, require_can_open
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.mounts import require_mounted
from balsad.balsadm.hosts.path_access import require_path_access
from balsad.balsadm.hosts.rejoining import UNFORCED, require_intact_files, require_rejoins
from balsad.balsadm.hosts.rounds import in_one_round, start_readers
from balsad.balsadm.operations.engine.intent import Intent


def check_disks(host: MemberHost, intent: Intent) -> Finding | None:
    """Raises Problem if a disk of the member is not mounted. Returns a warning if that could not be checked."""
    if intent.is_manual or not host.data_dir:
        return None
    if reason := require_mounted(host).unchecked:
        facts = {"host": host.place, "reason": reason}
        return Finding(id="mounts-unchecked", about=host.name, remedy="", facts=facts, is_risk=True)
    return None


def check_host(host: MemberHost, intent: Intent, endpoints: Sequence[str]) -> Finding | None:
    """Raise Problem if the member's data could not be moved as intended, or if the member would not start again.

    Returns a warning if a member of a new cluster would start with a later release series than the old cluster had.
    """
    if host in intent.installed or intent.is_manual:
        return None
    with in_one_round([host], lambda _: start_readers(reinspect(host)) if host.name in intent.started else ()):
        return _check_host(host, intent, endpoints)


def _check_host(host: MemberHost, intent: Intent, endpoints: Sequence[str]) -> Finding | None:
    change = next((change for change in intent.restarted if change.host.name == host.name), None)
    # Unless the member is only restarted, its old data is moved aside.
    if change is None and (intent.joined or intent.removed):
        supervisor_of(host).require_movable_data()
    # The remaining checks are for a member that the operation starts: a joined or a restarted one.
    if host.name not in intent.started:
        return None
    supervisor_of(host).require_startable()
    supervisor_of(host).require_helpers()  # for a pod: starts a helper pod
    member = reinspect(host)
    if intent.data_version:  # the installed etcd must not be too old for the new data
        require_can_open(member, intent.data_version)
    is_joining = any(joined.name == host.name for joined in intent.joined)
    if change is not None and not change.is_new:
        require_intact_files(member)  # a member whose files were deleted serves only until it stops
    elif change is None and is_joining:
        supervisor_of(host).require_placeable_data(member)
        require_path_access(member)  # etcd's user must reach its directories, and read its config and TLS files
    # With the operation's edits, the settings must neither force a new cluster nor drop a listener that is in use. For
    # the members in `unforced`, the operation itself removes force-new-cluster.
    edits = UNFORCED if host.name in intent.unforced else {}
    require_rejoins(
        member, change.settings if change else edits, endpoints, may_move=is_joining or host.name in intent.relisted
    )
    return check_same_series(member, intent.data_version, intent.former_version) if intent.is_new_cluster else None
