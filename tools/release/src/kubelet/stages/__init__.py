"""The list of the stages. Each stage starts from the snapshot that its parent has left."""

from collections.abc import Callable
from dataclasses import dataclass

from ..guest import on_guest
from ..processes import expect
from . import chart, chart_restores, chart_tls, chart_upgrades, kubeadm, manifest, migration, service, statefulset


@dataclass(frozen=True)
class Stage:
    name: str
    parent: str | None
    run: Callable[[], None]
    summary: str


def boot() -> None:
    expect("all units have started", on_guest("systemctl is-system-running --wait"), "running")


# A parent stands before its children.
ALL = [
    Stage("boot", None, boot, "makes the guest's disk, and boots it"),
    Stage("limits", "boot", service.limits, "changes the memory limit and the CPU quota of the systemd service"),
    Stage("init", "boot", kubeadm.init, "runs kubeadm init with raftkv's image, and starts a pod"),
    Stage("rollback", "init", migration.rollback, "moves that cluster to etcd"),
    Stage("migration", "rollback", migration.migration, "moves it to raftkv again"),
    Stage("kubeadm-upgrade", "migration", migration.upgrade, "gives it a new image of raftkv with kubeadm upgrade"),
    Stage("install", "init", chart.install, "installs the chart, and uses clients of etcd and Redis"),
    Stage("resize", "install", chart.resize, "changes the memory limit of a running member"),
    Stage("upgrade", "install", chart_upgrades.upgrade, "upgrades the chart while a client writes"),
    Stage("pod-down", "install", chart_upgrades.upgrade_with_pod_down, "upgrades it while pod 0 is down"),
    Stage("replicas", "install", chart_upgrades.replicas, "grows it to five members, and shrinks it to three"),
    Stage("lost-volume", "install", chart.lost_volume, "replaces the volume of a member"),
    Stage("larger-volumes", "install", chart.larger_volumes, "enlarges the volumes"),
    Stage("uninstall", "install", chart.uninstall, "uninstalls the chart, and installs it on the old volumes"),
    Stage("tls", "init", chart_tls.install, "installs the chart with TLS, a root password and backups"),
    Stage("restore", "tls", chart_restores.encrypted_backup, "encrypts the backups there, and restores one"),
    Stage("etcd", "init", statefulset.start_etcd, "runs etcd as a StatefulSet"),
    Stage("takeover", "etcd", statefulset.takeover, "switches that StatefulSet to raftkv"),
    Stage("bitnami", "etcd", chart_restores.move_from_bitnami, "moves its data and its password to the chart"),
    Stage("manifest", "init", manifest.apply_over_release, "applies kubernetes.yaml over that of version 0.3.5"),
]
STAGES = {stage.name: stage for stage in ALL}


def children_of(name: str) -> list[str]:
    return [stage.name for stage in ALL if stage.parent == name]
