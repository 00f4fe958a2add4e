"""`Problem`: why a command cannot continue, as an ID and fields. The message comes from `texts`.

Code tells problems apart by type. An ID selects its type, as an errno does for OSError: `Problem("target-full")` is a
`TargetFull`, also if the ID comes from another process. Those types are all declared here, so that they are loaded.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from contextlib import contextmanager
from importlib import import_module
from typing import Any, ClassVar, Final, Self

from balsad.balsadm.base.next_command import Advice, Chain, NextCommand
from balsad.base.go.errors import reason

FAILED: Final = 1
USAGE: Final = 2
REFUSED: Final = 3
PARTLY: Final = 4
EXIT_CODES: Final = {
    0: "Success. There may be warnings, except from `doctor`.",
    FAILED: "The command failed, or it found a problem of severity `error`. For `doctor`, a warning counts too.",
    USAGE: "The command line, the cluster file or a credential is missing or wrong.",
    REFUSED: "Refused because it is unsafe, would lose data or was not confirmed. Nothing was changed.",
    PARTLY: "Interrupted or only partly done. The output says what is left to do, such as `balsadm recover resume`.",
}


class Problem(Exception):
    """`id` names the text `problem.ID` in `balsad/balsadm/texts`; `facts` fill its placeholders.

    `code` is the command's exit code. A subclass with `ids=[...]` becomes the type of the problems with those IDs.
    """

    _types: ClassVar[dict[object, type[Any]]] = {}

    def __init_subclass__(cls, ids: Collection[str] = ()) -> None:
        Problem._types |= dict.fromkeys(ids, cls)

    def __new__(cls, /, *args: object, **_: object) -> Self:
        return super().__new__(cls._types.get(args[0], cls) if cls is Problem else cls)

    def __init__(self, id: str, *, code: int = FAILED, **facts: object) -> None:
        super().__init__(f"{id}: " + ", ".join(f"{name}={value}" for name, value in facts.items()))
        assert isinstance(self, self._types.get(id, Problem)), f"{type(self)} must extend the type of {id}"
        self.id = id
        self.code = code
        self.commands = {name: value for name, value in facts.items() if isinstance(value, NextCommand | Chain)}
        """The facts that are commands. `facts` has them as lines, because it is stored as JSON."""
        self.facts = facts | {name: str(command) for name, command in self.commands.items()}
        self.next_commands: tuple[Advice, ...] = ()
        self.way_out: Mapping[str, object] = {}
        """The fields of the situation from which the next commands come; empty if they are the problem's own."""
        self.knows_cause = False
        """Whether its next commands rest on more than a survey sees, so that no situation replaces them."""

    def suggest(self, *commands: Advice) -> Self:
        """Name the commands to run next, best first, in place of those in `texts/commands.py`."""
        self.next_commands = commands
        return self


class ConsentMissing(Problem):
    """The plan was shown, and only the operator's consent is missing."""


class PlanChanged(Problem):
    def __init__(self) -> None:
        super().__init__("plan-changed", code=REFUSED)


class UserWanted(Problem):
    def __init__(self, reason: object) -> None:
        super().__init__("user-wanted", code=USAGE, reason=reason)


def unknown(id: str, name: str, known: Collection[str], **facts: object) -> Problem:
    """The problem for an unknown name: `ID-near` with the closest valid name, or `ID` with all of them."""
    import difflib

    if near := difflib.get_close_matches(name, known, 1):
        return Problem(f"{id}-near", code=USAGE, name=name, near=near[0], **facts)
    return Problem(id, code=USAGE, name=name, known=", ".join(known), **facts)


def extra_package(package: str, extra: str, purpose: str) -> Any:
    """Import an optional dependency. Raises Problem if it is not installed."""
    try:
        return import_module(package)
    except ImportError as error:
        raise Problem("missing-package", code=USAGE, package=package, extra=extra, purpose=purpose) from error


@contextmanager
def os_errors_as(id: str, *, code: int = FAILED, **facts: object) -> Iterator[None]:
    """Raise an OSError of the block as this Problem, with its `reason`."""
    try:
        yield
    except OSError as error:
        raise Problem(id, code=code, **facts, reason=reason(error)) from error


# ---- types: the cluster


class Outage(Problem, ids=["no-login"]):
    """No endpoint connects, none responds, or a login fails for lack of a leader."""


class Unreachable(Outage, ids=["unreachable"]): ...


class NoResponse(Outage, ids=["no-answer"]): ...


class NoTunnel(Problem, ids=["no-forwarding"]):
    """The ports are closed to this machine, and sshd refuses to forward them. The cluster may be healthy."""


class LoginSlow(Problem, ids=["login-slow"]): ...


class WrongPassword(Problem, ids=["wrong-password"]): ...


class NotPermitted(Problem, ids=["not-permitted"]): ...


class CertificateUnreadable(Problem, ids=["certificate-files"]): ...


class Compacted(Problem, ids=["compacted"]): ...


class NotEnoughSpace(Problem, ids=["keys-need-space", "keys-exceed-quota"]):
    """Old keys would fill the database."""


class ObjectMissing(Problem, ids=["k8s-no-object"]): ...


class ObjectsNotPermitted(Problem, ids=["k8s-no-read"]): ...


# ---- types: backups


class TargetFull(Problem, ids=["target-full"]): ...


class TargetEmpty(Problem, ids=["target-empty"]):
    """A directory has lost its backups, as a mount point does without its disk."""


class TargetReadOnly(Problem, ids=["target-not-writable", "target-not-permitted"]): ...


class TargetArchived(Problem, ids=["target-archived"]): ...


class DirectoryMissing(Problem, ids=["no-folder"]): ...


class PolicyOutdated(Problem, ids=["policy-outdated"]): ...


class HistoryInUse(Problem, ids=["history-in-use"]): ...


class V2RootNeeded(Problem, ids=["v2-root-needed"]): ...


class CloneRefused(Problem, ids=["clone-refused"]): ...


class TimelineChanged(Problem, ids=["timeline-changed"]): ...


class TimelineMissing(Problem, ids=["no-such-timeline"]): ...


class NoMemberToWatch(Problem, ids=["no-voting-member", "followed-another"]): ...


class BackupRunning(Problem, ids=["runs-here"]): ...


class BackupRunFailed(Problem, ids=["follow-run"]): ...


class BackupMissing(Problem, ids=["no-such-backup"]): ...


class BackupAmbiguous(Problem, ids=["several-backups"]): ...


class ClusterAmbiguous(Problem, ids=["several-clusters"]): ...


class BackupDamaged(Problem, ids=["part-altered"]):
    """A read has shown damage, as opposed to a failing target."""


class BackupAltered(BackupDamaged, ids=["backup-altered"]): ...


class PartMissing(BackupDamaged, ids=["part-missing"]): ...


class PartUnreadable(Problem, ids=["part-unreadable"]): ...


class NoChain(Problem, ids=["no-chain"]): ...


class TimeBeforeBackups(Problem, ids=["moment-before"]): ...


class InvalidTime(Problem, ids=["when"]): ...


class KeyFileUnusable(Problem, ids=["unreadable", "identity"]): ...


class IdentityMissing(Problem, ids=["no-identity"]): ...


class GuardRunning(Problem, ids=["guard-runs"]): ...


# ---- types: files and hosts


class SystemFailure(Problem, ids=["system"]): ...


class NoStateDir(Problem, ids=["no-state-dir"]): ...


class JournalDamaged(Problem, ids=["journal-damaged"]): ...


class DoesNotRestore(Problem, ids=["does-not-restore"]):
    """The data itself does not restore, as opposed to a failure of a host or of this machine."""


class NotASnapshot(Problem, ids=["no-db-file", "snapshot-length"]): ...


class NoSnapshotInside(NotASnapshot, ids=["snapshot-none-inside"]): ...


class DiskTooFull(Problem, ids=["disk-space"]): ...


class ProgramTooNew(Problem, ids=["program-too-new"]): ...


class OnlyOtherMembers(Problem, ids=["data-of-others"]):
    """A host has settings for etcd, but only those of other members."""


class NotOnLoopback(Problem, ids=["loopback-host"]):
    """A member has a loopback address, and this machine does not have it."""


class DataDirDiffers(Problem, ids=["data-dir-differs"]):
    """A running member's next start would use other data."""


class DataOffVolume(Problem, ids=["data-off-volume"]):
    """A static pod's data directory is on no hostPath volume."""


class SettingsUnreadable(Problem, ids=["config-file-missing", "config-file-unparsable"]): ...


class FilesDeleted(Problem, ids=["files-deleted"]): ...
