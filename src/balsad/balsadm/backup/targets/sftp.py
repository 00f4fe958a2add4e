"""A directory on a host that is reached by SFTP, by the package asyncssh: `sftp://USER@HOST:PORT/DIRECTORY`.

Keys, known hosts and the like are those of the user's own ssh, unless `ssh-key` and `known-hosts` name others. As in a
directory, a file is written under a temporary name and linked to its name, or renamed where the server has no hard
links. A lost connection is reopened.
"""

from __future__ import annotations

import asyncio
import getpass
import os
import posixpath
import sys
import threading
import warnings
import weakref
from collections.abc import Callable, Coroutine, Mapping, Sequence
from contextlib import suppress
from functools import cache, cached_property, partial
from typing import Any, Final, TypeVar
from urllib.parse import unquote, urlsplit

from balsad.balsadm.backup.targets import STORED_BYTES_MAX, TEMPORARY_PREFIX, Item, MountedTarget, is_listed
from balsad.balsadm.backup.targets.retries import Retries, is_network_error
from balsad.balsadm.base.files import PRIVATE_DIRECTORY, PRIVATE_FILE
from balsad.balsadm.base.problem import USAGE, Problem, extra_package
from balsad.balsadm.cluster.probing import why_unreachable

T = TypeVar("T")
Items = list[Item]
CONNECT_S: Final = 20
ALIVE_S: Final = 15
"""Packing the next part takes a while: firewalls drop idle connections."""
SYSTEM_KNOWN_HOSTS: Final = "/etc/ssh/ssh_known_hosts"
_IMPATIENT_CALL_S: Final = 120
"""A server whose disk hangs still responds to keepalives. One call may list the whole target."""
_BLOCK_BYTES: Final = 4 << 20


@cache
def _loop() -> asyncio.AbstractEventLoop:
    """The event loop of all connections, in a thread of its own."""
    loop = asyncio.new_event_loop()
    threading.Thread(target=loop.run_forever, name="sftp", daemon=True).start()
    return loop


def open_sftp(url: str, settings: Mapping[str, Any], _environ: object, *, patient: bool = True) -> SftpTarget:
    return SftpTarget(url.strip(), settings, patient=patient)


class SftpTarget(MountedTarget):
    """See `Target`. One connection, which is closed when the target is no longer used."""

    def __init__(self, url: str, settings: Mapping[str, Any], *, patient: bool = True) -> None:
        parts = urlsplit(url)
        super().__init__(url)
        self._call_s_max = None if patient else _IMPATIENT_CALL_S
        self._retries = Retries(_is_network_fault, patient=patient)
        self.is_exclusive = True
        self._host = parts.hostname or ""
        self._directory = unquote(parts.path)
        if not self._host or not self._directory.strip("/"):
            raise Problem("target-scheme", code=USAGE, url=url)
        seconds = CONNECT_S if patient else CONNECT_S // 5
        self._options: dict[str, Any] = {"connect_timeout": seconds, "login_timeout": seconds}
        self._options["keepalive_interval"] = ALIVE_S
        self._connecting = threading.Lock()
        self._connected: Any = None
        self._loop = _loop()
        if parts.port:
            self._options["port"] = parts.port
        if parts.username:
            self._options["username"] = unquote(parts.username)
        if settings.get("ssh-key"):
            self._options |= {"client_keys": [settings["ssh-key"]], "agent_path": None}
        if settings.get("known-hosts"):
            self._options["known_hosts"] = settings["known-hosts"]

    # ---- connection

    @cached_property
    def _ssh(self) -> Any:
        """The package asyncssh. Importing it triggers deprecation warnings in its dependencies, which are hidden."""
        with warnings.catch_warnings():
            warnings.simplefilter("ignore")
            asyncssh = extra_package("asyncssh", "sftp", self.url)
        try:
            getpass.getuser()
        except (KeyError, OSError):
            # In a container the user may have no name. The package refuses to connect without one.
            os.environ["LOGNAME"] = str(os.getuid())
        return asyncssh

    def _client(self) -> Any:
        """The connection that all threads share."""
        with self._connecting:
            if self._connected is None:
                self._connected = self._wait(self._connect())
            return self._connected

    async def _connect(self) -> Any:
        ssh = self._ssh
        try:
            connection = await ssh.connect(self._host, **self._options)
        except ssh.HostKeyNotVerifiable:
            # The package reads the user's file alone.
            if "known_hosts" in self._options or not os.path.isfile(SYSTEM_KNOWN_HOSTS):
                raise
            connection = await ssh.connect(self._host, known_hosts=SYSTEM_KNOWN_HOSTS, **self._options)
        # Long-running commands open a target repeatedly.
        weakref.finalize(self, self._loop.call_soon_threadsafe, connection.close)
        return await connection.start_sftp_client()

    def _wait(self, call: Coroutine[Any, Any, T]) -> T:
        """Run a coroutine in the event loop's thread, and block until it ends or its time is up."""
        return asyncio.run_coroutine_threadsafe(asyncio.wait_for(call, self._call_s_max), self._loop).result()

    def _run(self, work: Callable[[Any], Coroutine[Any, Any, T]]) -> T:
        """Run `work`, which may be repeated, with a connection. Raises Problem."""
        return self._retries.call(partial(self._attempt, work))

    def _attempt(self, work: Callable[[Any], Coroutine[Any, Any, T]]) -> T:
        """Run `work` once. A lost connection is dropped, so that the next attempt reconnects. Raises Problem."""
        client = None
        try:
            client = self._client()
            return self._wait(work(client))
        except (self._ssh.Error, OSError, ValueError) as error:
            if client is not None and _is_network_fault(error):
                with self._connecting:
                    if self._connected is client:
                        self._connected = None
            raise self._problem(error) from error

    # ---- the calls of `Target`

    def put_new(self, name: str, data: bytes) -> bool:
        async def create(client: Any) -> bool:
            return await self._put_new(client, self._at(name), data)

        return self._retries.put_new(name, data, partial(self._attempt, create), self.get)

    async def _put_new(self, client: Any, path: str, data: bytes) -> bool:
        ssh = self._ssh
        directory = posixpath.dirname(path)
        temporary = f"{directory}/{TEMPORARY_PREFIX}{os.urandom(8).hex()}"
        try:
            if not await client.exists(directory):
                await self._make_directories(client, posixpath.relpath(directory, self._directory).split("/"))
            async with client.open(temporary, "wb", ssh.SFTPAttrs(permissions=PRIVATE_FILE)) as file:
                for at in range(0, len(data), _BLOCK_BYTES):
                    await file.write(data[at : at + _BLOCK_BYTES])
                with suppress(ssh.SFTPOpUnsupported):
                    await file.fsync()
            try:
                await client.link(temporary, path)
            except ssh.SFTPError:
                # OpenSSH says no more than "Failure" where the name is taken.
                if await client.exists(path):
                    return False
                self.is_exclusive = False
                await client.rename(temporary, path)
            return True
        except ssh.SFTPFailure as error:
            if await self._is_full(client):  # before the temporary file frees its space
                raise ssh.SFTPNoSpaceOnFilesystem("no space left on device") from error
            raise
        finally:
            with suppress(ssh.SFTPError):  # Without the right to delete, a second hard link remains.
                await client.remove(temporary)

    async def _is_full(self, client: Any) -> bool:
        """OpenSSH speaks version 3 of the protocol, which reports a full disk only as "Failure"."""
        try:
            usage = await client.statvfs(self._directory)
        except (self._ssh.SFTPOpUnsupported, self._ssh.SFTPFailure):
            return False
        return bool(usage.bavail * usage.frsize < _BLOCK_BYTES or (usage.files and not usage.favail))

    async def _make_directories(self, client: Any, names: Sequence[str]) -> None:
        """Only below the target's own directory, which has to be there. Another thread may make the same ones."""
        path = self._directory
        self.require_mounted(await client.listdir(path))
        for name in names:
            path = posixpath.join(path, name)
            try:
                await client.mkdir(path, self._ssh.SFTPAttrs(permissions=PRIVATE_DIRECTORY))
            except self._ssh.SFTPError:
                if not await client.exists(path):
                    raise

    def get(self, name: str, bytes_max: int = STORED_BYTES_MAX) -> bytes | None:
        async def read(client: Any) -> bytes | None:
            try:
                async with client.open(self._at(name), "rb") as file:
                    size = (await file.stat()).size or 0
                    return b"" if size > bytes_max else bytes(await file.read(size))
            except (self._ssh.SFTPNoSuchFile, self._ssh.SFTPNoSuchPath):
                return None

        return self._run(read)

    def get_range(self, name: str, start: int, length: int) -> bytes:
        async def read(client: Any) -> bytes:
            async with client.open(self._at(name), "rb") as file:
                return bytes(await file.read(length, start))

        return self._run(read)

    def list(self, prefix: str = "") -> Items:
        start = posixpath.dirname(prefix)
        items = self._run(lambda client: self._walk(client, start))
        if not prefix:
            self.require_mounted(item.name for item in items)
        return sorted((item for item in items if item.name.startswith(prefix)), key=lambda item: item.name)

    async def _walk(self, client: Any, directory: str) -> Items:
        try:
            entries = [entry async for entry in client.scandir(self._at(directory))]
        except (self._ssh.SFTPNoSuchFile, self._ssh.SFTPNoSuchPath):
            if not directory:
                raise
            return []
        items: Items = []
        for entry in entries:
            name = posixpath.join(directory, entry.filename)
            if not is_listed(entry.filename):
                continue
            if entry.attrs.type == self._ssh.FILEXFER_TYPE_DIRECTORY:
                items += await self._walk(client, name)
            else:
                items.append(Item(name, entry.attrs.size or 0, modified=entry.attrs.mtime or 0))
        return items

    def delete(self, names: Sequence[str]) -> None:
        async def remove(client: Any) -> None:
            for name in names:
                if await client.exists(self._at(name)):
                    await client.remove(self._at(name))
            for directory in sorted({posixpath.dirname(name) for name in names} - {""}):
                with suppress(self._ssh.SFTPError):  # only if it is empty
                    await client.rmdir(self._at(directory))

        self._run(remove)

    def check(self, *, is_new: bool = False) -> None:
        async def list_names(client: Any) -> list[str] | None:
            if is_new:
                await client.makedirs(
                    self._directory, self._ssh.SFTPAttrs(permissions=PRIVATE_DIRECTORY), exist_ok=True
                )
            return list(await client.listdir(self._directory)) if await client.isdir(self._directory) else None

        names = self._run(list_names)
        if names is None:
            raise Problem("no-folder", path=self.url)
        self.require_mounted(names)

    def _at(self, name: str) -> str:
        return posixpath.join(self._directory, name) if name else self._directory

    def _problem(self, error: Exception) -> Problem:
        ssh = self._ssh
        message = why_unreachable(error)
        if isinstance(error, ssh.HostKeyNotVerifiable):
            return Problem("host-key", code=USAGE, url=self.url, reason=message)
        if isinstance(error, ssh.PermissionDenied | ssh.SFTPPermissionDenied):
            return Problem("target-not-permitted", code=USAGE, url=self.url, reason=message)
        if isinstance(error, ssh.SFTPNoSuchFile | ssh.SFTPNoSuchPath):
            return Problem("no-folder", path=self.url)
        if isinstance(error, ssh.SFTPNoSpaceOnFilesystem | ssh.SFTPQuotaExceeded):
            return Problem("target-full", url=self.url, reason=message)
        if isinstance(error, OSError) and error.filename:  # `ssh-key` or `known-hosts`, on this machine
            message = f"{error.filename}: {message}"
        return Problem("target", url=self.url, reason=message)


def _is_network_fault(error: BaseException | None) -> bool:
    ssh = sys.modules.get("asyncssh")  # Without the package, no request was sent.
    is_lost = ssh and isinstance(error, ssh.ConnectionLost | ssh.SFTPConnectionLost | ssh.SFTPNoConnection)
    return bool(is_lost) or is_network_error(error)
