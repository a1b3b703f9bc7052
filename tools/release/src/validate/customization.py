"""Checks the values that fit the chart to a platform, and the chart as a subchart."""

import json
import shutil

from . import Object, expect
from .namespace import CHART, Namespace, refused, variables_of
from .servers import Servers
from .values import ALL_PODS, TLS

ZONE = "topology.kubernetes.io/zone"
NODE_AFFINITY = {
    "requiredDuringSchedulingIgnoredDuringExecution": {
        "nodeSelectorTerms": [{"matchExpressions": [{"key": "fast", "operator": "Exists"}]}]
    }
}
POD_VALUES: Object = {
    "podAnnotations": {"sidecar.istio.io/inject": "false"},
    "podLabels": {"team": "1"},
    "priorityClassName": "store",
    "podSecurityContext": {"runAsUser": 1000680000, "runAsGroup": 0, "fsGroup": "", "fsGroupChangePolicy": None},
    "securityContext": {"readOnlyRootFilesystem": False},
    "resources": {"limits": {"cpu": 2}},
    "clientResources": {"limits": {"memory": "512Mi"}},
    "affinity": {"nodeAffinity": NODE_AFFINITY},
    "topologySpreadConstraints": [{"topologyKey": ZONE, "maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule"}],
}
# Each with the CPU request, the memory request and the memory limit of a member.
RESOURCES: list[tuple[Object, tuple[str, str, str]]] = [
    ({}, ("500m", "1Gi", "1Gi")),
    ({"cpu": 2, "memory": "512Mi"}, ("2", "512Mi", "512Mi")),
    ({"resources": {"limits": {"memory": "2Gi"}}}, ("500m", "2Gi", "2Gi")),
    ({"resources": {"requests": {"memory": "2Gi"}}}, ("500m", "2Gi", "2Gi")),
    ({"resources": {"requests": {"cpu": "100m", "memory": "128Mi"}}}, ("100m", "128Mi", "1Gi")),
    (
        {"cpu": 0.1, "memory": "1.5Gi", "resources": {"requests": {"cpu": "100m", "memory": "1536Mi"}}},
        ("100m", "1536Mi", "1536Mi"),
    ),
]
# Each with the members' setting. With None, Helm drops the value, as --reuse-values does for a release of an older chart.
LEASE_READS: list[tuple[Object, str]] = [
    ({}, "off"),
    ({"leaseReads": None}, "off"),
    ({"leaseReads": "off"}, "off"),
    ({"leaseReads": True}, "on"),
    ({"leaseReads": "on"}, "on"),
    ({"extraEnv": [{"name": "RAFTKV_NODE_LEASE_READS", "value": "on"}]}, "on"),
    ({"extraEnv": [{"name": "RAFTKV_NODE_LEASE_READS", "value": ""}]}, "off"),
    ({"leaseReads": True, "extraEnv": [{"name": "RAFTKV_NODE_LEASE_READS", "value": "off"}]}, "off"),
]


def pods(servers: Servers) -> None:
    namespace = Namespace(servers, "pods")
    namespace.kubectl("create", "priorityclass", "store", "--value=1000")
    for action in ("install", "upgrade"):
        namespace.helm(action, ALL_PODS | POD_VALUES)
        namespace.await_rollout(4)
    expect("the Jobs", set(namespace.kubelet.job_pods), {"raftkv-check", "raftkv-users"})
    for name, pod in (namespace.objects("pods") | namespace.kubelet.job_pods).items():
        check_pod(name, pod)
    (constraint,) = namespace.objects("pods")["raftkv-0"]["spec"]["topologySpreadConstraints"]
    expect("the spread pods", constraint["labelSelector"], {"matchLabels": {"app.kubernetes.io/name": "raftkv"}})


def check_pod(name: str, pod: Object) -> None:
    metadata, spec = pod["metadata"], pod["spec"]
    is_member = metadata["ownerReferences"][0]["kind"] == "StatefulSet"
    expect(f"the annotations of {name}", metadata.get("annotations"), POD_VALUES["podAnnotations"])
    expect(f"the label of {name}", metadata["labels"].get("team"), "1")
    expect(f"the priority of {name}", spec["priority"], 1000)
    ids = [
        spec["securityContext"].get(field) for field in ("runAsUser", "runAsGroup", "fsGroup", "fsGroupChangePolicy")
    ]
    expect(f"the ids of {name}", ids, [1000680000, 0, None, None])
    expect(f"the nodes of {name}", spec["affinity"]["nodeAffinity"], NODE_AFFINITY)
    expect(f"{name} avoids the members' zones", ZONE in json.dumps(spec["affinity"]), is_member)
    for container in spec.get("initContainers", []) + spec["containers"]:
        expect(f"{name} is read-only", container["securityContext"]["readOnlyRootFilesystem"], False)
        limits = {"cpu": "2", "memory": "1Gi" if is_member else "512Mi"}
        expect(f"the limits of {name}", container["resources"]["limits"], limits)


def member_template(namespace: Namespace, values: Object) -> Object:
    """The members' pod, as the server would store it."""
    manifest = namespace.helm("template", values, "--show-only=templates/members.yaml")
    stored = namespace.kubectl("create", "--dry-run=server", "--output=json", "--filename=-", given=manifest)
    template: Object = json.loads(stored)["spec"]["template"]
    return template


def resources(servers: Servers) -> None:
    namespace = Namespace(servers, "resources")
    for values, (cpu, memory, limit) in RESOURCES:
        found = member_template(namespace, values)["spec"]["containers"][0]["resources"]
        expect(json.dumps(values), found, {"requests": {"cpu": cpu, "memory": memory}, "limits": {"memory": limit}})


def clocks(servers: Servers) -> None:
    namespace = Namespace(servers, "clocks")
    name = "RAFTKV_NODE_LEASE_READS"
    for values, expected in LEASE_READS:
        variables = member_template(namespace, values)["spec"]["containers"][0]["env"]
        expect(json.dumps(values), [each["value"] for each in variables if each["name"] == name], [expected])


def network(servers: Servers) -> None:
    namespace = Namespace(servers, "network")
    for listen_values, host in [({}, "[::]"), ({"listenAddress": "0.0.0.0"}, "0.0.0.0")]:
        variables = variables_of(member_template(namespace, listen_values))
        addresses = [variables["RAFTKV_NODE_LISTEN"], variables["RAFTKV_NODE_HTTP"]]
        expect("the listen addresses", addresses, [f"{host}:5001", f"{host}:8001"])

    expect("the pause in which the Service drops a pod", variables["RAFTKV_STOP_PAUSE_MS"], "5000")

    fields = {"type": "LoadBalancer", "ipFamilyPolicy": "PreferDualStack", "loadBalancerSourceRanges": ["127.0.0.0/8"]}
    values = {
        "service": {**fields, "annotations": {"internal": "true"}},
        "extraHostNames": ["a.test"],
        "extraEnv": [{"name": "RAFTKV_NODE_HTTP_HOST", "value": "b.test"}],
        "tls": TLS | {"mode": "optional", "certManager": {"enabled": True}},
    }
    names = str(variables_of(member_template(namespace, values))["RAFTKV_NODE_HTTP_HOST"])
    expect("the host names", names, f"{variables['RAFTKV_NODE_HTTP_HOST']}, a.test, b.test")
    expect("the notes warn of the open Service", "full access" in namespace.helm("install", values), True)
    service = namespace.objects("services")["raftkv"]
    expect("the Service", {field: service["spec"].get(field) for field in fields}, fields)
    expect("its annotation", service["metadata"]["annotations"].get("internal"), "true")
    certified = namespace.kubectl("get", "certificate", "raftkv-node1", "--output=jsonpath={.spec.dnsNames}")
    expect("the certificate has the name", "a.test" in json.loads(certified), True)
    gateway_names = [name.strip() for name in names.split(",")]
    for suffix in ("", ".$(NAMESPACE)", ".$(NAMESPACE).svc", ".$(NAMESPACE).svc.cluster.local"):
        headless = f"raftkv-peers{suffix}"
        expect(f"the gateway answers as {headless}", headless in gateway_names, True)
        expanded = headless.replace("$(NAMESPACE)", namespace.name)
        expect(f"the certificate has {expanded}", expanded in json.loads(certified), True)
    namespace.helm("upgrade", {})
    expect("the type without the values", namespace.objects("services")["raftkv"]["spec"]["type"], "ClusterIP")


def aliases(servers: Servers) -> None:
    namespace = Namespace(servers, "aliases")
    parent = servers.processes.folder / "parent"
    shutil.copytree(CHART, parent / "charts" / "raftkv")
    values = {alias: {"image": "raftkv"} for alias in ("config", "locks")}
    dependencies = [{"name": "raftkv", "version": "*", "alias": alias} for alias in values]
    description = {"apiVersion": "v2", "name": "parent", "version": "1.0.0", "dependencies": dependencies}
    (parent / "Chart.yaml").write_text(json.dumps(description))
    with refused("two aliases with one name", "set fullnameOverride"):
        namespace.helm("install", values, release="shop", chart=str(parent))
    values["locks"]["fullnameOverride"] = "locks"
    for action in ("install", "upgrade"):
        namespace.helm(action, values, release="shop", chart=str(parent))
        namespace.await_rollout(6)
    # The released chart also ignores the alias in its default name.
    expect("the clusters", set(namespace.objects("statefulsets")), {"shop-raftkv", "locks"})
