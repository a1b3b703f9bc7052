"""Installs, upgrades and uninstalls the release raftkv, in the order of Helm and of the StatefulSet's controller."""

from .. import Failure
from ..engines import load_image, start_docker
from ..host import Result
from ..lab import Lab
from . import Object, secrets
from .pods import Pod, member_address, prepare_network, publish_names
from .rendering import Chart

# The manual's commands kubectl exec and kubectl create secret.
KUBECTL = f"""#!/bin/bash -eu
if [[ $1 == exec ]]; then
  exec docker exec "${{2#deployment/}}" "${{@:4}}"
fi
[[ "$1 $2 $3" == 'create secret generic' ]]
for option in "${{@:5}}"; do
  IFS== read -r _ key file <<<"$option"
  install -D "$file" "{secrets.SECRETS}/$4/$key"
done
"""


class Release:
    def __init__(self, lab: Lab) -> None:
        self.chart = Chart(lab.shared)
        (lab.shared / "kubectl").write_text(KUBECTL)
        (self.host,) = lab.boot("one")
        start_docker(self.host)
        load_image(self.host)
        prepare_network(self.host)
        self.host.run("install bin/raftkv /shared/kubectl /usr/local/bin")
        self.objects: list[Object] = []
        self.members: list[Pod] = []
        self.backup: Pod | None = None

    def of_kind(self, kind: str) -> list[Object]:
        return [each for each in self.objects if each["kind"] == kind]

    def render(self, values: Object) -> None:
        """Renders the next revision, and creates its Secrets."""
        self.objects = self.chart.render(values, next(iter(self.of_kind("StatefulSet")), None))
        for secret in self.of_kind("Secret"):
            secrets.store(self.host, secret)
        for certificate in self.of_kind("Certificate"):
            secrets.issue(self.host, certificate)

    def run_hook(self, event: str) -> Result:
        """Runs the Job for this event of Helm, if the revision has one."""
        for job in self.of_kind("Job"):
            if event in job["metadata"]["annotations"]["helm.sh/hook"].split(","):
                return Pod(self.host, job["metadata"]["name"], job["spec"]["template"]["spec"]).run_to_end()
        return Result(0, "")

    def pass_hook(self, event: str) -> None:
        result = self.run_hook(event)
        if result.status != 0:
            raise Failure(f"the hook {event} has failed:\n{result.output}")

    def wanted_members(self) -> list[Pod]:
        (stateful_set,) = self.of_kind("StatefulSet")
        pods = []
        for ordinal in range(stateful_set["spec"]["replicas"]):
            name, spec = f"raftkv-{ordinal}", stateful_set["spec"]["template"]["spec"]
            data = {"name": "data", "persistentVolumeClaim": {"claimName": f"data-{name}"}}
            pods.append(
                Pod(self.host, name, spec | {"volumes": [data, *spec.get("volumes", [])]}, member_address(ordinal))
            )
        return pods

    def start_missing_pods(self) -> None:
        wanted = self.wanted_members()
        publish_names(self.host, len(wanted))
        for pod in wanted[len(self.members) :]:
            pod.start()
            self.members.append(pod)
        if self.backup is None and (deployments := self.of_kind("Deployment")):
            self.backup = Pod(self.host, "raftkv-backup", deployments[0]["spec"]["template"]["spec"])
            self.backup.start()

    def install(self, values: Object) -> None:
        self.render(values)
        self.start_missing_pods()
        self.pass_hook("post-install")

    def await_readiness(self) -> None:
        for pod in self.members:
            pod.await_probes()

    def roll(self) -> None:
        """Replaces the outdated members from the highest one down. Each preStop hook must agree."""
        for ordinal, wanted in reversed(list(enumerate(self.wanted_members()))):
            pod = self.members[ordinal]
            if pod.spec != wanted.spec:
                if "lifecycle" in pod.container:
                    pod.begin_pre_stop()
                    if pod.await_pre_stop() != 0:
                        raise Failure(f"the preStop hook of {pod.name} has failed")
                pod.stop()
                wanted.start()
                self.members[ordinal] = wanted
            wanted.await_probes()

    def upgrade(self, values: Object) -> None:
        self.render(values)
        self.pass_hook("pre-upgrade")
        self.roll()
        self.pass_hook("post-upgrade")

    def delete_stateful_set(self) -> None:
        """Its pods keep running."""
        self.objects = [each for each in self.objects if each["kind"] != "StatefulSet"]

    def stop_all(self) -> None:
        """Stops the pods without their hooks. The claims stay."""
        for pod in filter(None, [self.backup, *self.members]):
            pod.stop()
        self.objects = []
        self.members = []
        self.backup = None
