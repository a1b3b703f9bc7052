"""Makes stand-ins for the images of Kubernetes from the programs in the Debian root, and unpacks them there."""

import re
import shlex
import shutil
import subprocess
import tempfile
from dataclasses import dataclass
from pathlib import Path

from . import KUBERNETES_VERSION, REGISTRY, ROOT
from .processes import in_root, run, run_outside_guest, wait_until

IMAGE_REPOSITORY = f"{REGISTRY}/kubernetes"
LOADER = "/lib64/ld-linux-x86-64.so.2"
ETCD_TAG = "3.5.16-0"
COREDNS_TAG = "v1.8.4"
ETCD_IMAGE = f"{IMAGE_REPOSITORY}/etcd:{ETCD_TAG}"
CLIENTS_IMAGE = f"{IMAGE_REPOSITORY}/clients:1"


@dataclass(frozen=True)
class Image:
    name: str
    programs: list[str]
    entry_point: list[str]


def kubernetes_image(program: str, *helpers: str) -> Image:
    return Image(f"{IMAGE_REPOSITORY}/{program}:v{KUBERNETES_VERSION}", [program, *helpers], [])


IMAGES = [
    kubernetes_image("kube-apiserver"),
    kubernetes_image("kube-controller-manager"),
    kubernetes_image("kube-scheduler"),
    kubernetes_image("kube-proxy", "nft"),
    # The health check of kubeadm upgrade runs this image with -v, and waits for its exit.
    Image(f"{IMAGE_REPOSITORY}/pause:3.10.1", ["catatonit", "sh"], ["sh", "-c", '[ "$0" = -v ] || exec catatonit -P']),
    Image(f"{IMAGE_REPOSITORY}/coredns:{COREDNS_TAG}", ["coredns"], ["coredns"]),
    Image(ETCD_IMAGE, ["etcd"], []),
    Image(CLIENTS_IMAGE, ["catatonit", "etcdctl", "redis-cli"], ["catatonit", "-P"]),
]


def copy_program(program: str, layer: Path) -> None:
    path = run_outside_guest(f"command -v {program}")
    (layer / "usr/local/bin").mkdir(parents=True, exist_ok=True)
    shutil.copy(ROOT / path.lstrip("/"), layer / "usr/local/bin")
    # ldd fails for a static program, and omits the loader for a program that needs nothing else.
    for library in {LOADER, *re.findall(r"/\S+", run_outside_guest(f"ldd {path} || true"))}:
        run(in_root("install", "-D", library, f"/{layer.relative_to(ROOT)}{library}"))


def load_image(image: Image, folder: Path) -> None:
    """`folder` is an empty folder within the root."""
    layer = folder / "layer"
    for program in image.programs:
        copy_program(program, layer)
    entry_point = shlex.join(f"--config.entrypoint={word}" for word in image.entry_point)
    run_outside_guest(f"""
        cd /{folder.relative_to(ROOT)}
        tar -C layer -cf layer.tar .
        umoci init --layout layout
        umoci new --image layout:{image.name}
        umoci raw add-layer --image layout:{image.name} layer.tar
        umoci config --image layout:{image.name} --config.env=PATH=/usr/local/bin {entry_point}
        tar -C layout -c oci-layout index.json blobs | ctr --namespace=k8s.io images import -
    """)


def load_images() -> None:
    """containerd unpacks the images here, because a pull would take minutes in the guest."""
    quiet = subprocess.DEVNULL
    containerd = subprocess.Popen(in_root("containerd", "--config=/etc/containerd/import.toml"), stderr=quiet)
    try:
        wait_until("containerd runs outside of the guest", lambda: "Server:" in run_outside_guest("ctr version"), True)
        for image in IMAGES:
            with tempfile.TemporaryDirectory(dir=ROOT / "tmp") as folder:
                load_image(image, Path(folder))
    finally:
        containerd.terminate()
        containerd.wait()
