"""The line to a region: a TCP proxy that delays what passes, and that can be cut."""

import asyncio
import threading

HERE = "127.0.0.1"
CHUNK_BYTES_MAX = 64 * 1024
# Chunks under way in one direction of a connection. When there are more, the sender has to wait.
CHUNKS_MAX = 256


class Line:
    """Passes connections on from one port of this machine to another. It works in a thread of its own."""

    def __init__(self, port, target_port):
        self.port, self.target_port = port, target_port
        # Added to each way.
        self.delay_seconds = 0
        # Both ways together.
        self.bytes_passed = 0
        self._connections = set()
        self._loop = asyncio.new_event_loop()
        threading.Thread(target=self._loop.run_forever, daemon=True).start()
        self.mend()

    def mend(self):
        self._run(self._open())

    def cut(self):
        """Ends all connections, and refuses new ones."""
        self._run(self._close())

    def _run(self, coroutine):
        asyncio.run_coroutine_threadsafe(coroutine, self._loop).result(10)

    async def _open(self):
        self._server = await asyncio.start_server(self._connect, HERE, self.port)

    async def _close(self):
        self._server.close()
        for connection in self._connections:
            connection.cancel()

    async def _connect(self, caller_reader, caller):
        connection, target = asyncio.current_task(), None
        self._connections.add(connection)
        try:
            target_reader, target = await asyncio.open_connection(HERE, self.target_port)
            async with asyncio.TaskGroup() as group:
                for reader, writer in ((caller_reader, target), (target_reader, caller)):
                    under_way = asyncio.Queue(CHUNKS_MAX)
                    group.create_task(self._receive(reader, under_way))
                    group.create_task(self._send(under_way, writer))
        except* (OSError, asyncio.CancelledError):
            pass
        finally:
            self._connections.discard(connection)
            for writer in (caller, target):
                if writer:
                    writer.transport.abort()

    async def _receive(self, reader, under_way):
        chunk = True
        while chunk:
            chunk = await reader.read(CHUNK_BYTES_MAX)
            await under_way.put((self._loop.time() + self.delay_seconds, chunk))

    async def _send(self, under_way, writer):
        """Each chunk leaves when its own delay is over: a slow line is not a narrow one."""
        while True:
            due, chunk = await under_way.get()
            await asyncio.sleep(due - self._loop.time())
            if not chunk:
                writer.write_eof()
                return
            self.bytes_passed += len(chunk)
            writer.write(chunk)
            await writer.drain()
