"""A proxy that delays traffic to and from one etcd server.

Usage: `python -I delaying_proxy.py LISTEN_ADDRESS PORT TARGET_PORT DELAY_FILE`

DELAY_FILE contains the delay in seconds, optionally followed by a space and the address
of the only client to delay. It is read several times per second; a missing file means
no delay. netem is not used because some kernels lack it.
"""

import asyncio
import contextlib
import sys
import time
from pathlib import Path

POLL_INTERVAL = 0.1
CHUNK = 1 << 16


class DelayingProxy:
    def __init__(self, address: str, port: int, file: Path) -> None:
        self._address = address
        self._port = port
        self._file = file
        self._delay = 0.0
        self._delayed_client = ""
        """Address of the client to delay; empty for all clients."""

    async def poll_delay_file(self) -> None:
        while True:
            try:
                seconds, _, self._delayed_client = self._file.read_text().partition(" ")
                self._delay = float(seconds)
            except OSError, ValueError:
                self._delay = 0.0
            await asyncio.sleep(POLL_INTERVAL)

    async def serve(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        try:
            upstream_reader, upstream_writer = await asyncio.open_connection(
                self._address, self._port
            )
        except OSError:
            writer.close()
            return
        client = writer.get_extra_info("peername")[0]
        tasks = [
            asyncio.create_task(self._forward(reader, upstream_writer, client)),
            asyncio.create_task(self._forward(upstream_reader, writer, client)),
        ]
        await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        for task in tasks:
            task.cancel()
        for end in (writer, upstream_writer):
            end.close()

    async def _forward(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, client: str
    ) -> None:
        """Forward chunks in order, each with the delay in effect when it arrived."""
        chunks: asyncio.Queue[tuple[float, bytes]] = asyncio.Queue(1000)

        async def read() -> None:
            data = b"x"
            while data:
                data = await reader.read(CHUNK)
                delay = self._delay if self._delayed_client in ("", client) else 0.0
                await chunks.put((time.monotonic() + delay, data))

        reading = asyncio.create_task(read())
        try:
            while True:
                due, data = await chunks.get()
                await asyncio.sleep(max(0.0, due - time.monotonic()))
                if not data:
                    return
                writer.write(data)
                await writer.drain()
        finally:
            reading.cancel()
            with contextlib.suppress(asyncio.CancelledError, OSError):
                await reading


async def main(address: str, port: str, target: str, file: str) -> None:
    proxy = DelayingProxy(address, int(target), Path(file))
    server = await asyncio.start_server(proxy.serve, address, int(port))
    async with server:
        await asyncio.gather(server.serve_forever(), proxy.poll_delay_file())


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
