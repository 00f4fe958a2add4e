"""`Check`: everything that is declared about one finding. The declarations are in `checks/__init__.py`."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import KW_ONLY, dataclass
from enum import Flag, auto
from typing import Final

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.survey.readings.cluster import Facts

ERROR: Final = "error"
WARNING: Final = "warning"
INFO: Final = "info"
GRADED: Final = ""
"""As a severity: the check grades each finding itself, such as a certificate that expires or has expired."""


class Alerting(Flag):
    """How the guard treats a finding. By default it alerts on each warning and error, once for each `about`."""

    DEFAULT = 0
    OUTAGE = auto()
    """The cluster does not serve. All such findings are one alert."""
    SILENT_MEMBER = auto()
    """The member does not respond, so its other alerts cannot be checked and stay open."""
    ONE_PER_CLUSTER = auto()
    """It names one member as an example, such as the fullest. Another example is not a new problem."""
    ALSO_AS_INFO = auto()
    """It is sent although its severity is `info`."""
    WITH_PREFIXES = auto()
    """The alert lists the largest and fastest-growing prefixes."""
    EXPECTED_OF_RESTART = auto()
    """It is not sent for a member that an operation is restarting."""
    EXPECTED_OF_OPERATION = auto()
    """It is not sent while any operation runs."""
    EXPECTED_OF_REPLACEMENT = auto()
    """It is not sent while the guard replaces a member, which is unnamed and unstarted for a while."""
    EXPECTED_BEFORE_BACKUP = auto()
    """It is not sent while the backup that will end it is running."""


@dataclass(frozen=True, slots=True)
class Check:
    run: Callable[[Facts], Iterable[Finding]]
    """A pure function that returns findings with the check's own ID."""
    needs: tuple[str, ...] = ()
    """The sources that must be gathered for it in addition to the members."""
    _: KW_ONLY
    severity: str = GRADED
    in_status: bool = False
    """Whether `balsadm status` runs it: it shows whether the cluster serves now, or whether it could be restored."""
    is_advised: bool = False
    """Whether a finding without a remedy of its own gets the repair that `recover` would advise."""
    alerting: Alerting = Alerting.DEFAULT
    explains: tuple[str, ...] = ()
    """The findings that are its symptoms, whichever member they are about."""
    explains_of_member: tuple[str, ...] = ()
    """The findings that are its symptoms if they are about the same member."""
