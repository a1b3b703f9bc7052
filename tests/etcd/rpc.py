"""A gRPC client for all services in proto/etcd. Requests and answers are dictionaries with the names of the fields."""

import functools
import queue
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import grpc
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory

from processes import DEADLINE_S

Message = dict[str, Any]
Metadata = list[tuple[str, str]]

PROTO = Path(__file__).resolve().parents[2] / "proto"


@functools.cache
def methods() -> dict[str, Any]:
    """The descriptors of all methods, by their names without the service."""
    files = [str(path) for path in sorted((PROTO / "etcd").glob("*.proto"))]
    with tempfile.NamedTemporaryFile() as compiled:
        options = [f"-I{PROTO}", "--include_imports", f"--descriptor_set_out={compiled.name}"]
        subprocess.run([sys.executable, "-m", "grpc_tools.protoc", *options, *files], check=True)
        definitions = descriptor_pb2.FileDescriptorSet.FromString(compiled.read())
    pool = descriptor_pool.DescriptorPool()
    found: dict[str, Any] = {}
    for file in definitions.file:
        pool.Add(file)
        for service in pool.FindFileByName(file.name).services_by_name.values():
            found.update(service.methods_by_name)
    return found


def to_dictionary(message: Any) -> Message:
    """Leaves out each field that is 0, false or empty, as the wire does."""
    result = {}
    for field, value in message.ListFields():
        convert = to_dictionary if field.message_type else lambda scalar: scalar
        result[field.name] = [convert(item) for item in value] if field.is_repeated else convert(value)
    return result


def encode(method: str, request: Message) -> bytes:
    return message_factory.GetMessageClass(methods()[method].input_type)(**request).SerializeToString()


def decode(method: str, answer: bytes) -> Message:
    return to_dictionary(message_factory.GetMessageClass(methods()[method].output_type).FromString(answer))


def path_of(method: str) -> str:
    return f"/{methods()[method].containing_service.full_name}/{method}"


def prefix(key: bytes) -> Message:
    return {"key": key, "range_end": key[:-1] + bytes([key[-1] + 1])}


def refusal(error: grpc.RpcError) -> Message:
    return {"code": error.code().name, "sentence": error.details()}


@dataclass(frozen=True)
class Certificates:
    authority: Path
    certificate: Path
    key: Path

    @staticmethod
    def in_folder(folder: Path) -> "Certificates":
        return Certificates(folder / "ca.pem", folder / "cert.pem", folder / "key.pem")


class Stream:
    """A call with messages in both directions. The call ends after twice the deadline, so no wait is endless."""

    def __init__(self, channel: Any, method: str, metadata: Metadata) -> None:
        self.method = method
        self.requests: queue.SimpleQueue[bytes | None] = queue.SimpleQueue()
        begin = channel.stream_stream(path_of(method))
        self.call = begin(iter(self.requests.get, None), timeout=2 * DEADLINE_S, metadata=metadata)

    def send(self, **request: Any) -> None:
        self.requests.put(encode(self.method, request))

    def receive(self) -> Message:
        return decode(self.method, next(self.call))

    def __iter__(self) -> Iterator[Message]:
        return (decode(self.method, answer) for answer in self.call)

    def close_sending_half(self) -> None:
        self.requests.put(None)

    def close(self) -> None:
        self.close_sending_half()
        self.call.cancel()


class Client:
    """One connection to one node."""

    def __init__(self, address: str, certificates: Certificates | None) -> None:
        target = f"ipv4:{address}"
        options = [
            ("grpc.max_receive_message_length", -1),
            ("grpc.enable_http_proxy", 0),
            ("grpc.use_local_subchannel_pool", 1),
            ("grpc.initial_reconnect_backoff_ms", 100),
            ("grpc.max_reconnect_backoff_ms", 200),
        ]
        # The stubs of grpc have no types for calls with plain bytes.
        self.channel: Any
        if certificates:
            files = (certificates.authority, certificates.key, certificates.certificate)
            credentials = grpc.ssl_channel_credentials(*(file.read_bytes() for file in files))
            self.channel = grpc.secure_channel(target, credentials, options)
        else:
            self.channel = grpc.insecure_channel(target, options)
        self.streams: list[Stream] = []
        self.metadata: Metadata = []

    def log_in(self, name: str, password: str) -> "Client":
        self.metadata = []
        self.metadata = [("token", self.call("Authenticate", name=name, password=password)["token"])]
        return self

    def call(self, method: str, **request: Any) -> Message:
        return decode(method, self.begin(method, **request).result())

    def begin(self, method: str, **request: Any) -> Any:
        """Returns the future of the encoded answer."""
        call = self.channel.unary_unary(path_of(method))
        return call.future(encode(method, request), timeout=DEADLINE_S, metadata=self.metadata)

    def attempt(self, method: str, **request: Any) -> Message:
        """Returns the answer, or the `code` and `sentence` of the error."""
        try:
            return self.call(method, **request)
        except grpc.RpcError as error:
            return refusal(error)

    def stream(self, method: str) -> Stream:
        self.streams.append(Stream(self.channel, method, self.metadata))
        return self.streams[-1]

    def ask_stream(self, method: str, **request: Any) -> Stream:
        """Calls a method with one request and several answers."""
        stream = self.stream(method)
        stream.send(**request)
        stream.close_sending_half()
        return stream

    def revision(self) -> int:
        return int(self.call("Range", key=b"any")["header"]["revision"])

    def close(self) -> None:
        for stream in self.streams:
            stream.close()
        self.channel.close()
