"""Reports the states of one namespace's pods, in place of a scheduler and a kubelet. It starts no container."""

from contextlib import suppress
from itertools import count

from src.apiserver import Outdated

from . import Object
from .servers import NODE, Servers


def is_ready(pod: Object) -> bool:
    conditions = pod["status"].get("conditions", [])
    return any(each["type"] == "Ready" and each["status"] == "True" for each in conditions)


class FakeKubelet:
    def __init__(self, servers: Servers, namespace: str) -> None:
        self.servers = servers
        self.path = f"/api/v1/namespaces/{namespace}/pods"
        # The names of the pods that are not ready.
        self.down: set[str] = set()
        # The names of the pods whose preStop hook keeps waiting.
        self.held: set[str] = set()
        # The phase in which the pod of each Job ends.
        self.job_phase = "Succeeded"
        # The last pod of each Job, by the Job's name. Helm deletes a hook that has succeeded.
        self.job_pods: dict[str, Object] = {}
        self.addresses = count()

    def report(self) -> None:
        for pod in self.servers.api.request("GET", self.path)["items"]:
            with suppress(Outdated):
                self.advance(pod)

    def advance(self, pod: Object) -> None:
        metadata = pod["metadata"]
        path = f"{self.path}/{metadata['name']}"
        job = metadata["labels"].get("batch.kubernetes.io/job-name")
        should_be_ready = metadata["name"] not in self.down
        if "deletionTimestamp" in metadata:
            if metadata["name"] not in self.held:
                self.servers.api.request(
                    "DELETE", path, {"gracePeriodSeconds": 0, "preconditions": {"uid": metadata["uid"]}}
                )
        elif job:
            if pod["status"]["phase"] == "Pending":
                self.job_pods[job] = pod
                self.servers.api.request("PATCH", f"{path}/status", {"status": {"phase": self.job_phase}})
        elif "nodeName" not in pod["spec"]:
            # The server deletes a pod without a node at once, without its grace period.
            binding = {"metadata": {"name": metadata["name"]}, "target": {"name": NODE}}
            self.servers.api.request("POST", f"{path}/binding", binding)
        elif is_ready(pod) != should_be_ready:
            self.set_readiness(pod, path)

    def set_readiness(self, pod: Object, path: str) -> None:
        # An endpoint can't be on loopback. This range is for documentation, and nothing dials it.
        address = pod["status"].get("podIP") or f"192.0.2.{next(self.addresses) % 250 + 1}"
        ready = {"type": "Ready", "status": str(pod["metadata"]["name"] not in self.down)}
        status = {"phase": "Running", "podIP": address, "podIPs": [{"ip": address}], "conditions": [ready]}
        version = {"resourceVersion": pod["metadata"]["resourceVersion"]}
        self.servers.api.request("PATCH", f"{path}/status", {"metadata": version, "status": status})
