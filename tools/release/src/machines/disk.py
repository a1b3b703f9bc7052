"""A disk with a volatile write cache, which qemu reaches through the NBD protocol.

The disk remembers each write since the last flush. A power cut takes these writes back, and then repeats random parts of
them, because a real cache writes in any order. Without power, each request fails.
"""

import os
import socket
import struct
import threading
from collections.abc import Callable
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from pathlib import Path
from random import Random
from typing import BinaryIO

READ, WRITE, DISCONNECT, FLUSH = range(4)
GREETING = b"NBDMAGICIHAVEOPT\0\1"
OPTION_GO = 7
OPTION_REPLY_MAGIC, REPLY_MAGIC = 0x3E889045565A9, 0x67446698
REPLY_ACK, REPLY_INFO, REPLY_UNSUPPORTED = 1, 3, 0x80000001
HAS_FLAGS_AND_FLUSH = 0b101
EIO = 5
PAGE_BYTES = 4096
# Each cut draws the share of the unflushed bytes that reaches the medium.
KEPT_SHARES = (0, 0.1, 0.5, 0.9)


@dataclass(frozen=True)
class CachedWrite:
    offset: int
    old: bytes
    new: bytes


class VolatileDisk:
    def __init__(self, image: Path, atom_bytes: int, random: Random, cleanup: ExitStack) -> None:
        """The disk writes each `atom_bytes` whole, or not at all."""
        self.file = cleanup.enter_context(image.open("r+b")).fileno()
        self.atom_bytes = atom_bytes
        self.random = random
        self.lock = threading.RLock()
        self.unflushed: list[CachedWrite] = []
        self.has_power = True
        self.ignores_flushes = False
        # The writes and flushes while `is_counting` was true, and the number of the one during which the power fails.
        self.is_counting: Callable[[], bool] = lambda: False
        self.requests = 0
        self.fatal_request: int | None = None
        self.dropped_bytes = 0
        # An error of this machine, such as a full disk. The guest then sees a disk that has failed for good.
        self.error: OSError | None = None
        self.socket = image.with_suffix(".nbd")
        self.listener = cleanup.enter_context(socket.create_server(str(self.socket), family=socket.AF_UNIX))
        cleanup.callback(self.stop)
        threading.Thread(target=self.accept, daemon=True).start()

    def stop(self) -> None:
        """Keeps requests from the image before its file is closed. An error replaces the verdict, which could blame raftkv."""
        with self.lock:
            self.has_power = False
        error = self.error
        self.listener.shutdown(socket.SHUT_RDWR)
        if error is not None:
            raise error

    def cut_after(self, requests: int) -> None:
        with self.lock:
            self.fatal_request = self.requests + requests

    def cut(self) -> None:
        with self.lock:
            for write in reversed(self.unflushed):
                os.pwrite(self.file, write.old, write.offset)
            kept_share = 0 if self.ignores_flushes else self.random.choice(KEPT_SHARES)
            for write in self.unflushed:
                self.tear(write, kept_share)
            self.unflushed.clear()
            self.is_counting = lambda: False
            self.fatal_request = None
            self.has_power = False

    def tear(self, write: CachedWrite, kept_share: float) -> None:
        piece_bytes = self.random.choice((self.atom_bytes, PAGE_BYTES, len(write.new)))
        for start in range(0, len(write.new), piece_bytes):
            piece = write.new[start : start + piece_bytes]
            if self.random.random() < kept_share:
                os.pwrite(self.file, piece, write.offset + start)
            else:
                self.dropped_bytes += len(piece)

    def power_on(self) -> None:
        self.has_power = True

    def accept(self) -> None:
        try:
            while True:
                link, _ = self.listener.accept()
                # The connection breaks when qemu is killed.
                with link, link.makefile("rb") as stream, suppress(ConnectionError, struct.error):
                    self.negotiate(link, stream)
                    self.serve(link, stream)
        except OSError as error:
            self.error = error

    def negotiate(self, link: socket.socket, stream: BinaryIO) -> None:
        def reply(option: int, kind: int, data: bytes = b"") -> None:
            link.sendall(struct.pack(">QIII", OPTION_REPLY_MAGIC, option, kind, len(data)) + data)

        link.sendall(GREETING)
        _client_flags = stream.read(4)
        while True:
            _, option, length = struct.unpack(">QII", stream.read(16))
            stream.read(length)
            if option == OPTION_GO:
                reply(option, REPLY_INFO, struct.pack(">HQH", 0, os.fstat(self.file).st_size, HAS_FLAGS_AND_FLUSH))
                reply(option, REPLY_ACK)
                return
            reply(option, REPLY_UNSUPPORTED)

    def serve(self, link: socket.socket, stream: BinaryIO) -> None:
        while True:
            _, _, kind, handle, offset, length = struct.unpack(">IHHQQI", stream.read(28))
            data = stream.read(length) if kind == WRITE else b""
            if kind == DISCONNECT or (kind == WRITE and len(data) < length):
                return
            with self.lock:
                result = self.perform(kind, offset, length, data)
            link.sendall(struct.pack(">IIQ", REPLY_MAGIC, EIO if result is None else 0, handle) + (result or b""))

    def perform(self, kind: int, offset: int, length: int, data: bytes) -> bytes | None:
        """Returns the bytes of the reply, or None for an error."""
        if not self.has_power:
            return None
        if kind == READ:
            return os.pread(self.file, length, offset)
        if kind == WRITE:
            self.unflushed.append(CachedWrite(offset, os.pread(self.file, length, offset), data))
            os.pwrite(self.file, data, offset)
        self.requests += self.is_counting()
        if self.requests == self.fatal_request:
            self.cut()
            return None
        if kind == FLUSH and not self.ignores_flushes:
            self.unflushed.clear()
        return b""
