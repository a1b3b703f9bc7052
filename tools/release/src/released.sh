# shellcheck shell=bash
# The previous release, and its program. Source this file at the top of the repository.

# Version 0.3.5. Replace it after each release.
previous_release=a47d72a
release_folder=$PWD/target/upgrade
previous_program=$release_folder/raftkv-$previous_release

# Builds $previous_program, unless it exists.
build_previous_release() {
  [[ ! -x $previous_program ]] || return 0
  git rev-parse --quiet --verify "$previous_release^{commit}" >/dev/null ||
    { echo "this checkout lacks commit $previous_release: fetch it, or name the program as --help says" >&2; exit 1; }
  rm -rf "$release_folder/source"
  mkdir -p "$release_folder/source"
  # The releases share a target directory. With the dates of the commit, cargo would take the files for unchanged.
  git archive "$previous_release" | tar -x -m -C "$release_folder/source"
  cargo build --locked --release --manifest-path "$release_folder/source/Cargo.toml" --target-dir "$release_folder/target" \
    --package raftkv --bin raftkv
  cp "$release_folder/target/release/raftkv" "$release_folder/unfinished"
  mv "$release_folder/unfinished" "$previous_program"
}
