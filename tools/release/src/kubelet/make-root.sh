#!/usr/bin/env bash
# make-root.sh FOLDER KUBERNETES_VERSION
# Makes the Debian root, which serves both as the guest's file system and for the programs around the guest. The caller provides
# new mount and pid namespaces. A change of this file makes tools/release/kubelet build the root again.
set -euo pipefail
root=$1
version=$2
conda=$(dirname "$root")/conda
for_guest=(
  linux-image-cloud-amd64 tiny-initramfs systemd systemd-sysv udev dbus kmod iproute2 nftables procps curl openssh-server
  containerd crun containernetworking-plugins catatonit etcd-client etcd-server redis-tools
)
around_guest=(qemu-system-x86 qemu-utils openssh-client openssl docker-registry skopeo umoci)

# shellcheck source=tools/release/src/debian-root.sh
source "$(dirname "$0")/../debian-root.sh"
# shellcheck source=tools/src/conda.sh
source "$(dirname "$0")/../../../src/conda.sh"

umask 022
fetch_conda "$conda" kubernetes-{client,node,server}="$version" coredns=1.8.4 "$HELM_PACKAGE"
install_debian "${for_guest[@]}" "${around_guest[@]}"
remove_downloads
allow_ssh
install -t "$root/usr/local/bin" "$conda"/bin/{kubeadm,kubectl,kubelet,kube-{apiserver,controller-manager,proxy,scheduler},coredns,helm}
# Debian's etcd only goes into an image. A machine for kubeadm has neither its service nor its data directory.
in_root systemctl disable etcd.service docker-registry.service
rm -rf "$root/var/lib/etcd"
in_root systemctl enable systemd-networkd.service
# These units would only take processor time.
in_root systemctl mask getty@tty1.service serial-getty@ttyS0.service getty-static.service apt-daily{,-upgrade}.timer \
  dpkg-db-backup.timer fstrim.timer
