"""Cuts the power while raftkv takes over the directory of a real etcd. The same command must then serve all keys."""

import base64
import json
from contextlib import closing, suppress
from http.client import HTTPConnection, HTTPException

from src.processes import DEADLINE_S, HOST, ServerError

from .. import Violation
from ..cuts import cut_during
from ..guest import GUEST_ADDRESS, NODE_PORTS, GuestProcess
from ..lab import Lab
from ..node import check_process
from ..volume import Format

CUTS = 6
KEYS = {f"k{number}": f"{number}" * 2000 for number in range(30)}
PORT = NODE_PORTS[0]
FLAGS = f"--data-dir /data/etcd --listen-client-urls http://0.0.0.0:{PORT} --advertise-client-urls http://{GUEST_ADDRESS}:{PORT}"
# The defaults would only make the trial slower.
RAFTKV = "env RAFTKV_NODE_SEGMENT_MIB=4 RAFTKV_NODE_SPIN_US=0 raftkv etcd"


def encoded(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


class Takeover:
    def __init__(self, lab: Lab, format: Format) -> None:
        self.lab = lab
        self.volume = lab.add_volume("data", format)
        self.guest = lab.boot(self.volume.qemu_options())
        self.acknowledged = dict(KEYS)
        self.volume.mount(self.guest)
        self.start("etcd")
        if not all(self.put(key, value) for key, value in KEYS.items()):
            raise ServerError("etcd has refused a put")
        self.stop("TERM")
        self.volume.save()

    def call(self, method: str, **request: str) -> dict[str, list[dict[str, str]]] | None:
        """Returns None after an error."""
        connection = HTTPConnection(HOST, self.guest.ports[PORT], timeout=DEADLINE_S)
        with suppress(ConnectionError, HTTPException), closing(connection):
            connection.request("POST", f"/v3/kv/{method}", json.dumps(request), {"Host": "localhost"})
            response = connection.getresponse()
            return json.load(response) if response.status == 200 else None
        return None

    def put(self, key: str, value: str) -> bool:
        return self.call("put", key=encoded(key), value=encoded(value)) is not None

    def start(self, program: str) -> None:
        self.member = GuestProcess(self.guest, f"exec {program} {FLAGS}")

        def is_over() -> bool:
            has_failed = self.member.has_ended() or not self.volume.disk.has_power
            return has_failed or self.call("range", key=encoded("any")) is not None

        self.lab.wait(f"{program} serves", is_over)

    def stop(self, signal: str) -> None:
        self.member.stop(signal)
        self.volume.unmount(self.guest)

    def prepare(self) -> None:
        self.volume.restore()
        self.volume.mount(self.guest)
        self.volume.disk.ignores_flushes = self.lab.plants_fault
        self.acknowledged = dict(KEYS)

    def perform(self) -> None:
        self.start(RAFTKV)
        # A cut must not bring back etcd's data after raftkv has changed them.
        if self.volume.disk.has_power and self.put("later", "1"):
            self.acknowledged["later"] = "1"

    def is_under_way(self) -> bool:
        return self.member.has_printed("takeover: reading") and not self.member.has_printed("takeover: finished")

    def recover(self) -> None:
        self.stop("KILL")
        self.volume.mount(self.guest)
        self.start(RAFTKV)
        check_process(self.member)
        if (response := self.call("range", key=encoded("a"), range_end=encoded("z"))) is None:
            raise ServerError("the member has refused a read")
        stored = {pair["key"]: pair["value"] for pair in response.get("kvs", [])}
        if lost := [key for key, value in self.acknowledged.items() if stored.get(encoded(key)) != encoded(value)]:
            raise Violation(f"these keys are lost or wrong: {' '.join(lost)}")
        self.stop("KILL")


def run(format: Format, lab: Lab) -> str:
    takeover = Takeover(lab, format)
    cut_during(takeover, takeover.volume.disk, CUTS)
    return f"{CUTS} cuts; {takeover.volume.disk.dropped_bytes // 1024} KiB dropped"
