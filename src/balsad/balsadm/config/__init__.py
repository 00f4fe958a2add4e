"""The cluster file: reading, validation and verified edits."""

from balsad.base.lazy import importer

# Released programs import these names from here.
__getattr__ = importer(
    __name__,
    {
        "balsad.balsadm.config.cluster_file": (
            "SYSTEM_FILE",
            "KnownCluster",
            "ClusterFile",
            "paths",
            "path_to_write",
            "load",
            "without_secrets",
            "add",
            "toml_of",
            "update_cluster",
            "note_backup",
            "replace_values",
            "set_default",
            "write_file",
        )
    },
)
