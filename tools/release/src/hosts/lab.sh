#!/usr/bin/env bash
# lab.sh ROOT FOLDER
# The first process in the namespaces of one scenario. It enters the Debian root, and makes the hosts' network.
# It prints "ready", and ends when its input closes. The kernel then kills all hosts, even if tools/release/hosts itself was killed.
set -euo pipefail
debian=$1
folder=$2
scripts=$(dirname "$0")
root=$folder/root

mount_files() {
  mkdir "$root"
  mount --bind -o ro "$debian" "$root"
  mount --bind -o ro "$debian" "$root/lab/root"
  mount --bind -o ro "$scripts" "$root/lab/scripts"
  mount --bind -o ro "$folder/shared" "$root/lab/shared"
  mount --bind "$folder/disks" "$root/lab/disks"
  mount -t tmpfs -o mode=755 tmpfs "$root/run"
  mount -t tmpfs tmpfs "$root/tmp"
}

# The kernel's settings are read-only. In the new cgroup namespace, the cgroup mount shows only the scenario's subtree.
mount_kernel() {
  mount -t proc proc "$root/proc"
  mount --bind -o ro "$root/proc/sys" "$root/proc/sys"
  mount -t sysfs -o ro sysfs "$root/sys"
  mount -t cgroup2 cgroup2 "$root/sys/fs/cgroup"
}

mount_devices() {
  mount -t tmpfs -o mode=755 tmpfs "$root/dev"
  cp -a /dev/{null,zero,full,random,urandom,tty} "$root/dev"
  mkdir "$root"/dev/{pts,shm}
  mount -t devpts -o newinstance,ptmxmode=666 devpts "$root/dev/pts"
  ln -s pts/ptmx "$root/dev/ptmx"
  ln -s /proc/self/fd "$root/dev/fd"
}

enter_root() {
  cd "$root"
  pivot_root . lab/old
  cd /
  export PATH=/usr/sbin:/usr/bin
  umount --lazy /lab/old
}

# The bridge has no link to the machine's network. The DNS server knows only the hosts, and asks no other server.
make_network() {
  ip link set lo up
  ip link add br0 type bridge
  ip address add 10.0.0.254/24 dev br0
  ip link set br0 up
  dnsmasq --conf-file=/dev/null --no-resolv --local=/#/ --listen-address=10.0.0.254 --bind-interfaces
}

mount_files
mount_kernel
mount_devices
enter_root
make_network
echo ready
exec tini -- cat
