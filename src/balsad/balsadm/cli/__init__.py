"""The command line of `balsadm`. A command reads its flags, calls a package below, and prints the result.

    app.py       command line -> command -> exit code
    help.py      the help, and schemas.py the JSON Schemas, from the declarations in `balsadm.commands`
    GROUP/       the functions of one group of commands: `FUNCTION(context: Context) -> None`

A command reaches the cluster through `context.session` and reports through `context.output`:

    output.say("backup.saved", where=..., size=...)   a result line on standard output; not with `-w json`
    output.note("backup.waits", seconds=3)            progress on standard error
    output.table(("member", "role"), rows)            columns, by the IDs `column.member` and `column.role`
    output.result["revision"] = 48211907              a field of the JSON object
    output.find("cert-expiry", about="etcd02", remedy=balsadm("doctor", "cert-expiry"), days=12)
                                                      a finding; with severity="error" the command fails
    raise Problem("no-target", code=USAGE, ...)       ends the command with the text `problem.no-target`
    context.confirm(steps)                            before a change: shows the plan, handles --dry-run and --yes

`base/change_tracking.py` supplies `changed` of the JSON object.
Exit codes are in `base/problem.py`. The packages below raise `Problem` with an ID and fields, never with text.
The commands that a problem suggests are in `texts/commands.py`.
"""

from __future__ import annotations


def main() -> None:
    """Run balsadm with the process's arguments and end the process."""
    import sys

    from balsad.base.startup import importing

    with importing():
        from balsad.balsadm.cli.app import run
        from balsad.base.go.signals import take_signals_as_go
        from balsad.ctl.console import Console, leave
        from balsad.ctl.etcdctl import tidy_environment

    take_signals_as_go(handles_interrupts=True)
    tidy_environment()
    console = Console()
    leave(console, run(console, sys.argv[1:]))
