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
