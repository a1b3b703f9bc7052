"""Asks the members of the chart, and waits for them."""

import json
import re

from .cluster import Object, kubectl
from .processes import expect, wait_for_success, wait_until

PODS = ["raftkv-0", "raftkv-1", "raftkv-2"]


def member_pods() -> dict[str, Object]:
    pods = json.loads(kubectl("get pods --selector=app.kubernetes.io/name=raftkv --output=json"))["items"]
    return {pod["metadata"]["name"]: pod for pod in pods}


def pod_ids() -> set[str]:
    return {pod["metadata"]["uid"] for pod in member_pods().values()}


def raftkv(arguments: str, pod: str = "raftkv-0") -> str:
    return kubectl(f"exec {pod} -- raftkv {arguments}")


def etcdctl(arguments: str) -> str:
    return kubectl(f"exec clients -- etcdctl --endpoints=raftkv:2379 {arguments}")


def voters() -> int:
    return len(re.findall(r"\bvoter\b", raftkv("member list")))


def rollout_state() -> Object:
    members = json.loads(kubectl("get statefulset/raftkv --output=json"))
    status = members["status"]
    return {
        "is_current": status.get("observedGeneration") == members["metadata"]["generation"],
        "pods": status["replicas"],
        "updated": status.get("updatedReplicas", 0),
        "ready": status.get("readyReplicas", 0),
    }


def wait_for_members(count: int) -> None:
    """Waits until all pods have the StatefulSet's current template, and the cluster can lose a member."""

    expected = {"is_current": True, "pods": count, "updated": count, "ready": count}
    wait_until(f"{count} current pods are ready", rollout_state, expected)
    wait_until(f"{count} members vote", voters, count)
    wait_for_success("the cluster can lose a member", lambda: raftkv(f"status --safe-to-stop {count}"))


def write_key() -> None:
    wait_until("etcdctl writes through the Service", lambda: etcdctl("put greeting hello"), "OK")


def expect_key() -> None:
    expect("the key has survived", raftkv("get greeting"), "hello")
