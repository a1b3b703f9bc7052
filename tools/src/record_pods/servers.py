"""Runs one node of raftkv and a kube-apiserver on loopback, and sends requests to both."""

import base64
import json
import os
import secrets
import socket
import ssl
import subprocess
import time
from contextlib import ExitStack
from http import HTTPStatus
from http.client import HTTPConnection, HTTPSConnection
from pathlib import Path

from . import Object, RecordingError

HOST = "127.0.0.1"
DEADLINE_S = 180


def exchange(connection: HTTPConnection, method: str, path: str, body: Object | None, headers: dict[str, str]) -> bytes:
    connection.request(method, path, None if body is None else json.dumps(body), headers)
    answer = connection.getresponse()
    content = answer.read()
    if answer.status >= HTTPStatus.MULTIPLE_CHOICES:
        raise RecordingError(f"{method} {path}: status {answer.status}: {content.decode(errors='replace')}")
    return content


class Servers:
    """`cleanup` kills both servers. Their files go into `folder`."""

    def __init__(self, raftkv: Path, apiserver: Path, folder: Path, cleanup: ExitStack) -> None:
        self.folder = folder
        self.cleanup = cleanup
        self.processes: dict[Path, subprocess.Popen[bytes]] = {}
        self.token = secrets.token_hex()
        self.store = self.start_store(raftkv)
        self.api = self.start_apiserver(apiserver)
        self.await_readiness()

    def reserve_port(self) -> int:
        holder = self.cleanup.enter_context(socket.socket())
        holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        holder.bind((HOST, 0))
        return int(holder.getsockname()[1])

    def spawn(self, program: Path, *arguments: str) -> None:
        log = self.folder / f"{program.name}.log"
        # The user's proxies and settings must not reach the servers.
        environment = {"PATH": os.environ["PATH"], "HOME": str(self.folder)}
        with log.open("wb") as output:
            process = subprocess.Popen(
                [program, *arguments], stdout=output, stderr=output, cwd=self.folder, env=environment
            )
        self.cleanup.callback(process.wait)
        self.cleanup.callback(process.kill)
        self.processes[log] = process

    def start_store(self, raftkv: Path) -> HTTPConnection:
        port = self.reserve_port()
        addresses = [f"--listen={HOST}:{self.reserve_port()}", f"--http={HOST}:{port}"]
        self.spawn(raftkv, "node", "--id=1", "--data-dir=data", *addresses)
        return HTTPConnection(HOST, port, timeout=DEADLINE_S)

    def start_apiserver(self, apiserver: Path) -> HTTPConnection:
        port = self.reserve_port()
        (self.folder / "tokens.csv").write_text(f"{self.token},recorder,1,system:masters\n")
        openssl = ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-keyout", "key.pem", "-out", "cert.pem"]
        subject = ["-subj", "/CN=localhost", "-addext", f"subjectAltName=IP:{HOST}"]
        subprocess.run([*openssl, *subject], cwd=self.folder, capture_output=True, check=True)
        self.spawn(
            apiserver,
            f"--bind-address={HOST}",
            f"--advertise-address={HOST}",
            f"--secure-port={port}",
            "--endpoint-reconciler-type=none",
            "--service-cluster-ip-range=127.0.1.0/24",
            "--tls-cert-file=cert.pem",
            "--tls-private-key-file=key.pem",
            "--token-auth-file=tokens.csv",
            "--authorization-mode=RBAC",
            f"--service-account-issuer=https://{HOST}:{port}",
            "--service-account-key-file=key.pem",
            "--service-account-signing-key-file=key.pem",
            f"--etcd-servers=http://{HOST}:{self.store.port}",
        )
        tls = ssl.create_default_context(cafile=self.folder / "cert.pem")
        return HTTPSConnection(HOST, port, timeout=DEADLINE_S, context=tls)

    def await_readiness(self) -> None:
        deadline = time.monotonic() + DEADLINE_S
        while True:
            for log, process in self.processes.items():
                if process.poll() is not None:
                    raise RecordingError(f"{log.stem} has ended:\n{log.read_text(errors='replace')[-2000:]}")
            try:
                exchange(self.api, "GET", "/readyz", None, {"Authorization": f"Bearer {self.token}"})
                return
            except (OSError, RecordingError) as error:
                if time.monotonic() > deadline:
                    raise RecordingError(f"kube-apiserver is not ready after {DEADLINE_S} s: {error}") from error
            self.api.close()
            time.sleep(0.2)

    def request(self, manager: str, method: str, path: str, body: Object) -> Object:
        """The API server records `manager` in the object's managedFields."""
        content_type = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": content_type, "User-Agent": manager}
        answer: Object = json.loads(exchange(self.api, method, f"/api/v1/{path}?fieldValidation=Strict", body, headers))
        return answer

    def stored_value(self, key: str) -> bytes:
        request = {"key": base64.b64encode(key.encode()).decode()}
        answer = exchange(self.store, "POST", "/v3/kv/range", request, {"Content-Type": "application/json"})
        return base64.b64decode(json.loads(answer)["kvs"][0]["value"])
