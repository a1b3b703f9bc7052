"""Machines whose certificates and manifests for etcd come from the real kubeadm.

Each machine is a network namespace and a folder. The caller must run in namespaces of its own: see `in_own_namespaces`.
"""

import functools
import json
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

from processes import DEADLINE_S, Command, program
from rpc import Certificates
from stores import Etcd, Node, Stores, Transport

INSIDE = "RAFTKV_TEST_SECLUDED"
PKI = "etc/kubernetes/pki"


def in_own_namespaces(test: Callable[[Stores], None]) -> Callable[[Stores], None]:
    """Starts pytest again for this test, with a network, mounts and processes that end with it. This needs root."""

    @functools.wraps(test)
    def run(stores: Stores) -> None:
        if INSIDE in os.environ:
            return test(stores)
        unshare = ["unshare", "--net", "--mount", "--pid", "--mount-proc", "--kill-child"]
        name = f"{sys.modules[test.__module__].__file__}::{test.__name__}"
        pytest = [sys.executable, "-B", "-m", "pytest", f"--basetemp={stores.site.new_path('inside')}", name]
        subprocess.run([*unshare, *pytest], env=os.environ | {INSIDE: "1"}, check=True, timeout=10 * DEADLINE_S)

    return run


def name_of(node: Node) -> str:
    return f"node{node.number}"


def host_of(node: Node) -> str:
    return f"192.0.2.{node.number}"


def members_of(nodes: list[Node]) -> str:
    return ",".join(f"{name_of(node)}=https://{node.peer_address}" for node in nodes)


class KubeadmCluster(Etcd):
    """`kubernetes_version` decides the spelling of etcd's flags."""

    def __init__(self, stores: Stores, kubernetes_version: str) -> None:
        assert INSIDE in os.environ, "the test must run in namespaces of its own"
        stores.site.run(["ip", "link", "set", "lo", "up"])
        super().__init__(stores.site, stores.raftkv, 3, Transport.TLS)
        self.kubernetes_version = kubernetes_version
        for line in [
            "mount -t tmpfs none /run",
            "ip link add lan up type bridge",
            "ip addr add 192.0.2.100/24 dev lan",
        ]:
            self.site.run(line.split())
        for node in self.nodes:
            self.make_machine(node)
        self.make_authority(self.nodes[0])
        for node in self.nodes:
            self.make_certificates(node)

    def root(self, node: Node) -> Path:
        return self.site.folder / name_of(node)

    def make_machine(self, node: Node) -> None:
        node.address = f"{host_of(node)}:2379"
        node.peer_address = f"{host_of(node)}:2380"
        node.data = self.root(node) / "var/lib/etcd"
        (self.root(node) / PKI / "etcd").mkdir(parents=True)
        name = name_of(node)
        for line in [
            f"ip netns add {name}",
            f"ip link add {name} up master lan type veth peer name eth0 netns {name}",
            f"ip -n {name} address add {host_of(node)}/24 dev eth0",
            f"ip -n {name} link set eth0 up",
            f"ip -n {name} link set lo up",
        ]:
            self.site.run(line.split())

    def on_machine(self, node: Node, *command: str) -> Command:
        return ["ip", "netns", "exec", name_of(node), *command]

    def run_phase(self, node: Node, phase: str, flags: dict[str, str] | None = None) -> None:
        documents: list[dict[str, object]] = [
            {
                "kind": "InitConfiguration",
                "localAPIEndpoint": {"advertiseAddress": host_of(node)},
                "nodeRegistration": {"name": name_of(node), "criSocket": "unix:///absent"},
            },
            {
                "kind": "ClusterConfiguration",
                "kubernetesVersion": self.kubernetes_version,
                "etcd": {"local": {"extraArgs": [{"name": key, "value": text} for key, text in (flags or {}).items()]}},
            },
        ]
        config = "\n---\n".join(json.dumps(one | {"apiVersion": "kubeadm.k8s.io/v1beta4"}) for one in documents)
        (self.root(node) / "kubeadm.yaml").write_text(config)
        options = [f"--rootfs={self.root(node)}", "--config=/kubeadm.yaml"]
        self.site.run([program("kubeadm"), "init", "phase", *phase.split(), *options])

    def make_authority(self, node: Node) -> None:
        """Also makes the certificate of the clients."""
        pki = self.root(node) / PKI
        self.run_phase(node, "certs etcd-ca")
        shutil.copytree(pki, self.site.folder / "authority")
        self.run_phase(node, "certs apiserver-etcd-client")
        client = pki / "apiserver-etcd-client"
        self.certificates = Certificates(pki / "etcd/ca.crt", client.with_suffix(".crt"), client.with_suffix(".key"))

    def make_certificates(self, node: Node) -> None:
        shutil.copytree(self.site.folder / "authority", self.root(node) / PKI, dirs_exist_ok=True)
        self.run_phase(node, "certs etcd-server")
        self.run_phase(node, "certs etcd-peer")

    def write_manifest(self, node: Node, flags: dict[str, str] | None = None) -> None:
        """Without flags, the manifest names only its own member, as after `kubeadm upgrade`."""
        self.run_phase(node, "etcd local", flags)

    def manifest(self, node: Node) -> str:
        return (self.root(node) / "etc/kubernetes/manifests/etcd.yaml").read_text()

    def command(self, node: Node) -> Command:
        """The command of the manifest. Its paths lead into the machine's folder."""
        flags = re.findall(r"^ +- (--.*)$", self.manifest(node), re.MULTILINE)
        rooted = [flag.replace("=/", f"={self.root(node)}/") for flag in flags]
        return self.on_machine(node, self.etcd_program(), *rooted)

    def identity(self, node: Node) -> list[str]:
        return [
            f"--name={name_of(node)}",
            f"--data-dir={node.data}",
            f"--initial-advertise-peer-urls=https://{node.peer_address}",
            f"--initial-cluster={members_of(self.nodes)}",
        ]

    def grow(self) -> None:
        """Starts the first member as `kubeadm init` does, and the others as `kubeadm join` does."""
        first, *others = self.nodes
        self.write_manifest(first)
        self.restart(first)
        for node in others:
            self.join(node)

    def add_machine(self) -> Node:
        node = Node(self.site, self.nodes[-1].number + 1)
        self.nodes.append(node)
        self.make_machine(node)
        self.make_certificates(node)
        self.join(node)
        return node

    def join(self, node: Node) -> None:
        """The nodes before this one must be members already."""
        added = self.change_members("add", name_of(node), "--learner", f"--peer-urls=https://{node.peer_address}")
        members = members_of(self.nodes[: self.nodes.index(node) + 1])
        self.write_manifest(node, {"initial-cluster": members, "initial-cluster-state": "existing"})
        self.spawn(node)
        self.change_members("promote", added.split()[1])
        self.await_service(node)

    def change_members(self, *arguments: str) -> str:
        """Repeats the change until the cluster takes it, as kubeadm does."""
        first = self.nodes[0]
        command = [*self.etcdctl(first), "member", *arguments]
        return first.process.await_that(f"member {arguments} succeeds", lambda: self.site.attempt(command).stdout)
