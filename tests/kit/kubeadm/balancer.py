"""A TCP load balancer like the HAProxy of kubeadm's guide: round robin over the API servers that pass /healthz."""

import asyncio
import ssl
import threading
from contextlib import suppress

PORT = 6443
_CHECK_S = 10.0


class Balancer:
    """Runs in a thread until the sandbox ends."""

    def __init__(self, address, backends):
        self.address, self._backends = address, backends
        self._healthy = []
        threading.Thread(target=asyncio.run, args=[self._run()], daemon=True).start()

    async def _run(self):
        await asyncio.start_server(self._forward, self.address, PORT)
        await asyncio.gather(*map(self._check, self._backends))

    async def _check(self, backend):
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        while True:
            status = b""
            with suppress(OSError):
                async with asyncio.timeout(_CHECK_S):
                    reader, writer = await asyncio.open_connection(backend, PORT, ssl=context)
                    try:
                        writer.write(b"GET /healthz HTTP/1.0\r\n\r\n")
                        status = await reader.readline()
                    finally:
                        writer.close()
            if b" 200 " not in status:
                self._healthy = [other for other in self._healthy if other != backend]
            elif backend not in self._healthy:
                self._healthy.append(backend)
            await asyncio.sleep(1)

    async def _forward(self, reader, writer):
        try:
            self._healthy.append(backend := self._healthy.pop(0))
            theirs, ours = await asyncio.wait_for(asyncio.open_connection(backend, PORT), _CHECK_S)
        except (OSError, IndexError):
            writer.close()
            return
        await asyncio.gather(_copy(reader, ours), _copy(theirs, writer))


async def _copy(reader, writer):
    with suppress(OSError):
        while data := await reader.read(1 << 16):
            writer.write(data)
            await writer.drain()
    writer.close()
