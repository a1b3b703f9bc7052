"""Makes the statuses that a kubelet reports for one pod: a start, and then failed probes and crashes."""

import random
from collections.abc import Iterator
from datetime import datetime, timedelta

from . import Object, random_hex


class Kubelet:
    def __init__(self, generator: random.Random, pod: Object) -> None:
        self.generator = generator
        self.metadata = pod["metadata"]
        self.now = datetime.fromisoformat(self.metadata["creationTimestamp"])
        self.subnet = f"{generator.randrange(64)}.{generator.randrange(1, 255)}"
        self.node = f"node-10-0-{self.subnet.replace('.', '-')}"
        self.container_ids: list[str] = []
        self.conditions: dict[str, Object] = {}
        self.containers = [self.first_status(each) for each in pod["spec"]["containers"]]
        self.init_containers = [self.first_status(each) for each in pod["spec"].get("initContainers", [])]
        self.resources = {
            each["name"]: each["resources"]
            for each in pod["spec"]["containers"] + pod["spec"].get("initContainers", [])
        }
        self.status: Object = {
            "observedGeneration": 1,
            "hostIP": f"10.0.{self.subnet}",
            "hostIPs": [{"ip": f"10.0.{self.subnet}"}],
            "startTime": self.timestamp(),
            "containerStatuses": self.containers,
            "initContainerStatuses": self.init_containers,
        }

    @staticmethod
    def first_status(container: Object) -> Object:
        return {
            "name": container["name"],
            "image": container["image"],
            "state": {"waiting": {"reason": "ContainerCreating"}},
            "ready": False,
            "started": False,
            "restartCount": 0,
            "volumeMounts": container["volumeMounts"],
        }

    def timestamp(self) -> str:
        return self.now.strftime("%Y-%m-%dT%H:%M:%SZ")

    def start(self, container: Object) -> None:
        self.container_ids.append(random_hex(self.generator, 64))
        container["containerID"] = f"containerd://{self.container_ids[-1]}"
        container.setdefault("imageID", f"{container['image'].split(':')[0]}@sha256:{random_hex(self.generator, 64)}")
        container["state"] = {"running": {"startedAt": self.timestamp()}}
        container["started"] = True
        container["resources"] = self.resources[container["name"]]
        container["allocatedResources"] = container["resources"]["requests"]

    def terminate(self, container: Object, code: int, reason: str) -> None:
        times = {"startedAt": container["state"]["running"]["startedAt"], "finishedAt": self.timestamp()}
        end = {"exitCode": code, "reason": reason, "containerID": container["containerID"], **times}
        container.update(state={"terminated": end}, started=False, ready=code == 0)

    def set_condition(self, kind: str, holds: bool, **explanation: str) -> None:
        if self.conditions.get(kind, {}).get("status") != str(holds):
            condition = {"type": kind, "status": str(holds), "lastTransitionTime": self.timestamp()}
            self.conditions[kind] = {**condition, "observedGeneration": 1, **({} if holds else explanation)}

    def report(self) -> Object:
        self.set_condition("PodReadyToStartContainers", "podIP" in self.status)
        is_initialized = all(each["ready"] for each in self.init_containers)
        self.set_condition("Initialized", is_initialized, reason="ContainersNotInitialized")
        unready = " ".join(each["name"] for each in self.containers if not each["ready"])
        message = f"containers with unready status: [{unready}]"
        for kind in ("Ready", "ContainersReady"):
            self.set_condition(kind, not unready, reason="ContainersNotReady", message=message)
        self.set_condition("PodScheduled", True)
        self.now += timedelta(seconds=self.generator.randint(1, 300))
        return {**self.status, "conditions": list(self.conditions.values())}

    def statuses(self) -> Iterator[Object]:
        """Never ends. Send each status before taking the next one, because the statuses share their parts."""
        yield self.report()
        address = f"10.{self.subnet}.{self.generator.randrange(2, 255)}"
        self.status.update(podIP=address, podIPs=[{"ip": address}])
        for container in self.init_containers:
            self.start(container)
        yield self.report()
        for container in self.init_containers:
            self.terminate(container, 0, "Completed")
        for container in self.containers:
            self.start(container)
        self.status["phase"] = "Running"
        yield self.report()
        while True:
            for container in self.containers:
                container["ready"] = True
            yield self.report()
            yield from self.fail(self.generator.choice(self.containers))

    def fail(self, container: Object) -> Iterator[Object]:
        if self.generator.random() < 0.5:
            container["ready"] = False
            yield self.report()
            return
        self.terminate(container, *self.generator.choice([(1, "Error"), (137, "OOMKilled")]))
        yield self.report()
        container["lastState"] = container["state"]
        if self.generator.random() < 0.5:
            pod = "{name}_{namespace}({uid})".format_map(self.metadata)
            message = f"back-off 10s restarting failed container={container['name']} pod={pod}"
            container["state"] = {"waiting": {"reason": "CrashLoopBackOff", "message": message}}
            yield self.report()
        container["restartCount"] += 1
        self.start(container)
        yield self.report()
