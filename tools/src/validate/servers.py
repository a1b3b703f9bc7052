"""Runs etcd, kube-apiserver and kube-controller-manager on loopback, and sends requests to the API."""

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
from http.client import HTTPSConnection
from pathlib import Path

from . import DEADLINE_S, POLL_INTERVAL_S, Failure, Object

HOST = "127.0.0.1"
NODE = "node"
CONTROLLERS = [
    "deployment",
    "endpointslice",
    "garbage-collector",
    "job",
    "persistentvolumeclaim-protection",
    "replicaset",
    "serviceaccount",
    "statefulset",
]


class Outdated(Failure):
    """The object is gone, or has changed since it was read."""


class Servers:
    """`cleanup` kills the servers. Their files go into `folder`."""

    def __init__(self, folder: Path, cleanup: ExitStack) -> None:
        self.folder = folder
        self.cleanup = cleanup
        # The user's proxies, clusters and plugins must reach no program.
        self.environment = {"PATH": os.environ["PATH"], "HOME": str(folder), "KUBECONFIG": str(folder / "kubeconfig")}
        self.processes: dict[Path, subprocess.Popen[bytes]] = {}
        self.token = secrets.token_hex()
        self.port = self.reserve_port()
        self.write_credentials()
        self.tls = ssl.create_default_context(cafile=folder / "cert.pem")
        self.start_apiserver(self.start_etcd())
        self.wait("kube-apiserver is ready", self.is_ready)
        # A Service leads only to pods whose node exists.
        self.request("POST", "/api/v1/nodes", {"metadata": {"name": NODE}})
        self.start_controllers()

    def reserve_port(self) -> int:
        holder = self.cleanup.enter_context(socket.socket())
        holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        holder.bind((HOST, 0))
        return int(holder.getsockname()[1])

    def write_credentials(self) -> None:
        (self.folder / "tokens.csv").write_text(f"{self.token},admin,1,system:masters\n")
        openssl = ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-keyout", "key.pem", "-out", "cert.pem"]
        subject = ["-subj", "/CN=localhost", "-addext", f"subjectAltName=IP:{HOST}"]
        subprocess.run([*openssl, *subject], cwd=self.folder, capture_output=True, check=True)
        cluster = {"server": f"https://{HOST}:{self.port}", "certificate-authority": "cert.pem"}
        configuration = {
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": "test", "user": {"token": self.token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "current-context": "test",
        }
        (self.folder / "kubeconfig").write_text(json.dumps(configuration))

    def spawn(self, program: str, *arguments: str) -> None:
        log = self.folder / f"{program}.log"
        with log.open("wb") as output:
            process = subprocess.Popen(
                [program, *arguments], stdout=output, stderr=output, cwd=self.folder, env=self.environment
            )
        # The servers hold nothing that a clean stop would save.
        self.cleanup.callback(process.wait)
        self.cleanup.callback(process.kill)
        self.processes[log] = process

    def start_etcd(self) -> str:
        client, peer = (f"http://{HOST}:{self.reserve_port()}" for _ in range(2))
        self.spawn(
            "etcd",
            f"--listen-client-urls={client}",
            f"--advertise-client-urls={client}",
            f"--listen-peer-urls={peer}",
            f"--initial-advertise-peer-urls={peer}",
            f"--initial-cluster=default={peer}",
        )
        return client

    def start_apiserver(self, etcd: str) -> None:
        self.spawn(
            "kube-apiserver",
            f"--etcd-servers={etcd}",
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

    def start_controllers(self) -> None:
        controllers = ",".join(f"{name}-controller" for name in CONTROLLERS)
        self.spawn(
            "kube-controller-manager",
            "--kubeconfig=kubeconfig",
            "--secure-port=0",
            "--leader-elect=false",
            f"--controllers={controllers}",
        )

    def is_ready(self) -> bool:
        try:
            self.exchange("GET", "/readyz", None)
        except (OSError, Failure):
            return False
        return True

    def wait(self, what: str, condition: Callable[[], bool]) -> None:
        deadline = time.monotonic() + DEADLINE_S
        while not condition():
            for log, process in self.processes.items():
                if process.poll() is not None:
                    raise Failure(f"{log.stem} has ended:\n{log.read_text(errors='replace')[-2000:]}")
            if time.monotonic() > deadline:
                raise Failure(f"not within {DEADLINE_S} s: {what}")
            time.sleep(POLL_INTERVAL_S)

    def exchange(self, method: str, path: str, body: Object | None) -> bytes:
        content_type = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": content_type}
        with closing(HTTPSConnection(HOST, self.port, timeout=DEADLINE_S, context=self.tls)) as connection:
            connection.request(method, path, None if body is None else json.dumps(body), headers)
            answer = connection.getresponse()
            content = answer.read()
        if answer.status >= HTTPStatus.MULTIPLE_CHOICES:
            error = Outdated if answer.status in (HTTPStatus.NOT_FOUND, HTTPStatus.CONFLICT) else Failure
            raise error(f"{method} {path}: status {answer.status}: {content.decode(errors='replace')}")
        return content

    def request(self, method: str, path: str, body: Object | None = None) -> Object:
        answer: Object = json.loads(self.exchange(method, path, body))
        return answer
