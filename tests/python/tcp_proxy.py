"""A TCP proxy that simulates the network link to a region. It can add latency and can be cut."""

import asyncio
import threading

LOCALHOST = "127.0.0.1"
CHUNK_BYTES_MAX = 64 * 1024
# Maximum chunks in flight in one direction of a connection. Above this, the sender is blocked.
CHUNKS_MAX = 256


class TcpProxy:
    """Forwards connections from one local port to another. Runs in its own thread."""

    def __init__(self, port, target_port):
        self.port, self.target_port = port, target_port
        # Latency that the proxy adds in each direction.
        self.delay_seconds = 0
        # Bytes forwarded so far, summed over both directions.
        self.bytes_passed = 0
        self._connections = set()
        self._loop = asyncio.new_event_loop()
        threading.Thread(target=self._loop.run_forever, daemon=True).start()
        self.heal()

    def heal(self):
        self._run(self._open())

    def cut(self):
        """Closes all connections and refuses new ones."""
        self._run(self._close())

    def _run(self, coroutine):
        asyncio.run_coroutine_threadsafe(coroutine, self._loop).result(10)

    async def _open(self):
        self._server = await asyncio.start_server(self._connect, LOCALHOST, self.port)

    async def _close(self):
        self._server.close()
        for connection in self._connections:
            connection.cancel()

    async def _connect(self, caller_reader, caller):
        connection, target = asyncio.current_task(), None
        self._connections.add(connection)
        try:
            target_reader, target = await asyncio.open_connection(LOCALHOST, self.target_port)
            async with asyncio.TaskGroup() as group:
                for reader, writer in ((caller_reader, target), (target_reader, caller)):
                    in_flight = asyncio.Queue(CHUNKS_MAX)
                    group.create_task(self._receive(reader, in_flight))
                    group.create_task(self._send(in_flight, writer))
        except* (OSError, asyncio.CancelledError):
            pass
        finally:
            self._connections.discard(connection)
            for writer in (caller, target):
                if writer:
                    writer.transport.abort()

    async def _receive(self, reader, in_flight):
        chunk = True
        while chunk:
            chunk = await reader.read(CHUNK_BYTES_MAX)
            await in_flight.put((self._loop.time() + self.delay_seconds, chunk))

    async def _send(self, in_flight, writer):
        """Sends each chunk when its own delay has elapsed, so that the added latency does not limit bandwidth."""
        while True:
            due, chunk = await in_flight.get()
            await asyncio.sleep(due - self._loop.time())
            if not chunk:
                writer.write_eof()
                return
            self.bytes_passed += len(chunk)
            writer.write(chunk)
            await writer.drain()
