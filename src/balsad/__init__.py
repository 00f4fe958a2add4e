"""balsad: etcd, in Python."""

import sys

__version__ = "0.9.0"

if sys.stdin is None or sys.stdout is None or sys.stderr is None:
    from balsad.base.standard_streams import open_missing

    open_missing()

# On an interrupt during the imports, the process ends by that signal without a traceback, as a Go program does. Later
# interrupts are handled by the program's `main`.
_program = sys.argv[0].rpartition("/")[2] if sys.argv else ""
if _program == "-m":
    # The modules of `python -m NAME` are imported under this name: also those of a service that uses the client.
    # So find NAME in the interpreter's own arguments, where the option may be `-m NAME`, `-mNAME` or `-um NAME`.
    _at = next((at for at, word in enumerate(sys.orig_argv) if at and word[:1] == "-" and "m" in word), 0)
    _program = (sys.orig_argv[_at].partition("m")[2] or sys.orig_argv[_at + 1]).partition(".")[0]
if _program in ("etcd", "balsad", "etcdctl", "etcdutl"):
    import _signal  # type: ignore[import-not-found]  # the built-in part of `signal`, which takes longer to load

    if _signal.getsignal(_signal.SIGINT) is not _signal.SIG_IGN:
        _signal.signal(_signal.SIGINT, _signal.SIG_DFL)
