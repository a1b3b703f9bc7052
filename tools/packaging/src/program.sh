# shellcheck shell=bash
# Inspects and runs a program of either architecture. MACHINE is x86_64 or aarch64, as uname prints it.

# fail MESSAGE [EXIT_STATUS]
fail() {
  echo "$1" >&2
  exit "${2:-1}"
}

is_native() { [[ $1 == "$(uname -m)" ]]; }

is_dynamic() { [[ $(readelf --program-headers "$1") == *INTERP* ]]; }

# machine_of PROGRAM
machine_of() {
  command -v readelf >/dev/null || fail "readelf is missing; it is part of binutils"
  case $(LC_ALL=C readelf --file-header "$1" 2>/dev/null) in
    *Machine:*X86-64*) echo x86_64 ;;
    *Machine:*AArch64*) echo aarch64 ;;
    # Other architectures have no cross build, so the program can only be a native one.
    *Machine:*) uname -m ;;
    *) fail "$1 is no program in the format ELF" 2 ;;
  esac
}

# debian_architecture MACHINE
debian_architecture() {
  if is_native "$1"; then
    dpkg --print-architecture
  else
    echo arm64
  fi
}

# tool_for MACHINE TOOL ARGUMENT...
# Runs gcc, strip or objcopy.
tool_for() {
  if is_native "$1"; then
    "${@:2}"
  else
    "$1-linux-gnu-$2" "${@:3}"
  fi
}

# run_program PROGRAM ARGUMENT...
run_program() {
  if is_native "$(machine_of "$1")"; then
    "$@"
  else
    qemu-aarch64 "$@"
  fi
}

# read_section PROGRAM SECTION
# Prints a line for each string, and nothing if the section is missing.
read_section() {
  readelf --string-dump="$2" "$1" 2>/dev/null | sed -n 's/^ *\[ *[0-9a-f]*\]  //p'
}

# check_page_alignment PROGRAM
# Kernels for arm64 have pages of 4, 16 or 64 KiB. They can't load a segment that is aligned to less than their page.
check_page_alignment() {
  local alignment
  for alignment in $(readelf --wide --program-headers "$1" | awk '$1 == "LOAD" { print $NF }'); do
    ((alignment >= 65536)) || fail "$1 has a segment with the alignment $alignment, so kernels with pages of 64 KiB can't load it"
  done
}
