#!/usr/bin/env bash
# boot.sh HOST
# Runs in the namespaces of lab.sh. It boots one host, and ends when the host shuts down. The host's disk stays for the next boot.
set -euo pipefail
host=$1
disk=/lab/disks/$host

make_disk() {
  local address
  address=$(awk -v host="$host" '$2 == host { print $1 }' /etc/hosts)
  mkdir -p "$disk"/{root,upper,work}
  mount -t overlay -o "lowerdir=/lab/root,upperdir=$disk/upper,workdir=$disk/work" overlay "$disk/root"
  # The layers of images can't lie on an overlay.
  cp -a /lab/root/var "$disk/var"
  echo "$host" >"$disk/root/etc/hostname"
  # Nobody answers apt's questions.
  echo 'APT::Get::Assume-Yes "true";' >"$disk/root/etc/apt/apt.conf.d/assume-yes"
  systemd-id128 new >"$disk/root/etc/machine-id"
  cat >"$disk/root/etc/systemd/network/10-host0.network" <<END
[Match]
Name=host0

[Network]
Address=$address/24
Gateway=10.0.0.254
LinkLocalAddressing=no
END
}

[[ -d $disk ]] || make_disk
# Each boot gets a new cgroup, because systemd-nspawn fails on the remains of an earlier boot.
echo $$ >"$(mktemp -d "/sys/fs/cgroup/$host-XXXXXX")/cgroup.procs"
# No systemd runs around the hosts, so systemd-nspawn can neither register a machine nor get a unit.
# runc needs the two further kinds of system calls.
exec systemd-nspawn --quiet --boot --directory="$disk/root" --machine="$host" --register=no --keep-unit --console=passive \
  --network-bridge=br0 --resolv-conf=off --timezone=off --link-journal=no --system-call-filter='@keyring bpf' \
  --bind="$disk/var:/var" --bind-ro=/lab/shared:/shared
