"""Gives the objects and commands of helm.md to the server."""

import base64
import re
import shlex
from pathlib import Path

from . import REPOSITORY, Failure, expect
from .namespace import CHART, CLAIMS, Namespace, refused, variables_of
from .servers import Servers


def in_section(heading: str, pattern: str) -> str:
    """The first group of the pattern's first match after the heading."""
    page = (REPOSITORY / "src" / "manual" / "helm.md").read_text()
    found = re.search(f"# {heading}\n.*?{pattern}", page, re.DOTALL)
    if found is None:
        raise Failure(f"the section {heading!r} of helm.md no longer matches {pattern!r}")
    return found[1]


def run_section(namespace: Namespace, heading: str) -> Path:
    """Runs the section's first shell block, and returns its working directory."""
    folder = namespace.servers.processes.folder / namespace.name
    folder.mkdir(exist_ok=True)
    commands = in_section(heading, "```sh\n(.*?)```").replace("./chart", shlex.quote(CHART))
    commands = re.sub(r"\b(kubectl|helm) ", rf"\1 --namespace {namespace.name} ", commands)
    namespace.execute(["bash", "-ec", f'cd "$0"\n{commands}', str(folder)])
    return folder


def restore(servers: Servers) -> None:
    namespace = Namespace(servers, "restore")
    namespace.validate((REPOSITORY / "src" / "manual" / "examples" / "restore-pod.yaml").read_text())


def encryption(servers: Servers) -> None:
    namespace = Namespace(servers, "encryption")
    namespace.helm("install", {})
    folder = run_section(namespace, "Encrypt the backups")
    namespace.await_rollout(4)
    pod = namespace.objects("deployments")["raftkv-backup"]["spec"]["template"]
    file = Path(str(variables_of(pod)["RAFTKV_KEY_FILE"]))
    (mount,) = [each for each in pod["spec"]["containers"][0]["volumeMounts"] if each["mountPath"] == str(file.parent)]
    (source,) = [each["secret"] for each in pod["spec"]["volumes"] if each["name"] == mount["name"]]
    (entry,) = [each["key"] for each in source["items"] if each["path"] == file.name]
    key = base64.b64decode(namespace.objects("secrets")[source["secretName"]]["data"][entry])
    expect("the service's key", key, (folder / "backup.key").read_bytes())


def enlarge(servers: Servers) -> None:
    namespace = Namespace(servers, "enlarge")
    classes = "/apis/storage.k8s.io/v1/storageclasses"
    servers.api.request("POST", classes, {"metadata": {"name": "disks"}, "provisioner": "driver.test"})
    storage = {"storage": {"className": "disks"}}
    namespace.helm("install", storage | {"backup": {"enabled": True, **storage}})
    namespace.await_rollout(4)
    # Only a bound claim can grow, and no storage driver runs here.
    for name in namespace.uids(CLAIMS):
        path = f"/api/v1/namespaces/{namespace.name}/{CLAIMS}/{name}/status"
        servers.api.request("PATCH", path, {"status": {"phase": "Bound"}})
    before = {kind: namespace.uids(kind) for kind in (CLAIMS, "pods", "statefulsets")}

    with refused("a class without expansion", "must support resize"):
        run_section(namespace, "Enlarge the volumes")
    expect("the StatefulSet after the refusal", namespace.uids("statefulsets"), before["statefulsets"])

    servers.api.request("PATCH", f"{classes}/disks", {"allowVolumeExpansion": True})
    run_section(namespace, "Enlarge the volumes")
    namespace.helm("upgrade", {"backup": {"storage": {"size": "32Gi"}}}, "--reset-then-reuse-values")
    namespace.await_rollout(4)
    for kind in (CLAIMS, "pods"):
        expect(f"the lost {kind}", before[kind].items() - namespace.uids(kind).items(), set())
    (template,) = namespace.objects("statefulsets")["raftkv"]["spec"]["volumeClaimTemplates"]
    for name, claim in (namespace.objects(CLAIMS) | {"the template": template}).items():
        size = claim["spec"]["resources"]["requests"]["storage"]
        expect(f"the size of {name}", size, "32Gi" if name == "raftkv-backup" else "16Gi")
