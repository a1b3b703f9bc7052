# shellcheck shell=bash
# Runs commands in the background, and collects their results in the folder `logs`:
#   passed    for each job, the number of its passed tests
#   skipped   a line for each test that could not run, with the reason
#   failed    each failed job, with its failed tests

# Makes the folder `logs`, and lets Ctrl-C end all background jobs.
prepare_jobs() {
  logs=$(mktemp -d)
  touch "$logs"/{passed,skipped,failed}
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

# run_logged NAME COMMAND...
# Prints one line with the result and the times. The output of a failed command, and of one that is no test program, precedes
# that line. It comes in one piece after the end, because other commands run meanwhile.
run_logged() {
  local name=$1 log passed result=ok status=0 TIMEFORMAT='%0R s, and %0U + %0S s of processor time'
  shift
  log=$(mktemp "$logs/output.XXXXXX")
  { time "$@" </dev/null >"$log" 2>&1; } 2>"$log.time" || status=$?
  # A test reports that it is skipped, and then passes. The report may interrupt a line of the test harness.
  sed -n 's/^.*SKIPPED //p' "$log" >>"$logs/skipped"
  passed=$(awk '/^test result: / { sum += $4; is_test = 1 } END { if (is_test) print sum }' "$log")
  echo "${passed:-0}" >>"$logs/passed"
  if ((status != 0)); then
    result=FAILED
    { echo "$name (exit status $status)" && summarize_failures "$log"; } >>"$logs/failed"
  elif [[ $passed ]]; then
    result="$passed passed"
    : >"$log"
  fi
  printf '== %-20s %-12s %s\n' "$name" "$result" "$(tail -n 1 "$log.time")" >>"$log"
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
    /^failures:$/ { is_report = 1 }
    is_report && /^---- .* stdout ----$/ { print "  " $2 }
    is_report && / panicked at / && ++panics <= 5 { lines_left = 3 }
    lines_left-- > 0 { print "    " substr($0, 1, 400) }
  ' "$1"
}

in_folder() { (cd "$1" && exec "${@:2}"); }

at_lowest_priority() { (renice -n 19 -p "$BASHPID" >/dev/null && exec "$@"); }
