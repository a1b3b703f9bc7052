"""Offers folders of the guest as local volumes of the default storage class."""

from . import GUEST_NAME
from .cluster import Object, apply, field
from .guest import on_guest

# The volume of a deleted claim is not used again.
VOLUMES = 8


def local_volume(name: str) -> Object:
    this_node = {"key": "kubernetes.io/hostname", "operator": "In", "values": [GUEST_NAME]}
    specification = {
        "storageClassName": "local",
        "accessModes": ["ReadWriteOnce"],
        "capacity": {"storage": "16Gi"},
        "local": {"path": f"/volumes/{name}"},
        "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [this_node]}]}},
    }
    return {"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name}, "spec": specification}


def create_volumes() -> None:
    names = [f"volume-{number}" for number in range(VOLUMES)]
    on_guest(f"mkdir /volumes; cd /volumes; mkdir {' '.join(names)}")
    storage_class = {
        "apiVersion": "storage.k8s.io/v1",
        "kind": "StorageClass",
        "metadata": {"name": "local", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}},
        "provisioner": "kubernetes.io/no-provisioner",
        "allowVolumeExpansion": True,
        "volumeBindingMode": "WaitForFirstConsumer",
    }
    apply(storage_class, *map(local_volume, names))


def volume_of(pod: str) -> str:
    return field(f"pvc/data-{pod}", ".spec.volumeName")
