#!/usr/bin/env bash
# make-root.sh FOLDER: makes the files that all guests share, from Debian 13. It installs nothing, and needs apt's lists.
#
#   FOLDER/debian      qemu, mkfs, Python and etcd, with their libraries
#   FOLDER/vmlinuz     Debian's kernel for clouds
#   FOLDER/initramfs   busybox, the kernel's modules, and the script init
#   FOLDER/usr.img     the guests' /usr
set -euo pipefail
folder=$1
scripts=$(dirname "$(realpath "$0")")
# shellcheck source=tools/src/debian.sh
source "$scripts/../../../src/debian.sh"
stage=$folder/stage

# Runs an unpacked program with the C library of its own release.
run_unpacked() {
  local libraries=$folder/debian/usr/lib/x86_64-linux-gnu
  PYTHONHOME=$folder/debian/usr "$libraries/ld-linux-x86-64.so.2" --library-path "$libraries" "$folder/debian/$1" "${@:2}"
}

unpack_programs() {
  local apt_options plan needed
  local named=(qemu-system-x86 busybox-static e2fsprogs xfsprogs btrfs-progs util-linux mount iproute2 python3 etcd-server)
  prepare_debian "$folder/debian/apt" trixie
  plan=$(apt-get "${apt_options[@]}" install --simulate --no-install-recommends "${named[@]}")
  mapfile -t needed < <(awk '$1 == "Inst" && $2 ~ /^(z?lib|python3|qemu-system-(common|data)|seabios)/ { print $2 }' <<<"$plan")
  unpack_from_debian "$folder/debian" "${named[@]}" "${needed[@]}"
  # A guest would compile these modules at each start, which takes long under emulation.
  run_unpacked usr/bin/python3 -m compileall -q "$folder"/debian/usr/lib/python3.*
}

unpack_kernel() {
  local apt_options package
  prepare_debian "$folder/kernel/apt" trixie
  package=$(apt-cache "${apt_options[@]}" depends linux-image-cloud-amd64 | awk '/Depends: linux-image/ { print $2 }')
  unpack_from_debian "$folder/kernel" "$package"
  cp "$folder"/kernel/boot/vmlinuz-* "$folder/vmlinuz"
}

# add_module LIST NAME
# Copies a module, and appends it to a list after its dependencies. A module without a file is a part of the kernel.
add_module() {
  local list=$1 name=$2 file dependencies dependency target=$stage/modules/${2//-/_}.ko
  file=$(find "$folder/kernel" -name "${name//[-_]/[-_]}.ko*" -print -quit)
  if [[ -z $file ]] || grep -qsxF "${target#"$stage"}" "$stage/modules/boot" "$stage/modules/$list"; then
    return
  fi
  xz -dcf "$file" >"$target"
  dependencies=$(grep -aoP 'depends=\K[\w,-]*' "$target" || true)
  for dependency in ${dependencies//,/ }; do
    add_module "$list" "$dependency"
  done
  echo "${target#"$stage"}" >>"$stage/modules/$list"
}

make_initramfs() {
  local module
  mkdir -p "$stage"/{bin,dev,etc,modules,proc,sys,tmp,usr,var/tmp}
  ln -s usr/lib usr/lib64 "$stage"
  cp "$folder/debian/usr/bin/busybox" "$stage/bin"
  cp "$scripts/init" "$stage"
  for module in virtio_pci virtio_blk virtio_net crc32c_generic ext4 inet_diag tcp_diag; do
    add_module boot "$module"
  done
  # These take seconds to load, so a guest loads only the one for its volumes.
  add_module xfs xfs
  add_module btrfs btrfs
  (cd "$stage" && find . | bin/busybox cpio -o -H newc 2>/dev/null) >"$folder/initramfs"
}

unpack_programs
unpack_kernel
make_initramfs
rm -r "$stage" "$folder/kernel"
mkdir -p "$folder/debian/usr/local"
run_unpacked usr/sbin/mkfs.ext4 -q -O ^has_journal -b 4096 -d "$folder/debian/usr" "$folder/usr.img" 1G >/dev/null
