"""Tests the packages under a real kubelet. qemu emulates one machine, the guest, in a network without a route out.

Emulated programs are slow. So qemu, the registry, kubectl and helm run outside of the guest, by chroot in a Debian
root. The guest's disk is a copy of that root.

| file | job |
|---|---|
| command.py | reads the arguments, and enters the namespaces |
| root.py, make-root.sh | check this machine, and build the Debian root |
| lab.py | sets up the mounts, the network and the registry |
| disk.py, images.py, files/ | make the guest's disk, with stand-ins for the images of Kubernetes |
| guest.py | runs qemu, and commands in the guest |
| runner.py | runs the stages from their snapshots |
| processes.py | runs commands, and checks their results |
| packages.py, volumes.py | give the chart its image, its files and its volumes |
| cluster.py, members.py, metrics.py | ask Kubernetes, the chart's members, and their metrics |
| manual.py | reads the manual's code blocks |
| stages/ | the stages; its `__init__.py` lists them |
"""

from ..hosts import REPOSITORY

WORK = REPOSITORY / "target/kubelet"
ROOT = WORK / "root"
# Programs in the root see this folder as /state. It holds the guest's disk, with the snapshots, and the logs.
STATE = WORK / "state"

KUBERNETES_VERSION = "1.34.3"
GUEST_NAME = "db1"
GUEST_ADDRESS = "10.0.0.1"
REGISTRY_ADDRESS = "10.0.0.254"
REGISTRY = "registry.test"
# The commands of helm.md name this namespace.
NAMESPACE = "shop"
