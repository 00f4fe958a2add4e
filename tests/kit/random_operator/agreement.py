"""`doctor` and `recover --dry-run`, with and without a cluster file, must give one situation and one first command.

One pair of commands tests both differences: `recover` runs on the operator's machine, and `doctor` on the other kind.
"""

import re
import shutil
import time
from dataclasses import replace
from pathlib import Path

_ELECTION_S = 10
_NO_REPAIR = ("no repair", "")


def check_agreement(operator, names, *, is_file_current):
    """`is_file_current`: whether the cluster file still describes the members, and so knows no more than the hosts."""
    other = _other_workstation(operator, names) if is_file_current else operator.workstation
    for pause_s in (0, _ELECTION_S):  # a member may have exited, or won an election, between the two
        time.sleep(pause_s)
        recover = operator.invoke(operator.workstation, ["recover", "--dry-run"], operator.control_member)
        doctor = operator.invoke(other, ["doctor"], operator.control_member)
        planned, found = _diagnosis(recover), _diagnosis(doctor)
        print(f"== recover: {planned}; doctor: {found}")
        if planned == found:
            return
        # Only a cluster file can miss members. On a remaining member's host, their removal looks deliberate.
        one_sees_no_fault = other is not operator.workstation and _NO_REPAIR in (planned, found)
        if one_sees_no_fault and (_file_misses_members(recover) or _file_misses_members(doctor)):
            return
        # Only the record beside a cluster file shows that the cluster has gone back.
        if other is not operator.workstation and "went-back" in (planned[0], found[0]):
            assert {planned[0], found[0]} & {_NO_REPAIR[0], "removed"}, f"{planned} and {found}"
            return
    raise AssertionError(f"recover on {operator.workstation.name} says {planned}, and doctor on {other.name} {found}")


def _other_workstation(operator, names):
    """Return a machine that has a cluster file if the operator has none, and the reverse."""
    own, facts = operator.workstation, operator.facts
    path = Path(own.directory, "clusters.toml")
    # Only the file names the backups and the password, and only a host knows its new address.
    if not own.has_thread_hosts or re.search("backup|password", path.read_text()) or facts.moved:
        return own
    if operator.is_newcomer:
        shutil.copy(path, path.with_name("second.toml"))
        return replace(operator.site.workstation, name="second", cluster_file="second.toml")
    hosts = sorted(set(names) - facts.lost - facts.stale - facts.off)
    return replace(own, name=f"second-{hosts[0]}", host=hosts[0], cluster_file="none.toml") if hosts else own


def _diagnosis(result):
    situation = result.output["result"].get("situation")
    if situation in ("healthy", "unexplained"):  # `doctor` has more checks
        return _NO_REPAIR
    return situation, _on_any_machine(_first_command(result))


def _file_misses_members(result):
    """Whether the advice is only to add a member again that the cluster file lists."""
    situation, command = _diagnosis(result)
    if situation != "removed" or not command.startswith("balsadm recover member "):
        return False
    return any(
        finding["id"] == "members-missing" and "path" in finding["facts"] for finding in result.output["findings"]
    )


def _first_command(result):
    for message in result.messages:
        if message.id == "recover.runs":
            return message.fields["command"]
        if message.id.startswith("recover.starts"):
            return "balsadm recover"
        if message.id == "finding.needs-operator":
            return message.fields["remedy"]
    return next((finding["remedy"] for finding in result.output["findings"]), "")


def _on_any_machine(command):
    """Remove what depends on where a command is typed: the name of the cluster, and the way to a host."""
    if command.startswith("balsadm "):
        return re.sub(r"-C \S+ |[\w.@]+:(?=/\w)", "", command)
    return sorted(re.sub(r"ssh \S+ |[';]", " ", command).split())
