# shellcheck shell=bash
# The formats of tools/package. The functions run in the root of the repository, and need no root rights.

# make_folder PROGRAM LOADGEN FOLDER
# The content of the archive. The other formats take their files from it. LOADGEN may be empty.
make_folder() {
  local program=$1 loadgen=$2 folder=$3
  rm -rf "$folder"
  install -D -m 755 "$program" "$folder/bin/raftkv"
  [[ -z $loadgen ]] || install -m 755 "$loadgen" "$folder/bin/raftkv-loadgen"
  tool_for "$(machine_of "$program")" strip --strip-debug "$folder"/bin/*
  # The link lies outside of the search path, so it never hides an installed etcd.
  install -d "$folder/lib/raftkv"
  ln -s ../../bin/raftkv "$folder/lib/raftkv/etcd"
  install -D -m 644 -t "$folder" tools/packaging/{Containerfile*,*compose.yaml,kubernetes.yaml}
  install -m 644 tools/packaging/archive-readme.txt "$folder/README"
  [[ $loadgen ]] || sed -i /raftkv-loadgen/d "$folder/README"
  # A link in the chart would lead out of the archive.
  cp --recursive --dereference --no-preserve=mode tools/packaging/chart "$folder"
  install -D -m 644 -t "$folder/lib/systemd/system" tools/packaging/raftkv*.service
  install -D -m 644 tools/packaging/sysusers.conf "$folder/lib/sysusers.d/raftkv.conf"
  install -D -m 644 -t "$folder/share/raftkv" LICENSE tools/packaging/{raftkv.toml,etcd.conf,audit.logrotate} tools/monitoring/* \
    proto/raftkv.proto
  # Small installations of Debian drop most files in share/doc, so the notices lie elsewhere.
  install_notices "$program" "$loadgen" "$folder/share/raftkv/licenses"
  run_program "$program" man-pages "$folder/share/man/man1"
  run_program "$program" completions bash | install -D -m 644 /dev/stdin "$folder/share/bash-completion/completions/raftkv"
  run_program "$program" completions zsh | install -D -m 644 /dev/stdin "$folder/share/zsh/site-functions/_raftkv"
  run_program "$program" completions fish | install -D -m 644 /dev/stdin "$folder/share/fish/vendor_completions.d/raftkv.fish"
}

# make_deb FOLDER VERSION ARCHITECTURE SCRATCH FILE
make_deb() {
  local folder=$1 version=$2 architecture=$3 root=$4 file=$5 control
  install -d "$root/usr"
  cp -a "$folder"/{bin,lib,share} "$root/usr"
  sed -i 's|/usr/local/|/usr/|' "$root"/usr/{lib/systemd/system/raftkv*.service,share/raftkv/etcd.conf}
  mv "$root"/usr/share/zsh/{site-functions,vendor-completions}
  gzip -9 --no-name "$root"/usr/share/man/man1/*
  install -D -m 644 -t "$root/usr/share/doc/raftkv" tools/packaging/debian/copyright
  install -d "$root/etc/raftkv"
  install -D -m 755 -t "$root/DEBIAN" tools/packaging/debian/{postinst,prerm,postrm}
  (cd "$root" && find usr -type f -exec md5sum {} + >DEBIAN/md5sums)
  control=$(sed -e "s/@VERSION@/$version/" -e "s/@ARCHITECTURE@/$architecture/" -e "s/@KIB@/$(du -sk "$root" | cut -f1)/" \
    tools/packaging/debian/control)
  # Debian requires a name and an address, but the project has neither. The reserved domain .invalid belongs to nobody.
  local maintainer="${DEBFULLNAME:-raftkv maintainers} <${DEBEMAIL:-maintainers@raftkv.invalid}>"
  echo "${control/@MAINTAINER@/"$maintainer"}" >"$root/DEBIAN/control"
  dpkg-deb --root-owner-group -Zgzip -z6 --build "$root" "$file" >/dev/null
}

# make_image FOLDER VERSION ARCHITECTURE SCRATCH FILE
# Like etcd's image, this one runs as root and has no entry point. The manifests of installers rely on both.
make_image() {
  local folder=$1 version=$2 architecture=$3 scratch=$4 file=$5
  local root=$scratch/root layer=$scratch/layer.tar layout=$scratch/layout library
  install -D -m 755 -t "$root/usr/local/bin" "$folder"/bin/*
  ln -s raftkv "$root/usr/local/bin/etcd"
  # Only a program from --program or RAFTKV can need shared libraries.
  for library in $(cd "$folder" && ldd bin/* 2>/dev/null | grep -o '\s/[^ ]*'); do
    install -D -m 755 "$library" "$root$library"
  done
  install -D -m 644 -t "$root/usr/local/share/raftkv" LICENSE tools/packaging/debian/copyright
  cp -a "$folder/share/raftkv/licenses" "$root/usr/local/share/raftkv"
  install -d "$root"/{etc,var/etcd,var/lib/etcd}
  install -d -m 1777 "$root/tmp"
  tar -C "$root" --numeric-owner --owner=0 --group=0 --sort=name -cf "$layer" .
  # A new volume takes its owner from this folder. The templates run as this user.
  install -d -m 700 "$root/var/lib/raftkv"
  tar -C "$root" --numeric-owner --owner=5001 --group=5001 -rf "$layer" ./var/lib/raftkv
  (
    # umoci would take a colon in a path for the start of the tag.
    cd "$scratch" || exit
    umoci init --layout layout
    umoci new --image "layout:$version"
    umoci raw add-layer --image "layout:$version" "$layer"
    # etcd's image has the same working directory, so a relative data directory lies in the volume of its users. The variable
    # tells the program to look below / too, where an image without this setting has kept such a directory.
    umoci config --image "layout:$version" --config.cmd /usr/local/bin/etcd --config.env PATH=/usr/local/bin \
      --config.workingdir /var/lib/etcd --config.env RAFTKV_IMAGE_WORKDIR=/var/lib/etcd \
      --config.exposedports 2379/tcp --config.exposedports 2380/tcp \
      --config.label org.opencontainers.image.title=raftkv --config.label "org.opencontainers.image.version=$version"
    [[ $architecture != arm64 ]] || umoci config --image "layout:$version" --architecture arm64
    umoci gc --layout layout
  )
  pack_layout "$layout" "$file"
}

# make_image_index SCRATCH FILE IMAGE_FILE...
make_image_index() {
  python3 tools/packaging/src/join_images.py "$1" "${@:3}"
  pack_layout "$1" "$2"
}

# pack_layout LAYOUT FILE
pack_layout() {
  tar -C "$1" --owner=0 --group=0 --mode=a+rX --sort=name -cf "$2" oci-layout index.json blobs
}
