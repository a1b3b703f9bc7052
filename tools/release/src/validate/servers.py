"""Runs etcd, kube-apiserver and kube-controller-manager on loopback."""

from contextlib import ExitStack
from pathlib import Path

from src.apiserver import ApiServer
from src.processes import HOST, Processes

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


class Servers:
    """`cleanup` kills the servers. Their files go into `folder`."""

    def __init__(self, folder: Path, cleanup: ExitStack) -> None:
        self.processes = Processes(folder, cleanup)
        self.api = ApiServer(self.processes, Path("kube-apiserver"), self.start_etcd())
        # A Service leads only to pods whose node exists.
        self.api.request("POST", "/api/v1/nodes", {"metadata": {"name": NODE}})
        self.start_controllers()

    def start_etcd(self) -> str:
        client, peer = (f"http://{HOST}:{self.processes.reserve_port()}" for _ in range(2))
        self.processes.spawn(
            "etcd",
            Path("etcd"),
            f"--listen-client-urls={client}",
            f"--advertise-client-urls={client}",
            f"--listen-peer-urls={peer}",
            f"--initial-advertise-peer-urls={peer}",
            f"--initial-cluster=default={peer}",
        )
        return client

    def start_controllers(self) -> None:
        controllers = ",".join(f"{name}-controller" for name in CONTROLLERS)
        self.processes.spawn(
            "controllers",
            Path("kube-controller-manager"),
            "--kubeconfig=kubeconfig",
            "--secure-port=0",
            "--leader-elect=false",
            f"--controllers={controllers}",
        )
