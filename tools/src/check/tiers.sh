# shellcheck shell=bash disable=SC2154 # tools/check and jobs.sh set the variables.
# Decides which tests each tier runs, and in which order.
#
# Cargo runs one program after the other, and each call of cargo waits for any other build in the target directory. So these
# functions ask cargo for the programs once, and start them directly.

QUICK_LIST=tests/quick-tier.txt
QUICK_LINES=$(tr -d '\r' <"$QUICK_LIST")
# The quick tier does not build these packages.
BENCHMARK_TOOLS=(compare cost limit)
CORES=$(nproc 2>/dev/null || getconf _NPROCESSORS_ONLN)

# Prints the options of cargo that choose the programs of the list. Only these have tests outside the quick tier.
listed_programs() {
  awk '/^[^#]/ { print "--test=" $1 }' <<<"$QUICK_LINES" | sort -u
}

# compile_tests TIER
# Sets the arrays `names`, `folders` and `programs` to the name, the working directory and the path of each test program.
compile_tests() {
  local TIMEFORMAT="== compiling took %0R s, and %0U + %0S s of processor time" folder program name
  local build=("${cargo_test[@]}") targets=(--tests)
  case $1 in
    # The quick tier reuses the build of `cargo run`. The other tests need the optimised crates of the profile `test`.
    quick) build+=(--profile dev) ;;
    rest) mapfile -t targets < <(listed_programs) ;;
  esac
  { time "${build[@]}" "${targets[@]}" --no-run </dev/null; } &
  wait "$!" || stop_jobs "$?"
  # shellcheck disable=SC2016 # The runner's shell expands the variables.
  local runner='["bash", "-c", "printf \"%s\\0\" \"$PWD\" \"$0\""]'
  "${build[@]}" "${targets[@]}" --quiet --config "target.'cfg(all())'.runner = $runner" >"$logs/programs"
  names=()
  folders=()
  programs=()
  while IFS= read -r -d '' folder && IFS= read -r -d '' program; do
    name=${program##*/}
    names+=("${name%-*}")
    folders+=("$folder")
    programs+=("$program")
  done <"$logs/programs"
  if ((${#programs[@]} == 0)); then
    echo "cargo named no test program; is a runner set in its configuration?" >&2
    return 1
  fi
}

# quick_filters NAME
# Sets the array `filters` to the program's lines in the list. Without a line, the whole program belongs to the quick tier.
quick_filters() {
  local name filter
  filters=()
  while read -r name filter; do
    [[ $name != "$1" ]] || filters+=("$filter")
  done <<<"$QUICK_LINES"
}

# run_program INDEX THREADS ARGUMENT...
run_program() {
  RUST_TEST_THREADS=${RUST_TEST_THREADS:-$2} run_logged "${names[$1]}" in_folder "${folders[$1]}" "${programs[$1]}" "${@:3}"
}

# Runs the programs that no other job has taken yet.
take_quick_programs() {
  local index
  for index in "${!programs[@]}"; do
    if ! mkdir "$logs/taken.$index" 2>/dev/null; then
      # Any other cause, such as a full disk, must not leave the program out.
      [[ -d $logs/taken.$index ]] || return 1
      continue
    fi
    quick_filters "${names[index]}"
    run_program "$index" "$CORES" ${filters[@]+"${filters[@]}"}
  done
}

# Two jobs keep the cores busy while one of them waits for nodes, or for the last test of a program.
run_quick_tier() {
  take_quick_programs &
  local first=$!
  take_quick_programs &
  await_jobs "$first" "$!"
}

# run_remainders NAME...
# Runs the tests of these programs that the quick tier leaves out. They mostly wait for timers and disks, so two share each core.
run_remainders() {
  local index
  for index in "${!programs[@]}"; do
    quick_filters "${names[index]}"
    if [[ " $* " == *" ${names[index]} "* ]] && ((${#filters[@]})); then
      run_program "$index" "$((2 * CORES))" "${filters[@]/#/--skip=}"
    fi
  done
}

# run_rest [PROGRAM_BESIDE]
run_rest() {
  local started=() others
  # The examples start clusters, and so need the usual priority. They come first, because cargo compiles them.
  run_logged examples "${cargo_test[@]}" --doc &
  await_jobs "$!"
  run_logged "benchmark tools" cargo test --locked --no-fail-fast --package unified-features "${BENCHMARK_TOOLS[@]/#/--package=}" &
  await_jobs "$!"

  # The simulator and the models have no deadlines, so they use only the processor time that the other tests leave.
  # Only the simulator gets guards that can be removed. All other tests run the code that users get.
  local simulator=(--config tools/src/check/optimised.toml --features simulator/mutants --test sim)
  run_logged sim at_lowest_priority "${cargo_test[@]}" "${simulator[@]}" &
  started+=("$!")
  run_logged model at_lowest_priority cargo test --locked --package model &
  started+=("$!")
  if [[ $1 ]]; then
    run_logged "${1##*/}" at_lowest_priority "$1" &
    started+=("$!")
  fi

  # These tests slow down and starve nodes on purpose. Only jobs of the lowest priority may run beside them.
  run_remainders faults &
  await_jobs "$!"
  run_remainders interfaces &
  started+=("$!")
  mapfile -t others < <(printf '%s\n' "${names[@]}" | grep -v -x -e faults -e interfaces)
  run_remainders "${others[@]}" &
  await_jobs "${started[@]}" "$!"
}

# print_summary TIER
print_summary() {
  local skipped passed
  skipped=$(($(wc -l <"$logs/skipped")))
  passed=$(awk -v skipped="$skipped" '{ sum += $1 } END { print sum - skipped }' "$logs/passed")
  if [[ $1 != quick && -s $scratch/figures ]]; then
    printf '\nwhat was done to real processes:\n'
    cat "$scratch/figures"
  fi
  if ((skipped)); then
    printf '\nskipped:\n'
    sort "$logs/skipped" | sed 's/^/  /'
  fi
  printf '\n%s tests passed, and %s were skipped, after %s s.\n' "$passed" "$skipped" "$SECONDS"
  case $1 in
    quick)
      echo "This was the quick tier: the unit tests, the scripts of consensus, the checks of the repository, and real nodes"
      echo "for each protocol and guarantee ($QUICK_LIST)."
      echo "tools/check --all also runs the other tests with real nodes, the simulator, the models, the fuzz tests and the benchmark tools."
      ;;
    rest) echo "These were the tests that the quick tier leaves out. tools/check runs that tier." ;;
    all) echo "These were all tests. tools/release/check runs the further checks before a release." ;;
  esac
  if [[ -s $logs/failed ]]; then
    printf '\nFAILED:\n'
    cat "$logs/failed"
  fi
}
