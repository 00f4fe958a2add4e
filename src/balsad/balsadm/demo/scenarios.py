"""The disasters of `balsadm demo break`. Each returns the ordinary command that repairs it."""

from __future__ import annotations

import os
from collections.abc import Callable
from typing import Final

from balsad.balsadm.base.problem import REFUSED, Problem, unknown
from balsad.balsadm.base.shell import command_line
from balsad.balsadm.base.state_dir import new_dir
from balsad.balsadm.demo.directory import MEMBERS, QUOTA_BYTES, DemoDirectory
from balsad.balsadm.demo.sample_data import REPORTS_PREFIX, SETTINGS_PREFIX
from balsad.errors import NoSpaceError

_FILLER_BYTES: Final = 256 << 10
_REPORTS: Final = 8
_REPORTS_TTL_S: Final = 600


def cause(scenario: str) -> str:
    """Damage the running demo, and return the repair command. Raises Problem."""
    if scenario not in SCENARIOS:
        raise unknown("demo-scenario", scenario, SCENARIOS)
    directory = DemoDirectory()
    directory.require_running()
    if down := [member for member in MEMBERS if directory.pid_of(member) is None]:
        raise Problem("demo-unrepaired", code=REFUSED, members=", ".join(down))
    return SCENARIOS[scenario](directory)


def _lose_member(directory: DemoDirectory) -> str:
    with directory.client() as client:
        survivors = [member for member in client.cluster.members().members if member.name in ("m1", "m2")]
        _lose_disk(directory, "m3")
        # If m3 was the leader, a linearizable read returns only after the election.
        for member in survivors:
            with client.only(member.clientURLs[0]) as survivor:
                survivor.kv.get(SETTINGS_PREFIX)
    return "balsadm recover"


def _lose_majority(directory: DemoDirectory) -> str:
    _lose_disk(directory, "m2")
    _lose_disk(directory, "m3")
    return "balsadm recover quorum"


def _lose_disk(directory: DemoDirectory, member: str) -> None:
    directory.kill(member)
    os.rename(directory.path / member, new_dir(str(directory.path), "lost-disk"))


def _fill_database(directory: DemoDirectory) -> str:
    """Old revisions of one key fill the quota, as in a cluster that is not compacted."""
    with directory.client() as client:
        try:
            for _ in range(20 * QUOTA_BYTES // _FILLER_BYTES):
                client.put("/app/cache", os.urandom(_FILLER_BYTES))
        except NoSpaceError:
            return "balsadm recover space"
    raise Problem("demo-not-full")


def _delete_keys(directory: DemoDirectory) -> str:
    with directory.client() as client:
        response = client.kv.delete(SETTINGS_PREFIX, prefix=True)
    if not response.deleted:
        raise Problem("demo-no-keys", code=REFUSED, prefix=SETTINGS_PREFIX)
    # A time would be refused if the machine was too busy for the archiver to record it.
    return command_line("balsadm", "rollback", SETTINGS_PREFIX, "--to", str(response.header.revision - 1))


def _add_heavy_reader(directory: DemoDirectory) -> str:
    """The demo's application keeps listing the reports, which is harmless while there are none."""
    with directory.client() as client:
        lease = client.lease.grant(_REPORTS_TTL_S).ID
        for number in range(_REPORTS):
            client.kv.put(f"{REPORTS_PREFIX}{number}", bytes(_FILLER_BYTES), lease=lease)
    return command_line("etcdctl", "del", "--prefix", REPORTS_PREFIX)


SCENARIOS: Final[dict[str, Callable[[DemoDirectory], str]]] = {
    "lost-member": _lose_member,
    "lost-majority": _lose_majority,
    "full-database": _fill_database,
    "deleted-keys": _delete_keys,
    "slow-cluster": _add_heavy_reader,
}
