"""The server's command line: `etcd [flags]`.

Source: etcd server/etcdmain/main.go and etcd.go.
"""

from __future__ import annotations

import gc
import os
import sys
from collections.abc import Iterable
from typing import Final

from balsad.base.go.signals import end_by_interrupt, take_signals_as_go, write_stacks_at_once
from balsad.base.sandbox import with_sandbox_hint
from balsad.base.typed_text import tidy_variables
from balsad.server.config import build_info
from balsad.server.config.checks import check_start
from balsad.server.config.default_host import default_host
from balsad.server.config.load import Loaded, load
from balsad.server.config.log_settings import LogSettings
from balsad.server.config.notes import Note
from balsad.server.config.server_config import ClusterFullError, ServerConfig, StartError
from balsad.server.observe import logs

_log: Final = logs.get_logger("balsad.main")


def main(argv: list[str] | None = None) -> int:
    """Run the command; returns the exit code."""
    arguments = list(sys.argv if argv is None else argv)
    if not __debug__:
        print("etcd: balsad requires assertions: start Python without -O", file=sys.stderr)
        return 1
    take_signals_as_go()
    tidied = tidy_variables(os.environ, "ETCD_")
    # These two subcommands end the process themselves.
    if arguments[1:2] == ["gateway"]:
        from balsad.ctl import etcd_gateway

        etcd_gateway.main(arguments)
    if arguments[1:2] == ["grpc-proxy"]:
        from balsad.ctl import etcd_grpc_proxy

        etcd_grpc_proxy.main(arguments)
    loaded = load(arguments[1:], os.environ, default_host)
    if loaded.stdout or loaded.stderr:
        _print(loaded.stdout, loaded.stderr)
    logs.set_up()
    if tidied:
        _log.warning(
            "removed whitespace, quotation marks or comments from environment variables", extra={"variables": tidied}
        )
    _log_notes(loaded.early_notes)
    if loaded.exit_code is not None:
        return loaded.exit_code
    logs.hook_uncaught()
    problem = loaded.problem
    if loaded.log_settings is not None:
        problem = _set_up_logs(loaded.log_settings) or problem
    return _start(arguments, loaded, problem)


def _print(out: str, error: str) -> None:
    """Print to stdout, then to stderr, in this order even if both are the same file. Ends the process if that fails."""
    from balsad.ctl.console import Console, Exit

    for descriptor, text in ((1, out), (2, error)):
        console = Console(out_fd=descriptor)
        console.write(os.fsencode(text))
        try:
            console.flush()
        except Exit as ended:
            sys.exit(ended.status)


def _start(arguments: list[str], loaded: Loaded, problem: str) -> int:
    """Check the configuration, and run a member or a v2 proxy until it ends. Returns the exit code.

    `problem` is the error in the flags or the log settings; it is empty if there was none.
    """
    _log_notes(loaded.notes)
    _log.info("Running: ", extra={"args": arguments})
    config = loaded.config
    if problem or config is None:
        _log.warning("failed to verify flags", extra={"error": problem})
        if loaded.lacks_advertise_urls:
            _log.warning("advertise client URLs are not set", extra={"error": problem})
        return 1
    _log_notes(loaded.notes_after)
    _log_notes([build_info.form_note()])
    try:
        data_dir_kind = _inspect_data_dir(config.data_dir)
        check_start(config)
        # An existing data dir determines the mode; the flag applies only to an empty one.
        is_proxy = data_dir_kind == "proxy" if data_dir_kind else config.proxy != "off"
        try:
            return _serve(config, is_proxy=is_proxy)
        except ClusterFullError:
            return _serve(config, is_proxy=True)
    except (StartError, OSError) as problem_found:
        reason = with_sandbox_hint(_in_words(problem_found))
        if isinstance(problem_found, StartError) and problem_found.headline:
            _log.critical(problem_found.headline, extra={"error": reason})
            return 1
        _log.warning("failed to start etcd", extra={"error": reason})
        # etcd logs this message for any failed start.
        _log.critical("discovery failed", extra={"error": reason})
        return 1


def _in_words(problem: StartError | OSError) -> str:
    """Format an error for the log. A system error reads as in Go: `PATH: reason`, in lower case."""
    if isinstance(problem, OSError) and problem.strerror:
        return f"{problem.filename}: {problem.strerror.lower()}" if problem.filename else problem.strerror.lower()
    return str(problem)


def _serve(config: ServerConfig, *, is_proxy: bool) -> int:
    """Prepare the process, then run the member or the v2 proxy. Returns the exit code."""
    # An interrupt before the start just ends the process.
    end_by_interrupt()
    # Imports make no garbage, so the collector would only take time.
    gc.disable()
    # Imported here, as `--help` and `--version` do not need a member's packages.
    from balsad.main import serve, serve_proxy
    from balsad.server.env.command_line import show_as_etcd
    from balsad.server.env.heap import keep_freed_memory

    gc.freeze()
    gc.enable()
    keep_freed_memory()
    show_as_etcd(sys.argv, os.environ)
    write_stacks_at_once()
    return serve_proxy(config) if is_proxy else serve(config)


def _log_notes(notes: Iterable[Note]) -> None:
    for note in notes:
        _log.log(logs.LEVELS[note.level], note.message, extra=note.fields)


def _set_up_logs(settings: LogSettings) -> str:
    """Set up the logger; returns the error, or an empty text."""
    try:
        logs.set_up(level=settings.level, form=settings.format, outputs=settings.outputs, rotation=settings.rotation)
    except OSError as reason:
        return with_sandbox_hint(str(reason))
    return ""


def _inspect_data_dir(path: str) -> str:
    """The kind of the data dir: `member`, `proxy`, or empty. Raises: StartError. Source: identifyDataDirOrDie."""
    try:
        names = sorted(os.listdir(path))
    except FileNotFoundError:
        return ""
    except OSError as error:
        raise StartError(f"failed to list data directory {_in_words(error)}") from None
    for name in names:
        if name not in ("member", "proxy"):
            _log.warning("found invalid file under data directory", extra={"filename": name, "data-dir": path})
    if "proxy" in names and "member" in names:
        raise StartError("invalid datadir; both member and proxy directories exist")
    for kind in ("member", "proxy"):
        if kind in names:
            _log.info("server has been already initialized", extra={"data-dir": path, "dir-type": kind})
            return kind
    return ""


if __name__ == "__main__":
    sys.exit(main())
