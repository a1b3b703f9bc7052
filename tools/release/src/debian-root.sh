# shellcheck shell=bash
# Makes a root of Debian 13 for test hosts, in the folder that the variable `root` names. The script that sources this file runs
# with `set -e`, as root, and in its own mount and pid namespaces.
: "${root:?the folder of the new root}"
suite=trixie
apt_state=$root/tmp/apt

# shellcheck source=tools/src/debian.sh
source "$(dirname "${BASH_SOURCE[0]}")/../../src/debian.sh"

find_mirror() {
  # shellcheck disable=SC2016 # apt expands this variable.
  apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' | sed -n 1p
}

# The machine's apt knows the way to the mirror. It gets private lists, and the root's list of installed packages.
private_apt() {
  apt-get -qq -o "Dir::Etc::SourceList=$apt_state/sources.list" -o Dir::Etc::SourceParts=- -o "Dir::State=$apt_state" \
    -o "Dir::State::status=$root/var/lib/dpkg/status" -o "Dir::Cache=$apt_state" -o APT::Sandbox::User=root "$@"
}

# download FOLDER PACKAGE...
# Also downloads the dependencies that the root lacks.
download() {
  local folder=$1
  shift
  mkdir -p "$folder/partial"
  private_apt -o "Dir::Cache::archives=$folder" install --yes --download-only --no-install-recommends "$@"
}

in_root() {
  unshare --net chroot "$root" env -i PATH=/usr/sbin:/usr/bin DEBIAN_FRONTEND=noninteractive "$@"
}

# install_debian PACKAGE...
install_debian() {
  local mirror
  type debootstrap >/dev/null 2>&1 || install_packages debootstrap
  [[ $(find_mirror) ]] || update_package_lists "$@"
  mirror=$(find_mirror)
  if [[ -z $mirror ]]; then
    echo "apt knows no mirror of Debian" >&2
    return 1
  fi
  debootstrap --variant=minbase "$suite" "$root" "$mirror"
  mkdir -p "$apt_state/lists/partial"
  echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $mirror $suite main" >"$apt_state/sources.list"
  private_apt update
  download "$root/tmp/packages" "$@"

  # The hosts have no mirror.
  : >"$root/etc/apt/sources.list"
  # This policy keeps the packages from starting their services.
  printf '#!/bin/sh\nexit 101\n' | install -m 755 /dev/stdin "$root/usr/sbin/policy-rc.d"
  mount -t proc -o ro proc "$root/proc"
  in_root sh -c 'apt-get install --yes --no-install-recommends -o DPkg::Options::=--force-unsafe-io /tmp/packages/*.deb'
  umount "$root/proc"
  rm "$root/usr/sbin/policy-rc.d"
}

# `download` no longer works afterwards.
remove_downloads() {
  rm -rf "${root:?}"/{tmp/*,var/lib/apt/lists/*_*,var/cache/apt/archives/*.deb}
}

# One new key lets root log in on every host. Only the hosts' own network reaches them.
allow_ssh() {
  local folder=$root/root/.ssh
  install -d -m 700 "$folder"
  in_root ssh-keygen -q -t ed25519 -N '' -C hosts -f /root/.ssh/id_ed25519
  cp "$folder"/{id_ed25519.pub,authorized_keys}
  echo "* $(cut -d' ' -f1,2 "$root/etc/ssh/ssh_host_ed25519_key.pub")" >"$folder/known_hosts"
  printf '%s\n' 'BatchMode yes' 'KexAlgorithms curve25519-sha256' 'LogLevel ERROR' >"$folder/config"
}
