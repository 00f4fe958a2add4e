"""An in-process SFTP server with the limits of small ones: no hard links, and connections that break."""

from __future__ import annotations

import asyncio
import threading
import warnings
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from tests.kit.waiting import TIMEOUT_S

with warnings.catch_warnings():
    warnings.simplefilter("ignore")
    import asyncssh


@contextmanager
def sftp_server(
    scratch: Path,
    *,
    has_links: bool = True,
    calls_max: int = 0,
    cuts_after_link: int = 0,
    free_blocks: int | None = None,
) -> Iterator[tuple[str, dict[str, Any]]]:
    """A target below `scratch/backups`. After `calls_max` files were opened the connection is cut, once.

    It is also cut after each of the first `cuts_after_link` links. With `free_blocks`, writes fail as in OpenSSH.
    """
    host, user = (asyncssh.generate_private_key("ssh-ed25519") for _ in range(2))
    user.write_private_key(scratch / "user")
    (scratch / "authorized").write_bytes(user.export_public_key())
    left, cuts = [calls_max], [cuts_after_link]

    class Server(asyncssh.SFTPServer):
        def __init__(self, channel: Any) -> None:
            super().__init__(channel)
            self._connection = channel.get_connection()

        def link(self, oldpath: bytes, newpath: bytes) -> None:
            if not has_links:
                raise asyncssh.SFTPOpUnsupported("no hard links")
            super().link(oldpath, newpath)
            if cuts[0]:
                cuts[0] -= 1
                self._connection.abort()

        def write(self, file_obj: object, offset: int, data: bytes) -> int:
            if free_blocks is not None:
                raise asyncssh.SFTPFailure("Failure")
            return super().write(file_obj, offset, data)

        def statvfs(self, path: bytes) -> Any:
            return asyncssh.SFTPVFSAttrs(bsize=4096, frsize=4096, blocks=1 << 20, bavail=free_blocks)

        def open(self, path: bytes, pflags: int, attrs: Any) -> object:
            if left[0]:
                left[0] -= 1
                if not left[0]:
                    self._connection.abort()
            return super().open(path, pflags, attrs)

    connections: list[Any] = []

    class Tracked(asyncssh.SSHServer):
        def connection_made(self, connection: Any) -> None:
            connections.append(connection)

    async def serve() -> Any:
        return await asyncssh.listen(
            "127.0.0.1",
            0,
            server_host_keys=[host],
            authorized_client_keys=str(scratch / "authorized"),
            sftp_factory=Server,
            server_factory=Tracked,
        )

    loop = asyncio.new_event_loop()
    thread = threading.Thread(target=loop.run_forever, daemon=True)
    thread.start()
    server = asyncio.run_coroutine_threadsafe(serve(), loop).result(TIMEOUT_S)
    port = server.get_port()
    known = f"[127.0.0.1]:{port} {host.export_public_key().decode()}"
    (scratch / "known_hosts").write_text(known)
    try:
        settings = {"ssh-key": str(scratch / "user"), "known-hosts": str(scratch / "known_hosts")}
        yield f"sftp://backup@127.0.0.1:{port}{scratch}/backups", settings
    finally:
        asyncio.run_coroutine_threadsafe(_end(server, connections), loop).result(TIMEOUT_S)
        loop.call_soon_threadsafe(loop.stop)
        thread.join()
        loop.close()


async def _end(server: Any, connections: list[Any]) -> None:
    server.close()
    for connection in connections:
        connection.abort()
        await connection.wait_closed()
    await asyncio.sleep(0)  # the transports close their sockets in the next iteration
    tasks = asyncio.all_tasks() - {asyncio.current_task()}
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)
