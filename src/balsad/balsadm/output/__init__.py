"""What a command prints: text or JSON, columns, progress, and escaping for terminals."""

from balsad.base.lazy import importer

# Released programs import these names from here.
__getattr__ = importer(
    __name__, {"balsad.balsadm.output.printer": ("FORMAT", "SelectedCluster", "Output", "RecordingOutput")}
)
