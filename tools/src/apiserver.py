"""Runs a kube-apiserver and other servers on loopback, and sends requests to the API."""

import json
import os
import secrets
import socket
import ssl
import subprocess
import time
from collections.abc import Callable
from contextlib import ExitStack, closing
from http import HTTPStatus
from http.client import HTTPConnection, HTTPSConnection
from pathlib import Path
from typing import Any

HOST = "127.0.0.1"
# The limit for each wait. It only ends a hang, so it suits a heavily loaded machine.
DEADLINE_S = 240
POLL_INTERVAL_S = 0.2

Object = dict[str, Any]


class ServerError(Exception):
    """A server has ended or refused a request, or a wait has not ended in time."""


class Outdated(ServerError):
    """The object is gone, or has changed since it was read."""


def exchange(connection: HTTPConnection, method: str, path: str, body: Object | None, headers: dict[str, str]) -> bytes:
    connection.request(method, path, None if body is None else json.dumps(body), headers)
    answer = connection.getresponse()
    content = answer.read()
    if answer.status >= HTTPStatus.MULTIPLE_CHOICES:
        error = Outdated if answer.status in (HTTPStatus.NOT_FOUND, HTTPStatus.CONFLICT) else ServerError
        raise error(f"{method} {path}: status {answer.status}: {content.decode(errors='replace')}")
    return content


class Processes:
    """`cleanup` kills the servers. Their files go into `folder`."""

    def __init__(self, folder: Path, cleanup: ExitStack) -> None:
        self.folder = folder
        self.cleanup = cleanup
        # The user's proxies, clusters and settings must reach no program.
        self.environment = {"PATH": os.environ["PATH"], "HOME": str(folder), "KUBECONFIG": str(folder / "kubeconfig")}
        self.by_log: dict[Path, subprocess.Popen[bytes]] = {}

    def reserve_port(self) -> int:
        holder = self.cleanup.enter_context(socket.socket())
        holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        holder.bind((HOST, 0))
        return int(holder.getsockname()[1])

    def spawn(self, program: Path, *arguments: str) -> None:
        log = self.folder / f"{program.name}.log"
        with log.open("wb") as output:
            process = subprocess.Popen(
                [program, *arguments], stdout=output, stderr=output, cwd=self.folder, env=self.environment
            )
        # The servers hold nothing that a clean stop would save.
        self.cleanup.callback(process.wait)
        self.cleanup.callback(process.kill)
        self.by_log[log] = process

    def wait(self, what: str, condition: Callable[[], bool]) -> None:
        deadline = time.monotonic() + DEADLINE_S
        while not condition():
            for log, process in self.by_log.items():
                if process.poll() is not None:
                    raise ServerError(f"{log.stem} has ended:\n{log.read_text(errors='replace')[-2000:]}")
            if time.monotonic() > deadline:
                raise ServerError(f"not within {DEADLINE_S} s: {what}")
            time.sleep(POLL_INTERVAL_S)


class ApiServer:
    """A ready server. The folder of `processes` gets its certificate, and a kubeconfig for an administrator."""

    def __init__(self, processes: Processes, program: Path, store_url: str) -> None:
        self.token = secrets.token_hex()
        self.port = processes.reserve_port()
        self.write_credentials(processes.folder)
        self.tls = ssl.create_default_context(cafile=processes.folder / "cert.pem")
        processes.spawn(
            program,
            f"--etcd-servers={store_url}",
            f"--bind-address={HOST}",
            f"--advertise-address={HOST}",
            f"--secure-port={self.port}",
            "--endpoint-reconciler-type=none",
            "--service-cluster-ip-range=127.0.1.0/24",
            "--tls-cert-file=cert.pem",
            "--tls-private-key-file=key.pem",
            "--token-auth-file=tokens.csv",
            "--authorization-mode=RBAC",
            f"--service-account-issuer=https://{HOST}:{self.port}",
            "--service-account-key-file=key.pem",
            "--service-account-signing-key-file=key.pem",
        )
        processes.wait("kube-apiserver is ready", self.is_ready)

    def write_credentials(self, folder: Path) -> None:
        (folder / "tokens.csv").write_text(f"{self.token},admin,1,system:masters\n")
        openssl = ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-keyout", "key.pem", "-out", "cert.pem"]
        subject = ["-subj", "/CN=localhost", "-addext", f"subjectAltName=IP:{HOST}"]
        subprocess.run([*openssl, *subject], cwd=folder, capture_output=True, check=True)
        cluster = {"server": f"https://{HOST}:{self.port}", "certificate-authority": "cert.pem"}
        configuration = {
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": "test", "user": {"token": self.token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "current-context": "test",
        }
        (folder / "kubeconfig").write_text(json.dumps(configuration))

    def is_ready(self) -> bool:
        try:
            self.send("GET", "/readyz", None, "probe")
        except (OSError, ServerError):
            return False
        return True

    def send(self, method: str, path: str, body: Object | None, manager: str) -> bytes:
        content_type = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": content_type, "User-Agent": manager}
        with closing(HTTPSConnection(HOST, self.port, timeout=DEADLINE_S, context=self.tls)) as connection:
            return exchange(connection, method, path, body, headers)

    def request(self, method: str, path: str, body: Object | None = None, manager: str = "tools") -> Object:
        """The server records `manager` in the object's managedFields."""
        answer: Object = json.loads(self.send(method, path, body, manager))
        return answer
