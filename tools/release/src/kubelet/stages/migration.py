"""Moves the cluster of kubeadm from raftkv to etcd and back, as kubernetes.md says, and then upgrades it."""

import json
import re
import shlex
from collections.abc import Iterator
from contextlib import contextmanager

from ...hosts import Failure
from ...hosts.manual import Block
from .. import KUBERNETES_VERSION
from ..cluster import container_id, field, kubectl, wait_for_api_server
from ..guest import install_package, on_guest
from ..images import CLIENTS_IMAGE, ETCD_IMAGE, ETCD_TAG
from ..manual import commands_of, yaml_of
from ..processes import expect, expect_in, run_outside_guest, wait_until
from .kubeadm import ETCD_POD, PATCHES, PUSH, push_image, run_pod

SNAPSHOT = Block("kubernetes", "Migration with kubeadm", "before.db")
RESTORE = Block("kubernetes", "Rollback with kubeadm")
MANIFESTS = "/etc/kubernetes/manifests"
# No controller changes these objects.
STEADY_KINDS = "secrets,namespaces,serviceaccounts,services,clusterroles"


def raftkv_image() -> str:
    return commands_of(PUSH).split()[-1]


def with_certificates(script: str) -> str:
    exports = [line for line in commands_of(SNAPSHOT).splitlines() if line.startswith("export ")]
    return "\n".join([*exports, script])


def stop(program: str) -> None:
    """The manifest waits in root's home folder."""
    on_guest(f"mv {MANIFESTS}/{program}.yaml .")
    wait_until(f"{program} has exited", lambda: on_guest(f"pgrep --exact {program} || true"), "")


def start(program: str) -> None:
    on_guest(f"mv {program}.yaml {MANIFESTS}")


def set_image(manifest: str, image: str) -> None:
    on_guest(f"sed --in-place 's|image: .*|image: {image}|' {manifest}")


def running_etcd() -> str:
    """Returns the name of the program file."""
    return on_guest('basename "$(readlink "/proc/$(pgrep --exact etcd)/exe")"')


def configure_kubeadm(section: str) -> None:
    """Replaces the section `etcd` of kubeadm-config."""
    name = "configmap/kubeadm-config --namespace=kube-system"
    text, count = re.subn(r"^etcd:\n(  .*\n)+", section, field(name, ".data.ClusterConfiguration"), flags=re.MULTILINE)
    if count != 1:
        raise Failure(f"kubeadm-config lacks the section etcd:\n{text}")
    kubectl(f"patch {name} --patch={shlex.quote(json.dumps({'data': {'ClusterConfiguration': text}}))}")


def resource_versions() -> dict[str, int]:
    objects = json.loads(kubectl(f"get {STEADY_KINDS} --all-namespaces --output=json"))["items"]
    return {each["metadata"]["uid"]: int(each["metadata"]["resourceVersion"]) for each in objects}


@contextmanager
def surviving_cluster(name: str) -> Iterator[None]:
    """Checks that the objects and pods survive the enclosed steps, and that the cluster works afterwards."""
    kubectl(f"create secret generic before-{name} --from-literal=step={name}")
    versions = resource_versions()
    container = container_id("clients")
    yield
    wait_for_api_server()
    found = resource_versions()
    kept = {uid: found.get(uid) for uid in versions}
    expect(f"{len(versions)} objects have kept their resourceVersion", kept, dict(versions))
    run_pod(f"after-{name}")
    expect("the older pod has kept running", container_id("clients"), container)
    newest = int(field(f"pod/after-{name}", ".metadata.resourceVersion"))
    expect("new versions are higher", newest > max(versions.values()), True)
    kubectl(f"delete pod after-{name} --wait=false")


def rollback() -> None:
    with surviving_cluster("rollback"):
        stop("kube-apiserver")
        on_guest(with_certificates("etcdctl snapshot save back.db"))
        stop("etcd")
        # The guest is the only machine.
        on_guest(re.sub(r",db2=\S+", "", commands_of(RESTORE)))
        set_image("etcd.yaml", ETCD_IMAGE)
        start("etcd")
        start("kube-apiserver")
    # A user removes the tag. The stand-in needs one, because it has another version than kubeadm's etcd.
    configure_kubeadm(f"etcd:\n  local:\n    dataDir: /var/lib/etcd\n    imageTag: {ETCD_TAG}\n")
    expect("etcd runs", running_etcd(), "etcd")


def rehearse() -> None:
    flags = re.findall(r"^    - (--\S+)$", on_guest(f"cat {MANIFESTS}/etcd.yaml"), re.MULTILINE)
    client = "--rehearse-client=/etc/kubernetes/pki/apiserver-etcd-client.crt"
    report = on_guest(shlex.join(["raftkv", "etcd", "--rehearse=before.db", client, *flags]))
    expect_in("the rehearsal passes", report, "no check refuses the start")
    expect_in("it admits the API server", report, "apiserver-etcd-client.crt: admitted")


def migration() -> None:
    install_package()
    with surviving_cluster("migration"):
        on_guest(commands_of(SNAPSHOT))
        rehearse()
        push_image()
        stop("kube-apiserver")
        set_image(f"{MANIFESTS}/etcd.yaml", raftkv_image())
        wait_until("raftkv runs", running_etcd, "raftkv")
        health = with_certificates("etcdctl endpoint health 2>&1")
        wait_until("the member is healthy", lambda: "127.0.0.1:2379 is healthy" in on_guest(health), True)
        start("kube-apiserver")
    configure_kubeadm(yaml_of("kubernetes", "imageTag:"))


def await_controllers() -> None:
    """After a downtime of the API, their watches back off for up to a minute. kubeadm's own Job gets only 15 s."""
    kubectl(f"create job probe --image={CLIENTS_IMAGE} -- redis-cli --version")
    wait_until("the controllers complete a Job", lambda: field("job/probe", ".status.succeeded"), "1")


def upgrade() -> None:
    """Kubernetes keeps its version. The image gets a higher tag, so kubeadm replaces etcd's pod."""
    image = raftkv_image()
    run_outside_guest(f"skopeo copy oci-archive:$(ls /packages/*-x86_64.oci.tar) docker://{image}.1")
    tag = image.split(":")[-1]
    await_controllers()
    with surviving_cluster("upgrade"):
        configure_kubeadm(yaml_of("kubernetes", "imageTag:").replace(tag, f"{tag}.1"))
        # kubeadm would replace the file of the old CoreDNS.
        on_guest(f"kubeadm upgrade apply v{KUBERNETES_VERSION} --yes --patches={PATCHES} --skip-phases=addon")
    expect("etcd's pod has the new image", field(f"pod {ETCD_POD}", ".spec.containers[0].image"), f"{image}.1")
    expect("raftkv runs", running_etcd(), "raftkv")
