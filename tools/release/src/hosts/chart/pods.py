"""Runs a pod's containers, probes and hooks under Docker, with the pod's user, mounts and name."""

import shlex

from ..host import Host, Result
from . import NAMESPACE, Object
from .secrets import SECRETS

CLAIMS = "/pods/claims"
SUBNET = "172.30.0"


def prepare_network(host: Host) -> None:
    """Members have fixed addresses. Each container reads the host's /etc/hosts, in place of the cluster's DNS."""
    host.run(f"docker network create --subnet {SUBNET}.0/24 --ip-range {SUBNET}.128/25 --gateway {SUBNET}.254 pods")
    host.run("cp /etc/hosts /etc/hosts.plain")


def member_address(ordinal: int) -> str:
    return f"{SUBNET}.{ordinal + 1}"


def publish_names(host: Host, member_count: int) -> None:
    """The clients' Service leads to pod 0."""
    lines = [f"{member_address(each)} raftkv-{each}.raftkv-peers.{NAMESPACE}.svc" for each in range(member_count)]
    if lines:
        lines.append(f"{member_address(0)} raftkv raftkv.{NAMESPACE}.svc")
    text = shlex.quote("\n".join(lines))
    host.run(f"cat /etc/hosts.plain - >/etc/hosts <<<{text}")


class Pod:
    """The name of the pod is also that of its running container."""

    def __init__(self, host: Host, name: str, spec: Object, address: str = "") -> None:
        self.host = host
        self.name = name
        self.spec = spec
        self.address = address
        self.container: Object = spec["containers"][0]

    def variables(self, container: Object) -> dict[str, str]:
        """Kubernetes replaces $(NAME) with the value of an earlier variable. No ConfigMap exists."""
        fields = {"metadata.name": self.name, "metadata.namespace": NAMESPACE}
        variables: dict[str, str] = {}
        for entry in container.get("env", []):
            if "value" in entry:
                value = entry["value"]
                for name, earlier in variables.items():
                    value = value.replace(f"$({name})", earlier)
                variables[entry["name"]] = value
            elif "fieldRef" in entry["valueFrom"]:
                variables[entry["name"]] = fields[entry["valueFrom"]["fieldRef"]["fieldPath"]]
        return variables

    def folder_of(self, volume: Object) -> str:
        if "secret" in volume:
            return f"/pods/volumes/{self.name}/{volume['name']}"
        return f"{CLAIMS}/{volume['persistentVolumeClaim']['claimName']}"

    def prepare_volumes(self) -> None:
        """As under a kubelet, each volume belongs to root, and to the pod's fsGroup."""
        group = self.spec["securityContext"]["fsGroup"]
        lines = []
        for volume in self.spec["volumes"] or []:
            folder = self.folder_of(volume)
            lines.append(f"install -d -g {group} -m 2775 {folder}")
            if secret := volume.get("secret"):
                install = f"install -g {group} -m {secret['defaultMode']:o} {SECRETS}/{secret['secretName']}"
                files = [f"{install}/{item['key']} {folder}/{item['path']}" for item in secret.get("items", [])]
                lines += files or [f"{install}/* {folder}"]
        self.host.run("\n".join(lines))

    def docker_run(self, container: Object, *options: str) -> str:
        user, limits = self.spec["securityContext"], container["securityContext"]
        words = ["docker", "run", *options, "--network=pods", f"--hostname={self.name}"]
        words += [f"--user={user['runAsUser']}:{user['runAsGroup']}", "--volume=/etc/hosts:/etc/hosts:ro"]
        words += [f"--cap-drop={name}" for name in limits["capabilities"]["drop"]]
        if limits.get("readOnlyRootFilesystem"):
            words.append("--read-only")
        if not limits["allowPrivilegeEscalation"]:
            words.append("--security-opt=no-new-privileges")
        for mount in container["volumeMounts"] or []:
            (volume,) = [each for each in self.spec["volumes"] if each["name"] == mount["name"]]
            words.append(
                f"--volume={self.folder_of(volume)}:{mount['mountPath']}:{'ro' if mount.get('readOnly') else 'rw'}"
            )
        words += [f"--env={name}={value}" for name, value in self.variables(container).items()]
        program, *arguments = container["command"] + container.get("args", [])
        return shlex.join([*words, f"--entrypoint={program}", container["image"], *arguments])

    def run_to_end(self) -> Result:
        """Runs the containers in turn. Returns the result of the first one that fails, or else of the last one."""
        self.prepare_volumes()
        for container in self.spec.get("initContainers", []) + self.spec["containers"]:
            result = self.host.attempt(self.docker_run(container, "--rm"))
            if result.status != 0:
                break
        return result

    def start(self) -> None:
        self.prepare_volumes()
        address = [f"--ip={self.address}"] if self.address else []
        self.host.run(self.docker_run(self.container, "--detach", f"--name={self.name}", *address))

    def await_probes(self) -> None:
        """A kubelet asks the pod's address, without TLS and without a login."""
        ports = {port["name"]: port["containerPort"] for port in self.container["ports"]}
        gets = [self.container[probe]["httpGet"] for probe in ("startupProbe", "livenessProbe", "readinessProbe")]
        urls = [f"http://{self.address}:{ports[get['port']]}{get['path']}" for get in gets]
        self.host.eventually(f"curl --fail --fail-early --silent --max-time 5 {' '.join(urls)}")

    def begin_pre_stop(self) -> None:
        """Starts the hook in the background. A file gets its exit status."""
        hook = shlex.join(self.container["lifecycle"]["preStop"]["exec"]["command"])
        script = shlex.quote(f"docker exec {self.name} {hook}; echo $? >/run/{self.name}.status")
        self.host.run(f"rm -f /run/{self.name}.status; systemd-run --quiet sh -c {script}")

    def is_held(self) -> bool:
        return self.host.attempt(f"test -e /run/{self.name}.status").status != 0

    def await_pre_stop(self) -> int:
        return int(self.host.eventually(f"grep . /run/{self.name}.status"))

    def stop(self) -> None:
        """The container must end cleanly after SIGTERM."""
        self.host.run(f"docker stop -t 200 {self.name}; docker logs --tail 30 {self.name}")
        self.host.expect(f"docker wait {self.name}; docker rm {self.name} >/dev/null", "0")
