"""The encryption settings that `protect` chooses, and the change of the key. All functions raise Problem.

Two settings of the policy control encryption. `recipients` are the public keys for which backups are encrypted; without
any, they are not. `identity` is the path of a file on this host with secret keys. It is optional, because only reading
a backup needs it. `flags` has only the flags that were given.
"""

from __future__ import annotations

import os
from collections.abc import Sequence
from contextlib import suppress
from datetime import datetime, timedelta

from balsad.balsadm.backup.catalog.archive import Backup
from balsad.balsadm.backup.formats.packing import can_decrypt, make_packer, new_identity, public_keys
from balsad.balsadm.backup.protection.stores import Flags, Table
from balsad.balsadm.backup.restore_points.retention import Keep
from balsad.balsadm.base.files import PRIVATE_FILE
from balsad.balsadm.base.problem import USAGE, KeyFileUnusable, Problem
from balsad.balsadm.base.text_files import read_text
from balsad.balsadm.config.file_changes import FileChange


def choose_keys(flags: Flags, policy: Table, default_path: str, *, is_adopted: bool) -> FileChange | None:
    """Set `recipients` and `identity`. Returns the key file to write, if there is a new key.

    `is_adopted`: the recipients come from the target, so the secret key of this host may be an earlier one.
    """
    # `--identity ""` removes the secret key from the policy. It is allowed only together with --recipient.
    if flags.get("identity") == "":
        if "recipient" not in flags:
            raise Problem("empty-value", code=USAGE, name="--identity")
        policy.pop("identity", None)
    if flags.get("new-key"):
        return _create_key(policy, default_path)
    if flags.get("unencrypted"):
        policy.pop("recipients", None)
    elif not policy.get("recipients") and (flags.get("encrypt") or flags.get("identity")):
        # Turn encryption on, with an existing key file if there is one.
        path = policy.setdefault("identity", default_path)
        if path == default_path and not os.path.lexists(path) and not flags.get("identity"):
            return _create_key(policy, default_path)
        policy["recipients"] = public_keys(path)[:1]
        if not policy["recipients"]:  # no public key can be derived from the file, as for an SSH key
            raise Problem("protect-ssh-identity", code=USAGE, path=path)
    elif policy.get("recipients") and "identity" not in flags:
        # Encryption is already on, and the user has named no secret key.
        _find_identity(policy, default_path, is_adopted=is_adopted)
    recipients, path = policy.get("recipients", []), policy.get("identity", "")
    make_packer(recipients)  # called only to refuse an invalid recipient
    if path and not can_decrypt(recipients, path):
        raise Problem("protect-other-key", code=USAGE, path=path, recipients=", ".join(recipients))
    return None


def _find_identity(policy: Table, default_path: str, *, is_adopted: bool) -> None:
    """Set `identity` to a secret key on this host that fits the recipients, if there is one.

    A configured key is kept without a test, unless the recipients were adopted.
    """
    # Removing `identity` makes it a candidate like the default file. The first candidate that fits is set.
    candidates = [policy.pop("identity", "")] if is_adopted else []
    for path in filter(None, (*candidates, default_path)):
        with suppress(KeyFileUnusable):
            if "identity" not in policy and can_decrypt(policy["recipients"], path):
                policy["identity"] = path


def _create_key(policy: Table, path: str) -> FileChange:
    """Make a new key the policy's only recipient. Its file retains the earlier secret keys, for earlier backups."""
    text, recipient = new_identity()
    # The earlier keys are in the file at `path`, which is replaced, and in the configured file if that is another.
    for earlier in dict.fromkeys(filter(os.path.lexists, (path, policy.get("identity", path)))):
        if public_keys(earlier):
            text += read_text(earlier).rstrip("\n") + "\n"
        elif earlier == path:  # the file has other contents, which must not be overwritten
            raise Problem("protect-key-in-the-way", code=USAGE, path=path)
    policy["recipients"], policy["identity"] = [recipient], path
    return FileChange(path, text, PRIVATE_FILE)


def backups_of_other_keys(backups: Sequence[Backup], recipients: Sequence[str]) -> list[Backup]:
    """Select the encrypted backups that none of these recipients can decrypt."""
    return [
        backup
        for backup in backups
        if backup.manifest.recipients and set(recipients).isdisjoint(backup.manifest.recipients)
    ]


def last_expiry(backups: Sequence[Backup], keep: Keep, every_s: float) -> datetime | None:
    """By when retention has removed these backups, if new ones are taken as scheduled; None for never."""
    if not keep.is_set:
        return None
    interval = timedelta(seconds=every_s)
    # How far back each retention rule reaches. `hourly` to `monthly` are numbers of backups, which span more time if
    # backups are rarer than the rule's unit. `within` and `changes` are durations.
    periods = {keep.hourly * max(timedelta(hours=1), interval), keep.daily * max(timedelta(days=1), interval)}
    periods |= {timedelta(weeks=keep.weekly), timedelta(days=31 * keep.monthly), keep.within, keep.changes}
    # Retention is applied by the next backup, and the window of changes begins at the backup before it.
    return max(backup.manifest.taken for backup in backups) + max(periods) + 2 * interval
