"""Runs one node of raftkv and a kube-apiserver on loopback, and sends requests to both."""

import base64
import json
from contextlib import ExitStack
from http.client import HTTPConnection
from pathlib import Path

from src.apiserver import ApiServer, exchange
from src.processes import DEADLINE_S, HOST, Processes

from . import Object


class Servers:
    """`cleanup` kills both servers. Their files go into `folder`."""

    def __init__(self, raftkv: Path, apiserver: Path, folder: Path, cleanup: ExitStack) -> None:
        processes = Processes(folder, cleanup)
        port = processes.reserve_port()
        addresses = [f"--listen={HOST}:{processes.reserve_port()}", f"--http={HOST}:{port}"]
        processes.spawn("raftkv", raftkv, "node", "--id=1", "--data-dir=data", *addresses)
        self.store = HTTPConnection(HOST, port, timeout=DEADLINE_S)
        self.api = ApiServer(processes, apiserver, f"http://{HOST}:{port}")

    def request(self, manager: str, method: str, path: str, body: Object) -> Object:
        return self.api.request(method, f"/api/v1/{path}?fieldValidation=Strict", body, manager)

    def stored_value(self, key: str) -> bytes:
        request = {"key": base64.b64encode(key.encode()).decode()}
        answer = exchange(self.store, "POST", "/v3/kv/range", request, {"Content-Type": "application/json"})
        return base64.b64decode(json.loads(answer)["kvs"][0]["value"])
