# shellcheck shell=bash
# The static, profile-guided build of tools/package. The functions run in the root of the repository.
# The profile saves 10 to 14 % of the instructions of a PUT or GET (tools/cost --program FILE). On two cores, the rates stay equal.

# build_program FILE
build_program() {
  local file=$1 static=-Ctarget-feature=+crt-static folder merger profile
  folder=$(realpath -m "${CARGO_TARGET_DIR:-target}/static")
  if ! merger=$(find_profile_merger); then
    echo "llvm-profdata is missing, so the program is built without a profile, and is slower; run: rustup component add llvm-tools"
    build_with_flags "$folder" "$file" "$static"
    return
  fi
  rm -rf "$folder/profiles"
  # The instrumented program can't be static: it keeps unused functions, and some of them name symbols that a static glibc lacks.
  build_with_flags "$folder" "$file" "-Cprofile-generate=$folder/profiles"
  cargo run --release --locked --package cost -- --train --program "$file"
  "$merger" merge --output "$folder/profiles/merged" "$folder"/profiles/*.profraw
  # cargo builds again only if a flag changes, so the name of the profile follows its content.
  profile=$folder/profiles/$(sha256sum <"$folder/profiles/merged" | cut -c1-16).profdata
  mv "$folder/profiles/merged" "$profile"
  build_with_flags "$folder" "$file" "$static" "-Cprofile-use=$profile"
}

# Prints the path of llvm-profdata. The format of a profile depends on the version of LLVM, so it must be the compiler's.
find_profile_merger() {
  local llvm
  llvm=$(rustc -vV | sed -n 's/^LLVM version: \([0-9]*\).*/\1/p')
  command -v "$(rustc --print target-libdir)/../bin/llvm-profdata" && return
  command -v "llvm-profdata-$llvm" && return
  install_packages "llvm-$llvm" >&2 && command -v "llvm-profdata-$llvm"
}

# build_with_flags TARGET_FOLDER FILE FLAG...
build_with_flags() {
  local folder=$1 file=$2 flags host
  # Unlike RUSTFLAGS, this list allows a space in a path.
  flags=$(printf '\x1f%s' "${@:3}")
  # With an explicit target, the flags don't reach macros, which can't be static.
  host=$(rustc --print host-tuple)
  CARGO_ENCODED_RUSTFLAGS=${flags:1} cargo build --release --locked --bin raftkv --target "$host" --target-dir "$folder"
  cp "$folder/$host/release/raftkv" "$file"
}
