#!/usr/bin/env bash
# make-root.sh FOLDER
# Makes the Debian root that all hosts share. The caller provides new mount and pid namespaces, so no mount outlives this script.
# A change of this file makes tools/release/hosts build the root again.
set -euo pipefail
root=$1
installed=(
  systemd systemd-sysv systemd-container dbus adduser iproute2 iptables nftables procps tini dnsmasq-base
  curl jq logrotate openssl openssh-client openssh-server etcd-client busybox-static skopeo
  docker.io docker-cli docker-buildx docker-compose podman podman-compose netavark aardvark-dns
)
# The scenarios install these packages themselves, from /opt/debian/NAME.
downloaded=(ansible-core etcd-server prometheus)

# shellcheck source=tools/release/src/debian-root.sh
source "$(dirname "$0")/../debian-root.sh"

choose_units() {
  in_root systemctl enable systemd-networkd.service ssh.service
  # A scenario starts the engine that it needs.
  in_root systemctl disable docker.{service,socket} containerd.service podman.{service,socket} podman-restart.service
  # These units would try to change the machine's kernel or disk, or to reach a server.
  in_root systemctl mask systemd-{sysctl,binfmt,modules-load,pstore,firstboot}.service proc-sys-fs-binfmt_misc.{mount,automount} \
    apt-daily{,-upgrade}.timer fstrim.timer console-getty.service podman-auto-update.{service,timer}
}

umask 022
install_debian "${installed[@]}"
for package in "${downloaded[@]}"; do
  download "$root/opt/debian/$package" "$package"
done
remove_downloads
choose_units
allow_ssh
echo 'nameserver 10.0.0.254' >"$root/etc/resolv.conf"
printf '%s\n' '127.0.0.1 localhost' '10.0.0.1 one' '10.0.0.2 two' '10.0.0.3 three' '10.0.0.4 four' '10.0.0.10 admin' \
  >"$root/etc/hosts"
# The mount points of lab.sh and boot.sh.
mkdir -p "$root"/lab/{root,scripts,disks,shared,old}
