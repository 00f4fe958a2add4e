"""English: what filled a database, and the way out."""

from __future__ import annotations

from typing import Final

TEXTS: Final[dict[str, str]] = {
    "space.responsible": "{prefix} has {share} % of the data: {size} in {keys} {keys:key|keys}.",
    "space.responsible-kind": "The kind {kind} ({prefix}) has {share} % of the data: {size} in {keys} objects.",
    "space.delete-kind": "If none of these objects is needed, stop the client that creates them, and review their deletion: {command}",
    "space.free-pages": "Most of the file is free space, which a compaction of the history has left.",
    "space.history": "Most of the data is history.",
    "space.history.kubernetes": "The API server compacts the history every 5 minutes (--etcd-compaction-interval), but not while the database is full. If it fills again, find the client that rewrites these objects, or raise the quota.",
    "space.history.unknown": "The settings of {member} could not be read: set --auto-compaction-retention, or lower it if it is already set.",
    "space.history.too-long": "{member} compacts automatically (--auto-compaction-mode={mode}, --auto-compaction-retention={retention}). If the quota fills within that retention, raise the quota or lower the retention: {command}",
    "space.history.unlimited": "{member} does not compact automatically, so its history grows until the quota is reached. To keep one hour: {command}",
    "space.if-stopped": "If a member is stopped and its database is full, start it with a larger --quota-backend-bytes, then run `balsadm recover space`. To see what fills it while it is stopped: $ balsadm du --at DATA_DIR",
    "problem.defrag-space": "The defragmentation of {member} writes a copy of its data, which needs about {needed} in {path} on {host}. Only {free} is free. Enlarge that disk, or remove other files from it, or delete keys. `balsadm recover clean` removes the data that earlier repairs have moved aside.",
    "space.copy-may-remain": "The failed defragmentation may have left member/snap/db.tmp* in the data directory of {member}. Delete that file, or restart the member.",
    "space.copy-removed": "Removed {path} on {host}, which a failed defragmentation had left.",
    "space.disk-unchecked": "The disk space of {members} could not be checked. The defragmentation needs about {needed} beside each database file.",
    "space.stopped": "{member}, the only member, is stopped. Its database has {size}. To see what fills it, run this on {host}: $ balsadm du --at {quoted}\nTo free space, start the member first: {command}",
    "space.watchers-unchecked": "The metrics of {member} could not be read, so the compaction does not wait for its slow watchers.",
    "finding.watchers-behind": "Watchers of {about} were still behind after {seconds} s. The compaction cancels them, and their clients have to read all keys again.",
}
