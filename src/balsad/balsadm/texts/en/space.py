"""English: what filled a database, and the way out."""

from __future__ import annotations

from typing import Final

TEXTS: Final[dict[str, str]] = {
    "space.responsible": "{prefix} has {share} % of the data: {size} in {keys} keys.",
    "space.responsible-kind": "The kind {kind} ({prefix}) has {share} % of the data: {size} in {keys} objects.",
    "space.delete-kind": "If none of these objects is needed, stop the client that creates them, and review their deletion: {command}",
    "space.history.kubernetes": "Most of the data is history. The API server compacts it every 5 minutes (--etcd-compaction-interval), but not while the database is full. If it fills again, find the client that rewrites these objects, or raise the quota.",
    "space.history.unknown": "Most of the data is history. The settings of {member} could not be read: set --auto-compaction-retention, or lower it if it is already set.",
    "space.history.too-long": "Most of the data is history, although {member} compacts automatically (--auto-compaction-retention={retention}). If the quota fills within that retention, raise the quota or lower the retention: {command}",
    "space.history.unlimited": "Most of the data is history, and {member} does not compact automatically. To keep one hour: {command}",
    "space.if-stopped": "If a member is stopped and its database is full, start it with a larger --quota-backend-bytes, then run `balsadm recover space`. To see what fills it while it is stopped: balsadm du --backup DATA_DIR",
    "space.stopped": "{member}, the only member, is stopped. Its database has {size}. To see what fills it, run this on {host}: balsadm du --backup {quoted}\nTo free space, start the member first: {command}",
    "finding.watchers-behind": "Watchers of {about} were still behind after {seconds} s. The compaction cancels them, and their clients have to read all keys again.",
}
