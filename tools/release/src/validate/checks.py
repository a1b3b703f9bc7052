"""The checks. Each works in namespaces of its own. The head of tools/packaging/validate describes them."""

import base64
import json
from collections.abc import Callable

from . import PACKAGING, expect
from .customization import aliases, clocks, network, pods, resources
from .manual import encryption, enlarge, restore
from .namespace import CLAIMS, Namespace, output_of, refused, variables_of
from .previous_chart import RELEASED_COMMIT, previous
from .servers import Servers
from .values import PASSWORD, TLS, VARIANTS, WRONG, Variant

MEMBERS = {"raftkv-0", "raftkv-1", "raftkv-2"}
NEW_IMAGE = {"image": "raftkv:new"}


def compose(_: Servers) -> None:
    output_of("docker-compose", "--file", str(PACKAGING / "compose.yaml"), "config", "--quiet")


def current(_: Servers) -> None:
    output_of(str(PACKAGING / "render"), "--check")


def variants(servers: Servers) -> None:
    # A server that accepts these faults would prove nothing.
    faults = Namespace(servers, "faults")
    manifest = faults.helm("template", {})
    with refused("an unknown field", "unknown field"):
        faults.validate(manifest.replace("enableServiceLinks", "enableServiceLink"))
    with refused("a pod that may run as root", "runAsNonRoot"):
        faults.validate(manifest.replace("runAsNonRoot: true", ""))
    for variant in VARIANTS:
        check_variant(Namespace(servers, variant.namespace), variant)


def check_variant(namespace: Namespace, variant: Variant) -> None:
    values, release = variant.values, variant.release
    namespace.validate(namespace.helm("template", values, release=release))
    namespace.helm("install", values, release=release)
    namespace.await_rollout(variant.pod_count)
    claims = namespace.uids(CLAIMS)
    expect("the number of claims", len(claims), variant.pod_count)

    namespace.helm("upgrade", values | NEW_IMAGE, release=release)
    namespace.await_rollout(variant.pod_count)
    expect("the Jobs", set(namespace.kubelet.job_pods), variant.jobs)
    if "rootPassword" in values.get("auth", {}):
        check_password(namespace)

    namespace.run("helm", "uninstall", release)
    namespace.wait("all pods are gone", lambda: not namespace.objects("pods"))
    namespace.helm("install", values, release=release)
    namespace.await_rollout(variant.pod_count)
    expect("the claims after a new installation", namespace.uids(CLAIMS), claims)


def check_password(namespace: Namespace) -> None:
    (secret,) = [each for name, each in namespace.objects("secrets").items() if name.endswith("-root-password")]
    expect("the password", base64.b64decode(secret["data"]["password"]).decode(), PASSWORD)
    pods = json.dumps([namespace.objects("pods"), namespace.kubelet.job_pods])
    expect("a pod holds the password", json.dumps(PASSWORD).strip('"') in pods, False)


def refusals(servers: Servers) -> None:
    namespace = Namespace(servers, "refusals")
    for values, phrase in WRONG:
        with refused(json.dumps(values), phrase):
            namespace.helm("install", values)
    with refused("a release that begins with a digit", "set fullnameOverride"):
        namespace.helm("install", {}, release="1st")


def services(servers: Servers) -> None:
    namespace = Namespace(servers, "services")
    namespace.helm("install", {"backup": {"enabled": True}})
    namespace.helm("install", {"fullnameOverride": "etcd"}, release="other")
    namespace.await_rollout(7)
    namespace.wait("raftkv leads to its members", lambda: namespace.ready_endpoints("raftkv") == MEMBERS)
    namespace.wait("raftkv-peers leads to its members", lambda: namespace.ready_endpoints("raftkv-peers") == MEMBERS)
    for kind, field in [("statefulsets", "selector"), ("networkpolicies", "podSelector")]:
        # Other charts label their pods with app.kubernetes.io/name=etcd.
        selector = namespace.objects(kind)["etcd"]["spec"][field]
        expect(f"the selector in {kind}", selector, {"matchLabels": {"raftkv-cluster": "etcd"}})
    targets = {port["name"]: port["port"] for port in namespace.slices("raftkv")[0]["ports"]}
    ports = {port["port"]: targets[port["name"]] for port in namespace.objects("services")["raftkv"]["spec"]["ports"]}
    expect("the ports and their targets", ports, {2379: 8001, 5001: 5001, 6379: 5001, 8001: 8001})
    rules = namespace.objects("networkpolicies")["raftkv"]["spec"]["ingress"]
    expect("the admitted sources", [rule["from"] for rule in rules], [[{"podSelector": {}}]])


def upgrade(servers: Servers) -> None:
    namespace = Namespace(servers, "upgrade")
    kubelet = namespace.kubelet
    namespace.helm("install", {})
    namespace.await_rollout(3)
    pods = namespace.uids("pods")
    kubelet.down = {"raftkv-0"}
    namespace.wait("pod 0 is down", lambda: namespace.ready_endpoints("raftkv") == MEMBERS - kubelet.down)

    kubelet.job_phase = "Failed"
    with refused("an upgrade whose check fails", "pre-upgrade"):
        namespace.helm("upgrade", NEW_IMAGE)
    expect("the generation", namespace.objects("statefulsets")["raftkv"]["metadata"]["generation"], 1)

    # Without the check, the controller deletes pod 2. Its preStop hook then needs time, and the members' names.
    kubelet.held = {"raftkv-2"}
    namespace.helm("upgrade", NEW_IMAGE, "--no-hooks")
    namespace.wait("pod 2 is deleted", lambda: namespace.ready_endpoints("raftkv") == {"raftkv-1"})
    expect("its grace period", namespace.objects("pods")["raftkv-2"]["metadata"]["deletionGracePeriodSeconds"], 86400)
    expect("the names in DNS", namespace.ready_endpoints("raftkv-peers"), MEMBERS)
    expect("pod 1", namespace.uids("pods").get("raftkv-1"), pods["raftkv-1"])
    kubelet.down.clear()
    kubelet.held.clear()
    kubelet.job_phase = "Succeeded"
    namespace.await_rollout(3)
    change_to_tls(namespace)


def change_to_tls(namespace: Namespace) -> None:
    with refused("a sudden change to TLS", "first upgrade with tls.mode optional"):
        namespace.helm("upgrade", {"tls": TLS})
    for mode, certificate in [("optional", None), ("required", "/etc/raftkv/root")]:
        namespace.helm("upgrade", {"tls": TLS | {"mode": mode}})
        check = namespace.kubelet.job_pods["raftkv-check"]
        expect(f"the check's certificate before the mode {mode}", variables_of(check).get("RAFTKV_CERTS"), certificate)
    with refused("an upgrade that forgets the values of TLS", "--reset-then-reuse-values"):
        namespace.helm("upgrade", NEW_IMAGE)
    namespace.helm("upgrade", {"tls": TLS | {"mode": "optional"}})
    namespace.helm("upgrade", NEW_IMAGE)


def replicas(servers: Servers) -> None:
    namespace = Namespace(servers, "replicas")
    namespace.helm("install", {})
    namespace.await_rollout(3)
    claims = namespace.uids(CLAIMS)
    for count in (5, 3):
        values = {"replicas": count}
        with refused(f"an upgrade to {count} members", "--cascade=orphan"):
            namespace.helm("upgrade", values)
        with refused(f"a rendered change to {count} members", "updates to statefulset spec"):
            manifest = namespace.helm("template", values)
            namespace.run("kubectl", "apply", "--dry-run=server", "--filename=-", given=manifest)
        pods = namespace.uids("pods")
        namespace.kubectl("delete", "statefulset", "raftkv", "--cascade=orphan")
        expect("the pods without their StatefulSet", namespace.uids("pods"), pods)
        if count == 3:
            with refused("an upgrade that leaves out a member's volume", "data-raftkv-3"):
                namespace.helm("upgrade", values)
            namespace.kubectl("delete", "pod", "raftkv-3", "raftkv-4")
            namespace.kubectl("delete", "pvc", "data-raftkv-3", "data-raftkv-4")
        namespace.helm("upgrade", values)
        namespace.await_rollout(count)
    expect("the claims", namespace.uids(CLAIMS), claims)


def released(servers: Servers) -> None:
    namespace = Namespace(servers, "released")
    namespace.apply(output_of("git", "show", f"{RELEASED_COMMIT}:tools/packaging/kubernetes.yaml"))
    namespace.await_rollout(3)
    claims = namespace.uids(CLAIMS)
    old_services = namespace.objects("services")
    old_pod = namespace.objects("pods")["raftkv-0"]

    namespace.apply((PACKAGING / "kubernetes.yaml").read_text())
    namespace.await_rollout(3)
    pod = namespace.objects("pods")["raftkv-0"]
    expect("the claims", namespace.uids(CLAIMS), claims)
    expect("the network policies", namespace.objects("networkpolicies"), {})
    for field in ("volumes", "hostname", "subdomain", "securityContext"):
        expect(field, pod["spec"][field], old_pod["spec"][field])
    for field in ("volumeMounts", "ports"):
        expect(field, pod["spec"]["containers"][0][field], old_pod["spec"]["containers"][0][field])
    for name, value in variables_of(old_pod).items():
        expect(name, variables_of(pod)[name], value)
    for name, old in old_services.items():
        new = namespace.objects("services")[name]["spec"]
        expect(f"the address of {name}", new["clusterIP"], old["spec"]["clusterIP"])
        expect(f"the lost ports of {name}", [port for port in old["spec"]["ports"] if port not in new["ports"]], [])


CHECKS: dict[str, Callable[[Servers], None]] = {
    check.__name__: check
    for check in (
        compose,
        current,
        variants,
        refusals,
        services,
        upgrade,
        replicas,
        released,
        previous,
        pods,
        resources,
        clocks,
        network,
        aliases,
        restore,
        encryption,
        enlarge,
    )
}
