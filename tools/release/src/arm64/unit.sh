# shellcheck shell=bash
# Builds the unit tests of the product's crates for arm64, and runs them under qemu-user.

# Most crates' tests run briefly even under emulation, so optimising them would cost more than it saves. These crates have long
# tests, or their code runs in the long tests of other crates.
OPTIMISED_CRATES=(api auth base disk kv lua net)

# cargo_for_tests COMMAND ARGUMENT...
# The programs are static, like the packaged one.
cargo_for_tests() {
  local crate level levels=()
  while read -r crate; do
    level=0
    [[ " ${OPTIMISED_CRATES[*]} " != *" $crate "* ]] || level=1
    levels+=(--config "profile.test.package.raftkv-$crate.opt-level=$level")
  done < <(sed -n 's/^raftkv-\([a-z0-9-]*\) = { path.*/\1/p' Cargo.toml)
  CARGO_ENCODED_RUSTFLAGS=-Ctarget-feature=+crt-static \
    cargo "$1" --locked --target "$ARM64_TARGET" --target-dir "$ARM64_TOOLS/tests" "${levels[@]}" "${@:2}"
}

# run_unit_tests ARGUMENT_OF_THE_TESTS...
run_unit_tests() (
  use_arm64_rust
  local skips
  mapfile -t skips < <(sed -n 's/^[^#]/--skip=&/p' tools/release/src/arm64/skipped-tests)
  export CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_RUNNER="qemu-aarch64 -cpu cortex-a53"
  cargo_for_tests test --package 'raftkv-*' --features raftkv-cli/scripts --lib --no-fail-fast -- "${skips[@]}" "$@"
)
