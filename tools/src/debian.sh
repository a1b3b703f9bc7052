# shellcheck shell=bash
# Gets Debian's packages for the scripts that source this file. Each function names the packages before it fetches them, and
# returns 1 after an error.

update_package_lists() {
  if [[ $(id -u) != 0 ]] || ! command -v apt-get >/dev/null; then
    echo "only root on Debian can fetch these packages: $*" >&2
    return 1
  fi
  # One unreachable source makes the update fail, although the other sources may have the packages.
  apt-get update -qq || true
}

# install_packages PACKAGE...
install_packages() {
  update_package_lists "$@" || return 1
  echo "installing with apt-get, with their dependencies: $*"
  DEBIAN_FRONTEND=noninteractive apt-get install -qq -y --no-install-recommends --no-upgrade --no-remove "$@" >/dev/null ||
    return 1
}

# unpack_packages FOLDER PACKAGE...
# Debian starts each server that it installs. So this function only extracts the packages, and the shared libraries that the system
# lacks for them. FOLDER/bin gets a launcher for each program.
unpack_packages() {
  local folder=$1 plan packages archive
  shift
  update_package_lists "$@" || return 1
  plan=$(apt-get install --simulate --no-install-recommends "$@") || return 1
  # The C library must match the system's loader. The packages libjs-* hold JavaScript.
  mapfile -t packages < <(printf '%s\n' "$@" && awk '$1 == "Inst" && $2 ~ /^z?lib/ && $2 !~ /^lib(c6|c-|js-)/ { print $2 }' <<<"$plan")
  echo "unpacking into $folder, without installing: ${packages[*]}"
  rm -rf "$folder/archives"
  mkdir -p "$folder"/{archives,bin,root} || return 1
  # apt downloads as this user, and warns if it can't.
  chown _apt "$folder/archives" 2>/dev/null || true
  (cd "$folder/archives" && apt-get download -qq "${packages[@]}") || return 1
  for archive in "$folder"/archives/*.deb; do
    dpkg --extract "$archive" "$folder/root" || return 1
  done
  rm -r "$folder/archives"
  write_launchers "$folder"
}

# A launcher shows the unpacked libraries only to its own program, and so keeps them away from the compiler and the nodes.
write_launchers() {
  local folder=$1 program launcher
  for program in "$folder"/root/usr/{bin,sbin}/*; do
    [[ -x $program ]] || continue
    launcher=$folder/bin/${program##*/}
    cat >"$launcher" <<END || return 1
#!/bin/sh
root=\${0%/*}/../root
for libraries in "\$root"/usr/lib "\$root"/usr/lib/*-linux-* "\$root"/lib/*-linux-*; do
  export LD_LIBRARY_PATH="\$libraries\${LD_LIBRARY_PATH:+:\$LD_LIBRARY_PATH}"
done
exec "\$root/${program#"$folder"/root/}" "\$@"
END
    chmod +x "$launcher"
  done
}

# prepare_debian FOLDER CODENAME
# Sets the caller's array `apt_options` to the options with which apt-get sees that release on this machine's own mirror.
# apt gets private lists in FOLDER, so the system's packages stay as they are.
prepare_debian() {
  local apt=$1 codename=$2 mirror
  # shellcheck disable=SC2016 # apt expands this variable.
  mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' | sed -n 1p)
  if [[ -z $mirror ]]; then
    echo "apt knows no mirror of Debian: run apt-get update" >&2
    return 1
  fi
  rm -rf "$apt"
  mkdir -p "$apt/lists/partial" "$apt/cache" || return 1
  echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $mirror $codename main" >"$apt/sources.list"
  apt_options=(-qq -o "Dir::Etc::SourceList=$apt/sources.list" -o Dir::Etc::SourceParts=-
    -o "Dir::State::Lists=$apt/lists" -o Dir::State::status=/dev/null -o "Dir::Cache=$apt/cache")
  apt-get "${apt_options[@]}" update
}

# unpack_from_debian FOLDER PACKAGE...
# Extracts the packages into FOLDER, after prepare_debian FOLDER/apt.
unpack_from_debian() {
  local folder=$1 archive
  shift
  echo "unpacking into $folder, without installing: $*"
  (cd "$folder/apt" && apt-get "${apt_options[@]}" download "$@") || return 1
  for archive in "$folder"/apt/*.deb; do
    dpkg --extract "$archive" "$folder" || return 1
  done
  rm -r "$folder/apt"
  hash -r
}

# unpack_etcd FOLDER
# Does nothing if etcd 3.5 is on the PATH. Otherwise FOLDER/usr/bin gets etcd, etcdctl and etcdutl.
# Debian 12 has etcd 3.4, whose progress notifications Kubernetes ignores.
unpack_etcd() {
  if [[ $(etcd --version 2>/dev/null) == 'etcd Version: 3.5.'* ]] && type etcdctl etcdutl >/dev/null 2>&1; then
    return
  fi
  local apt_options
  if ! prepare_debian "$1/apt" trixie; then
    echo "without Debian's packages, put etcd, etcdctl and etcdutl 3.5 on the PATH" >&2
    return 1
  fi
  unpack_from_debian "$1" etcd-client etcd-server
}

# unpack_compared_stores FOLDER
# Does nothing if FOLDER is complete. Otherwise FOLDER/usr/bin gets etcd and etcdctl, and FOLDER/usr/sbin gets nats-server.
# They come from Debian 14, because a comparison needs each store at its best. Debian 13's NATS is several times slower with many writers.
unpack_compared_stores() {
  # The folder apt remains after an interrupted run.
  [[ ! -x $1/usr/sbin/nats-server || -d $1/apt ]] || return 0
  local apt_options
  prepare_debian "$1/apt" forky && unpack_from_debian "$1" etcd-client etcd-server nats-server
}

# unpack_go FOLDER
# FOLDER/usr/bin gets go and gofmt, and FOLDER/usr/share/gocode gets etcd's client with the libraries that it imports.
# Debian 12 has the client of etcd 3.4, whose import paths today's programs no longer use.
unpack_go() {
  local folder=$1 apt_options plan packages
  # The folder apt remains after an interrupted run.
  [[ ! -x $folder/usr/bin/go || -d $folder/apt ]] || return 0
  prepare_debian "$folder/apt" trixie || return 1
  plan=$(apt-get "${apt_options[@]}" install --simulate --no-install-recommends golang-go golang-etcd-server-dev) || return 1
  mapfile -t packages < <(awk '$1 == "Inst" && $2 ~ /^golang-/ { print $2 }' <<<"$plan")
  unpack_from_debian "$folder" "${packages[@]}"
}
