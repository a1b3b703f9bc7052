"""Runs etcd as a StatefulSet, and lets raftkv take it over in place, as kubernetes.md says."""

from ...hosts.manual import Block
from .. import NAMESPACE
from ..cluster import Object, apply, field, kubectl, wait_for_pod
from ..images import ETCD_IMAGE
from ..manual import commands_of
from ..packages import image, run_in_archive
from ..processes import expect, expect_in, wait_until
from ..volumes import create_volumes

PREPARE = Block("kubernetes", "A StatefulSet", "Parallel")
SWITCH = Block("kubernetes", "A StatefulSet", "OnDelete")
PODS = ["etcd-0", "etcd-1", "etcd-2"]
LABELS = {"app": "etcd"}


def url_of(pod: str, port: int) -> str:
    return f"http://{pod}.etcd.{NAMESPACE}.svc:{port}"


def etcd_container() -> Object:
    flags = {
        "name": "$(POD)",
        "data-dir": "/data/etcd",
        "listen-peer-urls": "http://0.0.0.0:2380",
        "listen-client-urls": "http://0.0.0.0:2379",
        "initial-advertise-peer-urls": url_of("$(POD)", 2380),
        "advertise-client-urls": url_of("$(POD)", 2379),
        "initial-cluster": ",".join(f"{pod}={url_of(pod, 2380)}" for pod in PODS),
    }
    return {
        "name": "etcd",
        "image": ETCD_IMAGE,
        "command": ["etcd", *(f"--{name}={value}" for name, value in flags.items())],
        "env": [{"name": "POD", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}}],
        "readinessProbe": {"httpGet": {"path": "/health", "port": 2379}, "timeoutSeconds": 5},
        "volumeMounts": [{"name": "data", "mountPath": "/data"}],
    }


def stateful_set(pod_management_policy: str) -> Object:
    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "8Gi"}}}
    specification = {
        "serviceName": "etcd",
        "replicas": len(PODS),
        "podManagementPolicy": pod_management_policy,
        "selector": {"matchLabels": LABELS},
        "template": {"metadata": {"labels": LABELS}, "spec": {"containers": [etcd_container()]}},
        "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": claim}],
    }
    return {"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "etcd"}, "spec": specification}


def etcdctl(arguments: str) -> str:
    return kubectl(f"exec clients -- etcdctl --endpoints={url_of('etcd-0', 2379)} --command-timeout=60s {arguments}")


def start_etcd() -> None:
    create_volumes()
    service = {"clusterIP": "None", "selector": LABELS, "publishNotReadyAddresses": True, "ports": [{"port": 2379}]}
    apply({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "etcd"}, "spec": service})
    apply(stateful_set("Parallel"))
    for pod in PODS:
        wait_for_pod(pod)
    wait_until("etcd takes a write", lambda: etcdctl("put greeting hello"), "OK")


def use_defaults_of_kubernetes() -> None:
    """A cluster that has grown member by member can have these defaults, with which no takeover could finish."""
    kubectl("delete statefulset etcd --cascade=orphan")
    apply(stateful_set("OrderedReady"))
    kubectl("""patch service etcd --patch='{"spec":{"publishNotReadyAddresses":false}}'""")


def takeover() -> None:
    use_defaults_of_kubernetes()
    pods = [field(f"pod/{pod}", ".metadata.uid") for pod in PODS]
    run_in_archive(commands_of(PREPARE))
    expect("the preparation has kept the pods", [field(f"pod/{pod}", ".metadata.uid") for pod in PODS], pods)

    run_in_archive(commands_of(SWITCH))
    for pod in PODS:
        expect_in(f"{pod} has taken over its data", kubectl(f"logs {pod}"), "takeover: finished")
    wait_until("the key has survived", lambda: etcdctl("get greeting --print-value-only"), "hello")

    kubectl(f"set image statefulset/etcd etcd={image()}-next")
    kubectl("rollout status statefulset/etcd")
    wait_until(
        "the key has survived a later rolling update", lambda: etcdctl("get greeting --print-value-only"), "hello"
    )
