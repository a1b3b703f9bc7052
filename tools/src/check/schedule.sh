# shellcheck shell=bash
# Runs the test programs in groups, side by side.
#
# Cargo runs one program after the other, and each call of cargo waits for any other build in the target directory. So these
# functions ask cargo for the programs once, and start them directly.

# Makes the folder `logs`, and lets Ctrl-C end all background jobs.
prepare_jobs() {
  logs=$(mktemp -d)
  trap 'rm -rf "$logs"' EXIT
  # Without job control, background jobs would ignore SIGINT, and so would the programs to which tests send this signal.
  set -m
  trap 'stop_jobs 130' INT TERM HUP
}

# stop_jobs EXIT_STATUS
stop_jobs() {
  local job
  for job in $(jobs -p); do
    kill -- "-$job" 2>/dev/null || true
  done
  exit "$1"
}

# await_jobs PID...
# A job itself fails only if it was killed or could not write its log. It may then have left out programs.
await_jobs() {
  local job
  for job in "$@"; do
    wait "$job" || {
      echo "a job of tools/check ended early, with the exit status $?" >&2
      stop_jobs 101
    }
  done
}

# Sets the arrays `folders` and `programs` to the working directory and the path of each test program that cargo would run.
# The arguments go to `cargo test`.
list_programs() {
  local list=$logs/programs folder program
  # shellcheck disable=SC2016 # The runner's shell expands the variables.
  local runner='["bash", "-c", "printf \"%s\\0\" \"$PWD\" \"$0\""]'
  cargo test --locked --workspace --quiet --config "target.'cfg(all())'.runner = $runner" "$@" >"$list"
  folders=()
  programs=()
  while IFS= read -r -d '' folder && IFS= read -r -d '' program; do
    folders+=("$folder")
    programs+=("$program")
  done <"$list"
  if ((${#programs[@]} == 0)); then
    echo "cargo named no test program; is a runner set in its configuration?" >&2
    return 1
  fi
}

# run_logged NAME COMMAND...
# Prints the output of the command in one piece after its end, because other commands run meanwhile. A failure leaves a line
# in $logs/failed.
run_logged() {
  local name=$1 log status=0
  shift
  log=$(mktemp "$logs/output.XXXXXX")
  local TIMEFORMAT="== $name took %0R s, and %0U + %0S s of processor time"
  printf '\n== %s (after %s s)\n' "$name" "$SECONDS" >"$log"
  { time "$@" </dev/null; } >>"$log" 2>&1 || status=$?
  if ((status != 0)); then
    { echo "$name (exit status $status)" && summarize_failures "$log"; } >>"$logs/failed"
  fi
  # Without the lock, the outputs of two commands that end at the same moment may mix.
  if has flock; then
    flock "$logs" cat "$log"
  else
    cat "$log"
  fi
}

# summarize_failures LOG
# Prints the failed tests, and the beginning of each panic. A CI service may show only the end of the whole output.
summarize_failures() {
  awk '
    /^test .* FAILED$/ { print "  " $0 }
    /^failures:$/ { is_report = 1 }
    is_report && / panicked at / && ++panics <= 5 { lines_left = 3 }
    lines_left-- > 0 { print "    " substr($0, 1, 400) }
  ' "$1"
}

in_folder() { (cd "$1" && exec "${@:2}"); }

at_lowest_priority() { (renice -n 19 -p "$BASHPID" >/dev/null && exec "$@"); }

# The group of a program, by its name.
group_of() {
  case $1 in
    hardship | interfaces | model) echo "$1" ;;
    *) echo others ;;
  esac
}

# run_group GROUP
run_group() {
  local index name
  for index in "${!programs[@]}"; do
    name=${programs[index]##*/}
    name=${name%-*}
    if [[ $(group_of "$name") == "$1" ]]; then
      run_logged "$name" in_folder "${folders[index]}" "${programs[index]}"
    fi
  done
}
