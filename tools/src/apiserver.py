"""Runs a kube-apiserver on loopback, and sends requests to the API."""

import json
import secrets
import ssl
import subprocess
from contextlib import closing
from http import HTTPStatus
from http.client import HTTPConnection, HTTPSConnection
from pathlib import Path
from typing import Any

from .processes import DEADLINE_S, HOST, Processes, ServerError

Object = dict[str, Any]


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


class ApiServer:
    """A ready server. The folder of `processes` gets its certificate, and a kubeconfig for an administrator."""

    def __init__(self, processes: Processes, program: Path, store_url: str) -> None:
        self.token = secrets.token_hex()
        self.port = processes.reserve_port()
        self.write_credentials(processes.folder)
        self.tls = ssl.create_default_context(cafile=processes.folder / "cert.pem")
        processes.spawn(
            "kube-apiserver",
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
