"""Errors of bbolt files: locked by another process, or broken bytes."""

from __future__ import annotations

from balsad.server.storage.errors import StorageError


class DatabaseLockedError(StorageError):
    """Another process has the file open for writing."""

    def __init__(self, path: str) -> None:
        super().__init__(path, "cannot lock the database file: another process is using it")


class CorruptDatabaseError(StorageError):
    """The file's bytes are not what bbolt's format says they must be."""

    def __init__(
        self, path: str, page: int, page_size: int = 0, expected: str = "", found: str = "", *, offset: int = 0
    ) -> None:
        reason = f"page {page} is broken: expected {expected}, found {found}"
        super().__init__(path, reason, offset=offset or page * page_size)
        self.page = page
        self.expected = expected
        self.found = found


class BucketNotFoundError(StorageError):
    """A write or read names a bucket that was never created."""

    def __init__(self, path: str, bucket: bytes) -> None:
        super().__init__(path, f"there is no bucket {bucket.decode('utf-8', 'backslashreplace')!r}")
        self.bucket = bucket
