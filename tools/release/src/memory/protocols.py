"""The least of each protocol that a load needs. A client keeps only the end of an answer, so any size is cheap."""

import asyncio
import base64
import json
import re
import struct
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator

PIECE_BYTES = 256 * 1024
SLOW_PIECE_BYTES = 12_000
TAIL_BYTES = 1024
WINDOW_BYTES = 1 << 30
DATA, HEADERS, RESET, SETTINGS, WINDOW_UPDATE = 0, 1, 3, 4, 8
END_STREAM, ACK, END_HEADERS = 1, 1, 4
INITIAL_WINDOW_SIZE = 4
FRAME_BYTES_MAX = 16384
# The forms of etcd's lists. The other protocols have only one form.
LIST_FORMS = ("plain", "keys", "sorted", "txn", "stream")


class Refusal(Exception):
    """The node has answered with an error."""


def prefix_end(prefix: bytes) -> bytes:
    return prefix[:-1] + bytes([prefix[-1] + 1])


def resp_command(*words: bytes) -> bytes:
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(word), word) for word in words)


def varint(number: int) -> bytes:
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + varint(number >> 7)


def field(number: int, value: bytes | int) -> bytes:
    if isinstance(value, int):
        return varint(number << 3) + varint(value)
    return varint(number << 3 | 2) + varint(len(value)) + value


class Connection(ABC):
    """Each request reads its whole answer. A closed connection raises `EOFError` or `OSError`."""

    uses_http_port = True

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, bytes_per_s: int | None) -> None:
        """With a rate of 0, the client stops in the first large answer. With `None`, it reads at full speed."""
        self.reader = reader
        self.writer = writer
        self.bytes_per_s = bytes_per_s
        self.received_bytes = 0
        self.tail = b""
        self.is_watching = False

    async def note(self, piece: bytes) -> bytes:
        if not piece:
            raise EOFError
        self.received_bytes += len(piece)
        self.tail = (self.tail + piece[-TAIL_BYTES:])[-TAIL_BYTES:]
        if self.bytes_per_s:
            await asyncio.sleep(len(piece) / self.bytes_per_s)
        elif self.bytes_per_s == 0 and self.received_bytes > TAIL_BYTES:
            await asyncio.Event().wait()
        return piece

    async def pace(self, sent_bytes: int) -> None:
        if self.bytes_per_s:
            await self.writer.drain()
            await asyncio.sleep(sent_bytes / self.bytes_per_s)

    async def send(self, request: bytes) -> None:
        """A slow client also sends slowly."""
        piece_bytes = SLOW_PIECE_BYTES if self.bytes_per_s else len(request)
        for start in range(0, len(request), piece_bytes):
            self.writer.write(piece := request[start : start + piece_bytes])
            await self.pace(len(piece))

    async def line(self) -> bytes:
        return await self.note(await self.reader.readuntil(b"\n"))

    async def piece(self, bytes_max: int = PIECE_BYTES) -> bytes:
        return await self.note(await self.reader.read(min(bytes_max, PIECE_BYTES)))

    async def skip(self, count: int) -> None:
        while count:
            count -= len(await self.piece(count))

    async def follow(self) -> None:
        self.is_watching = True
        while not re.search(rb"revision_compacted|compact_revision", self.tail):
            if error := re.search(rb'(^|\n)(-?ERR |event: end\ndata|\{"error").*\n', self.tail, re.DOTALL):
                raise Refusal(error[0])
            await self.piece()

    @abstractmethod
    async def put(self, key: bytes, value: bytes) -> None: ...

    @abstractmethod
    async def get(self, key: bytes) -> None: ...

    @abstractmethod
    async def scan(self, prefix: bytes, form: str) -> None: ...

    @abstractmethod
    async def watch(self, prefix: bytes) -> None:
        """Returns only if the watcher has fallen behind the history."""


class Resp(Connection):
    uses_http_port = False

    async def ask(self, *words: bytes) -> None:
        await self.send(resp_command(*words))
        await self.receive(1)

    async def pipeline(self, key: bytes, value: bytes, pairs: int) -> None:
        """Sends all commands before it reads an answer, as the usual clients of Redis do."""
        pair = resp_command(b"SET", key, value) + resp_command(b"GET", key)
        for _ in range(pairs):
            self.writer.write(pair)
            await self.writer.drain()
        await self.receive(2 * pairs)

    async def receive(self, missing: int) -> None:
        while missing:
            line = await self.line()
            missing += int(line[1:]) - 1 if line.startswith(b"*") else -1
            if line.startswith(b"-"):
                raise Refusal(line)
            if line.startswith(b"$") and int(line[1:]) >= 0:
                await self.skip(int(line[1:]) + 2)

    async def put(self, key: bytes, value: bytes) -> None:
        await self.ask(b"SET", key, value)

    async def get(self, key: bytes) -> None:
        await self.ask(b"GET", key)

    async def scan(self, prefix: bytes, form: str) -> None:
        # Parsing each key would take the processor from the nodes. So a second answer marks the end.
        self.writer.write(resp_command(b"KEYS", prefix + b"*") + resp_command(b"PING"))
        if (line := await self.line()).startswith(b"-"):
            raise Refusal(line)
        while not self.tail.endswith(b"+PONG\r\n"):
            await self.piece()

    async def watch(self, prefix: bytes) -> None:
        await self.ask(b"PSUBSCRIBE", b"__keyspace@0__:" + prefix + b"*")
        await self.follow()


class Lines(Connection):
    uses_http_port = False

    async def ask(self, command: bytes, end: bytes = b"\n") -> None:
        await self.send(command + b"\n")
        self.tail = b""
        while not self.tail.endswith(end):
            await self.piece()
            if error := re.search(rb"^ERR .*\n", self.tail, re.MULTILINE):
                raise Refusal(error[0])

    async def put(self, key: bytes, value: bytes) -> None:
        await self.ask(b"PUT %s %s" % (key, value))

    async def get(self, key: bytes) -> None:
        await self.ask(b"GET " + key)

    async def scan(self, prefix: bytes, form: str) -> None:
        await self.ask(b"SCAN " + prefix, b"\nEND\n")

    async def watch(self, prefix: bytes) -> None:
        self.writer.write(b"WATCH %s\n" % prefix)
        if (first := await self.piece()).startswith(b"ERR "):
            raise Refusal(first)
        await self.follow()


class Http(Connection):
    async def begin(self, target: bytes, body: bytes = b"") -> int | None:
        """Returns the length of the answer's body, if the head has it."""
        headers = b"Host: localhost\r\nX-Raftkv: 1\r\nContent-Length: %d\r\n" % len(body)
        await self.send(b"%s HTTP/1.1\r\n%s\r\n%s" % (target, headers, body))
        head = await self.reader.readuntil(b"\r\n\r\n")
        if not head.startswith(b"HTTP/1.1 2"):
            raise Refusal(head[9:13] + await self.piece())
        length = re.search(rb"content-length: (\d+)", head.lower())
        return int(length[1]) if length else None

    async def ask(self, target: bytes, body: bytes = b"") -> None:
        if (length := await self.begin(target, body)) is not None:
            await self.skip(length)
            return
        try:
            while length := int(await self.line(), 16):
                await self.skip(length + 2)
        except EOFError as error:
            # After the status, only the missing last chunk can report an error.
            raise Refusal(b"an answer without its last chunk") from error
        # The node closes a connection after an answer in chunks.
        self.writer.close()

    async def put(self, key: bytes, value: bytes) -> None:
        await self.ask(b"PUT /v1/kv/" + key, value)

    async def get(self, key: bytes) -> None:
        await self.ask(b"GET /v1/kv/" + key)

    async def scan(self, prefix: bytes, form: str) -> None:
        await self.ask(b"GET /v1/keys?values=true&prefix=" + prefix)

    async def watch(self, prefix: bytes) -> None:
        await self.begin(b"GET /v1/watch?prefix=" + prefix)
        await self.follow()


class Gateway(Http):
    @staticmethod
    def range_of(prefix: bytes) -> dict[str, object]:
        return {"key": base64.b64encode(prefix).decode(), "range_end": base64.b64encode(prefix_end(prefix)).decode()}

    async def put(self, key: bytes, value: bytes) -> None:
        await self.ask(
            b"POST /v3/kv/put", b'{"key":"%s","value":"%s"}' % (base64.b64encode(key), base64.b64encode(value))
        )

    async def get(self, key: bytes) -> None:
        await self.ask(b"POST /v3/kv/range", b'{"key":"%s"}' % base64.b64encode(key))

    async def scan(self, prefix: bytes, form: str) -> None:
        request = self.range_of(prefix) | {
            "keys_only": form == "keys",
            "sort_target": "MOD" if form == "sorted" else "KEY",
        }
        if form == "txn":
            await self.ask(b"POST /v3/kv/txn", json.dumps({"success": [{"request_range": request}]}).encode())
        else:
            await self.ask(b"POST /v3/kv/range", json.dumps(request).encode())

    async def watch(self, prefix: bytes) -> None:
        await self.begin(b"POST /v3/watch", json.dumps({"create_request": self.range_of(prefix)}).encode())
        await self.follow()


class Grpc(Connection):
    """Makes one call at a time. It decodes no headers, so a call counts as answered if it ends after a whole message."""

    stream = -1
    initial_window = 65535
    connection_window = 65535
    # The stream's window, without `initial_window`.
    stream_credit = 0
    unacknowledged_bytes = 0

    def send_frame(self, kind: int, flags: int, stream: int, payload: bytes = b"") -> None:
        if self.writer.is_closing():
            raise EOFError
        self.writer.write(struct.pack(">IBI", len(payload) << 8 | kind, flags, stream) + payload)

    async def receive_frame(self) -> bytes | None:
        """Returns the frame's data for the call, or `None` at the end of the call."""
        first, flags, stream = struct.unpack(">IBI", await self.reader.readexactly(9))
        kind = first & 255
        payload = await self.reader.readexactly(first >> 8)
        if kind == SETTINGS and not flags & ACK:
            self.initial_window = dict(struct.iter_unpack(">HI", payload)).get(INITIAL_WINDOW_SIZE, self.initial_window)
            self.send_frame(SETTINGS, ACK, 0)
        elif kind == WINDOW_UPDATE and stream == 0:
            self.connection_window += int.from_bytes(payload)
        elif kind == WINDOW_UPDATE and stream == self.stream:
            self.stream_credit += int.from_bytes(payload)
        elif stream == self.stream and (kind == RESET or flags & END_STREAM):
            return None
        elif kind == DATA and payload:
            self.unacknowledged_bytes += len(payload)
            if self.unacknowledged_bytes > WINDOW_BYTES // 4:
                for each in (0, stream):
                    self.send_frame(WINDOW_UPDATE, 0, each, self.unacknowledged_bytes.to_bytes(4))
                self.unacknowledged_bytes = 0
            return await self.note(payload)
        return b""

    async def begin(self, method: bytes, message: bytes) -> None:
        if self.stream < 0:
            self.writer.write(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")
            self.send_frame(SETTINGS, 0, 0, struct.pack(">HI", INITIAL_WINDOW_SIZE, WINDOW_BYTES))
            self.send_frame(WINDOW_UPDATE, 0, 0, WINDOW_BYTES.to_bytes(4))
        self.stream += 2
        self.stream_credit = 0
        headers = {
            b":method": b"POST",
            b":scheme": b"http",
            b":authority": b"localhost",
            b":path": b"/etcdserverpb." + method,
            b"content-type": b"application/grpc",
        }
        block = b"".join(b"\0%c%s%c%s" % (len(name), name, len(value), value) for name, value in headers.items())
        self.send_frame(HEADERS, END_HEADERS, self.stream, block)
        rest = memoryview(len(message).to_bytes(5) + message)
        while rest:
            size = min(len(rest), FRAME_BYTES_MAX, self.connection_window, self.initial_window + self.stream_credit)
            if size > 0:
                self.send_frame(DATA, END_STREAM if size == len(rest) else 0, self.stream, bytes(rest[:size]))
                self.connection_window -= size
                self.stream_credit -= size
                rest = rest[size:]
                await self.pace(size)
            elif await self.receive_frame() is None:
                raise Refusal(b"a status during the request")

    async def receive_messages(self) -> AsyncIterator[bytes]:
        """Yields the start of each whole message."""
        start = b""
        pending = b""
        missing = 0
        while (data := await self.receive_frame()) is not None:
            pending += data
            while len(pending) >= (1 if missing else 5):
                if not missing:
                    missing = int.from_bytes(pending[1:5])
                    pending = pending[5:]
                    start = b""
                size = min(missing, len(pending))
                start += pending[: min(size, TAIL_BYTES - len(start))]
                pending = pending[size:]
                missing -= size
                if not missing:
                    yield start
        if missing or not start:
            raise Refusal(b"a status within a message" if missing else b"a status without a message")

    async def ask(self, method: bytes, message: bytes) -> None:
        await self.begin(method, message)
        async for _ in self.receive_messages():
            pass

    async def put(self, key: bytes, value: bytes) -> None:
        await self.ask(b"KV/Put", field(1, key) + field(2, value))

    async def get(self, key: bytes) -> None:
        await self.ask(b"KV/Range", field(1, key))

    async def scan(self, prefix: bytes, form: str) -> None:
        request = (
            field(1, prefix)
            + field(2, prefix_end(prefix))
            + {"sorted": field(6, 3), "keys": field(8, 1)}.get(form, b"")
        )
        if form == "txn":
            await self.ask(b"KV/Txn", field(2, field(1, request)))
        else:
            await self.ask(b"KV/RangeStream" if form == "stream" else b"KV/Range", request)

    async def watch(self, prefix: bytes) -> None:
        await self.begin(b"Watch/Watch", field(1, field(1, prefix) + field(2, prefix_end(prefix))))
        canceled = field(4, 1)
        compact_revision_key = varint(5 << 3)
        async for message in self.receive_messages():
            self.is_watching = True
            after_header = message[2 + message[1] :]
            if after_header.startswith(canceled + compact_revision_key):
                return
            if after_header.startswith(canceled):
                raise Refusal(after_header)
        raise Refusal(b"the stream has ended")


PROTOCOLS: dict[str, type[Connection]] = {"resp": Resp, "lines": Lines, "http": Http, "gateway": Gateway, "grpc": Grpc}
