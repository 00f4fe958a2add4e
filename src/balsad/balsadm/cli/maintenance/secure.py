"""`balsadm secure`: moves a cluster to TLS, and with --close ends plain HTTP."""

from __future__ import annotations

from balsad.balsadm.cli.operation import launcher
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.invocation.repairs.dispatch import carry_out
from balsad.balsadm.survey.table.actions import MoveToTls


def run(context: Context) -> None:
    carry_out(launcher(context), MoveToTls(closes=context.flags.on("close")))
