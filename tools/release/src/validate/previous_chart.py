"""Checks the upgrade from the chart 0.3.5, which comes from git's history."""

from . import Object, expect
from .namespace import CLAIMS, Namespace, output_of
from .servers import Servers
from .values import ALL_PODS

RELEASED_COMMIT = "a47d72a"
# Each with the release's name and values. With --reuse-values, the new chart gets none of its own default values.
UPGRADES: list[tuple[str, str, Object]] = [
    ("--reset-then-reuse-values", "raftkv", {"backup": {"enabled": True}}),
    ("--reuse-values", "shop", ALL_PODS | {"memory": "2Gi", "cpu": 1}),
]


def previous(servers: Servers) -> None:
    folder = servers.processes.folder
    archive = str(folder / "previous.tar")
    output_of(
        "git", "archive", "--output", archive, RELEASED_COMMIT, "tools/packaging/chart", "tools/monitoring/alerts.yml"
    )
    output_of("tar", "-xf", archive, "-C", str(folder))
    for option, release, values in UPGRADES:
        namespace = Namespace(servers, f"previous-{release}")
        namespace.helm("install", values, release=release, chart=str(folder / "tools/packaging/chart"))
        namespace.await_rollout(4)
        before = lasting_facts(namespace)
        namespace.helm("upgrade", {}, option, release=release)
        namespace.await_rollout(4)
        for name, fact in lasting_facts(namespace).items():
            expect(f"{name} after {option}", fact, before.get(name))


def lasting_facts(namespace: Namespace) -> Object:
    facts: Object = {kind: namespace.uids(kind) for kind in (CLAIMS, "services", "statefulsets", "deployments")}
    for kind in ("services", "networkpolicies"):
        facts[f"the fields of the {kind}"] = {name: each["spec"] for name, each in namespace.objects(kind).items()}
    for name, workload in (namespace.objects("statefulsets") | namespace.objects("deployments")).items():
        spec = workload["spec"]
        pod = spec["template"]["spec"]
        (container,) = pod["containers"]
        facts[f"the selector of {name}"] = spec["selector"]
        facts[f"the labels of {name}"] = spec["template"]["metadata"]["labels"]
        facts[f"the claims of {name}"] = [each for each in pod.get("volumes", []) if "persistentVolumeClaim" in each]
        facts[f"the writable mounts of {name}"] = [each for each in container["volumeMounts"] if "readOnly" not in each]
        facts[f"the security contexts of {name}"] = [pod["securityContext"], container["securityContext"]]
        facts[f"the resources of {name}"] = container["resources"]
    return facts
