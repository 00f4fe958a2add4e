"""`etcdutl snapshot status` and `restore`. Source: etcdutl snapshot_command.go."""

from __future__ import annotations

from typing import TYPE_CHECKING

from balsad.base.startup import importing
from balsad.ctl.console import EXIT_BAD_ARGS, EXIT_BAD_FEATURE, Failure, expect
from balsad.ctl.context import Context
from balsad.ctl.layouts import AUTO, Layout
from balsad.ctl.logs import log_offline_work

if TYPE_CHECKING:
    from balsad.ctl.printers.base import Printer


def save(context: Context, args: list[str]) -> None:
    raise Failure(EXIT_BAD_ARGS, "In order to download snapshot use: `etcdctl snapshot save ...`")


def printer_of(context: Context) -> Printer:
    """The printer of --write-out, for tools that have no --hex."""
    from balsad.ctl.printers import make_printer  # they import the client, which a restore does not need

    printer = make_printer(context.flags.text("write-out"), context.console, is_hex=False, layout=Layout(AUTO))
    if printer is None:
        raise Failure(EXIT_BAD_FEATURE, "unsupported output format")
    return printer


def status(context: Context, args: list[str]) -> None:
    """Print the revision, number of keys and size of a snapshot file."""
    expect(args, 1, "snapshot status requires exactly one argument")
    printer = printer_of(context)
    from balsad.server.offline.snapshot_status import snapshot_status

    printer.snapshot_status(snapshot_status(args[0]))


@importing()  # Nearly all objects come from imports, which are spread over the work.
def restore(context: Context, args: list[str]) -> None:
    """Create a data directory from a snapshot file."""
    flags = context.flags
    expect(args, 1, "snapshot restore requires exactly one argument")
    if (flags.number("bump-revision") > 0) != flags.on("mark-compacted"):
        raise Failure(EXIT_BAD_ARGS, "--mark-compacted required if --revision-bump > 0")
    from balsad.server.offline.restore import RestoreOptions, snapshot_restore

    options = RestoreOptions(
        snapshot_path=args[0],
        name=flags.text("name"),
        data_dir=flags.text("data-dir"),
        wal_dir=flags.text("wal-dir"),
        initial_advertise_peer_urls=flags.text("initial-advertise-peer-urls"),
        initial_cluster=flags.text("initial-cluster"),
        initial_cluster_token=flags.text("initial-cluster-token"),
        skip_hash_check=flags.on("skip-hash-check"),
        bump_revision=flags.number("bump-revision"),
        mark_compacted=flags.on("mark-compacted"),
    )
    log_offline_work()
    snapshot_restore(options)
    if not flags.flags["initial-cluster-token"].changed:
        context.console.error(
            "Warning: members of an earlier cluster with the same token could join this one and bring its data back. "
            "--initial-cluster-token=NEW-WORD, the same for all restored members, keeps them out."
        )
