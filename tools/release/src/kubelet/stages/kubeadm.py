"""Creates a cluster with kubeadm and raftkv's image, as kubernetes.md says."""

import json

from ...hosts.manual import Block
from .. import GUEST_ADDRESS, GUEST_NAME, KUBERNETES_VERSION, NAMESPACE, STATE
from ..cluster import apply, field, kubectl, restarts, wait_for_pod
from ..guest import on_guest, write_on_guest
from ..images import CLIENTS_IMAGE, COREDNS_TAG, IMAGE_REPOSITORY
from ..manual import commands_of, yaml_of
from ..processes import expect, expect_in, run_outside_guest, wait_for_success, wait_until

PUSH = Block("kubernetes", "Migration with kubeadm", "skopeo copy")
PATCHES = "/root/patches"
CONFIGURATION = f"""\
apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
localAPIEndpoint: {{ advertiseAddress: {GUEST_ADDRESS} }}
nodeRegistration: {{ taints: [] }}
patches: {{ directory: {PATCHES} }}
timeouts: {{ controlPlaneComponentHealthCheck: 15m, kubeletHealthCheck: 15m, kubernetesAPICall: 5m }}
---
apiVersion: kubeproxy.config.k8s.io/v1alpha1
kind: KubeProxyConfiguration
mode: nftables
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: v{KUBERNETES_VERSION}
imageRepository: {IMAGE_REPOSITORY}
# RSA would take minutes under emulation.
encryptionAlgorithm: ECDSA-P256
dns: {{ imageTag: {COREDNS_TAG} }}
networking: {{ podSubnet: 10.244.0.0/24 }}
# A slow guest misses the deadlines of these elections and of the node's heartbeats.
controllerManager:
  extraArgs:
    - {{ name: leader-elect, value: "false" }}
    - {{ name: node-monitor-grace-period, value: 1h }}
scheduler:
  extraArgs:
    - {{ name: leader-elect, value: "false" }}
"""
# conda-forge's CoreDNS is too old for kubeadm's file. The guest also has no name server to forward to.
COREFILE = """\
.:53 {
    errors
    health
    ready
    kubernetes cluster.local in-addr.arpa ip6.arpa
}
"""
ETCD_POD = f"etcd-{GUEST_NAME} --namespace=kube-system"


def push_image() -> None:
    """Neither Debian nor conda-forge has crictl, so containerd's own client pulls the image."""
    push, pull = commands_of(PUSH).splitlines()
    run_outside_guest(f"cd /packages; {push}")
    on_guest(pull.replace("crictl pull", "ctr --namespace=k8s.io images pull --plain-http"))


def remove_probes() -> None:
    """The TLS handshakes of these probes would take most of the idle guest's time. etcd's pod keeps its probes."""
    on_guest(f"mkdir {PATCHES}")
    for name in ("kube-apiserver", "kube-controller-manager", "kube-scheduler"):
        container = {"name": name, "livenessProbe": None, "readinessProbe": None}
        write_on_guest(f"{PATCHES}/{name}.json", json.dumps({"spec": {"containers": [container]}}))


def set_up_name_server() -> None:
    metadata = {"name": "coredns", "namespace": "kube-system"}
    config_map = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"Corefile": COREFILE}}
    # The first validation makes the API server build its OpenAPI document, and times out meanwhile.
    wait_for_success("the API server takes CoreDNS's file", lambda: apply(config_map))
    kubectl("scale deployment/coredns --namespace=kube-system --replicas=1")
    deployment = "deployment/coredns --namespace=kube-system"
    wait_until("CoreDNS is ready", lambda: field(deployment, ".status.readyReplicas"), "1")


def run_pod(name: str) -> None:
    """The pod has etcdctl and redis-cli."""
    kubectl(f"run {name} --image={CLIENTS_IMAGE}")
    wait_for_pod(name)


def init() -> None:
    push_image()
    remove_probes()
    write_on_guest("kubeadm.yaml", CONFIGURATION + yaml_of("kubernetes", "imageTag:"))
    on_guest("kubeadm init --config=kubeadm.yaml")
    (STATE / "admin.conf").write_text(on_guest("cat /etc/kubernetes/admin.conf"))
    kubectl(f"config set-context --current --namespace={NAMESPACE}")
    kubectl(f"create namespace {NAMESPACE}")
    set_up_name_server()
    run_pod("clients")
    wait_for_pod(ETCD_POD)
    expect_in("etcd's pod runs raftkv", kubectl(f"exec {ETCD_POD} -- raftkv --version"), "raftkv")
    expect("no probe has restarted it", restarts(ETCD_POD), 0)
