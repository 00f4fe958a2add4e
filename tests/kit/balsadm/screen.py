"""A terminal of 80 columns for balsadm's real `Output`. What it shows is compared with a checked-in text file."""

from types import SimpleNamespace

from syrupy.extensions.single_file import SingleFileSnapshotExtension, WriteMode

from balsad.balsadm.output.columns import width
from balsad.balsadm.output.printer import Output
from balsad.balsadm.texts import Texts

COLUMNS = 80
ONE_SCREEN = 24


class TextFile(SingleFileSnapshotExtension):
    file_extension = "txt"
    _write_mode = WriteMode.TEXT


class Screen:
    """`command` is shown as typed. `-v` and `--lang=zh` in it take effect."""

    def __init__(self, snapshot, command):
        self._snapshot, self._command, self.lines = snapshot.use_extension(TextFile), command, []
        console = SimpleNamespace(print=self.lines.append, error=self.lines.append, flush=lambda: None)
        console.is_terminal = console.is_error_terminal = True
        console.write_error = lambda progress: None
        words = command.split()
        self.texts = Texts("zh" if "--lang=zh" in words else "en")
        session = SimpleNamespace(cluster_name="", for_this_cluster=str)
        self.output = Output(console, self.texts, format="simple", command=words[1], session=session)
        self.output.is_verbose = "-v" in words

    def show(self, *reports):
        for report in reports:
            self.output.show(report)
        return self

    def confirm(self, *steps):
        """Show the plan with these steps, which are `Note`s, and agree to it."""
        self.output.outline_plan([step.text_id for step in steps])
        self.output.show_plan([step.written(self.texts) for step in steps])
        if {"--yes", "--dry-run", "</dev/null"}.isdisjoint(self._command.split()):
            self.lines += [self.texts("plan.type-yes"), "> yes"]
        return self

    def check(self, rows_max=ONE_SCREEN):
        self.output.finish()
        text = "\n".join(self.lines)
        assert f"$ {self._command}\n{text}\n" == self._snapshot
        rows = sum(max(1, -(-width(line) // COLUMNS)) for line in text.split("\n"))
        assert self.output.is_verbose or rows <= rows_max
