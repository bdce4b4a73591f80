#!/usr/bin/env bash
# Runs the stages of `make test` one after the other in the current folder, which is the fixed copy (scripts/in-copy), and
# ends with the line "N passed, N failed" over all test runners. A failed stage does not stop the later ones.
#
#   scripts/stages.sh                the stages of `make test`
#   scripts/stages.sh STAGE ...      only these: format lint deny generated site unit integration differential chaos e2e
set -uo pipefail
here=$(cd "$(dirname "$0")" && pwd)
. "$here/env.sh"
cd "$here/.."
export CARGO_TERM_COLOR=never RUST_BACKTRACE=1
# Tests with real servers mostly wait: for elections, disks and the ends of leases. So two more run at a time than there are processors.
SERVER_TESTS=${RUST_TEST_THREADS:-$(($(nproc) + 2))}

logs="$QUORATE_CACHE/logs"
mkdir -p "$logs"
started=${QUORATE_TEST_STARTED:-$(date +%s)}
cache=${QUORATE_CACHE_WAS:-warm}
total_passed=0
total_failed=0
TOTAL_BUDGET_WARM=1500  # 25 minutes
TOTAL_BUDGET_EMPTY=3600 # 60 minutes

# Seconds per stage on two cores: with a warm cache, with an empty one, and the limit after which a stage is stopped.
budget() {
  case "$1" in
    format) echo 10 15 120 ;;
    lint) echo 150 600 1800 ;;
    deny) echo 10 20 900 ;;
    generated) echo 60 700 1800 ;;
    site) echo 10 15 900 ;;
    unit) echo 270 500 2400 ;;
    integration) echo 300 480 2400 ;;
    differential) echo 200 280 900 ;;
    e2e) echo 750 1200 3000 ;;
    chaos) echo 300 350 900 ;;
  esac
}

# Every test of quorate-e2e but chaos, which is a stage of its own, those of `make test-long`, and pictures (`make pictures`). In the group `beside` are
# those that run beside operator_lifecycle: they need no Kubernetes, look at nothing that the whole machine shares, and bear to be slowed down. The group
# `rest` has all others.
LONG_E2E="alerts gitops interrupted programs quiet three_nodes undo"
e2e_tests() { # all|beside|rest
  local file name group
  for file in e2e/tests/*.rs e2e/tests/*/main.rs; do
    name=${file#e2e/tests/}
    name=${name%/main.rs}
    name=${name%.rs}
    case " chaos $LONG_E2E pictures " in *" $name "*) continue ;; esac
    case "$name" in
      operator_lifecycle) group=lifecycle ;;
      backups | command | crash | discovery | failpoints | ipv6 | migration) group=beside ;;
      *) group=rest ;;
    esac
    case "$1" in all | "$group") printf -- '--test %s ' "$name" ;; esac
  done
}

# The programs with unit tests in their own files. Most have none, and building a program for tests takes seconds.
tested_programs() {
  local file name
  for file in $(grep -rl '#\[cfg(test)\]' {.,*}/*/src/main.rs {.,*}/*/src/bin 2>/dev/null); do
    case $file in
      */src/main.rs) name=$(sed -n 's/^name = "\(.*\)"$/\1/p' "${file%/src/main.rs}/Cargo.toml" | head -1) ;;
      *) name=${file#*/src/bin/} name=${name%%/*} name=${name%.rs} ;;
    esac
    printf -- '--bin %s ' "$name"
  done
}

# Builds the programs in Go that a stage runs, or waits while scripts/test.sh does.
await_tools() { # STAGE
  case "$1" in
    integration | differential | chaos) scripts/tools.sh etcd etcdctl versitygw fake-gcs-server ;;
    e2e) scripts/tools.sh --ready ;;
  esac
}

# Waits until a process has written such a line into its log, or has ended.
await_line() { # PROCESS LOG PATTERN
  until grep -q "$3" "$2" || ! kill -0 "$1" 2>/dev/null; do sleep 1; done
}

run_format() { cargo fmt --all --check; }
# The TypeScript of the test clients is checked where it is built (scripts/clients.sh).
run_lint() {
  cargo clippy --workspace --all-targets -- -D warnings &&
    (cd e2e/clients/python && "$QUORATE_CACHE/clients/python/bin/mypy" --cache-dir="$QUORATE_CACHE/mypy" .) &&
    "$QUORATE_CACHE/clients/python/bin/mypy" --cache-dir="$QUORATE_CACHE/mypy-site" --strict --ignore-missing-imports site &&
    scripts/console.sh lint &&
    scripts/tool actionlint .github/workflows/*.yml
}
run_deny() { scripts/deny.sh; }
run_generated() { scripts/generate.sh --check; }
run_site() { scripts/site.sh; }
run_unit() {
  local status=0
  cargo test --workspace --no-fail-fast --lib $(tested_programs) || status=1
  scripts/test-long-runner.sh || status=1
  return $status
}
SOAK=two_minutes_of_soak
# Tests that are left to `make test-long`, although others of their programs are not.
LEFT_TO_LONG="--skip a_soak_that_found_its_rate --skip a_short_burst --skip a_scale_scenario --skip five_members_keep_every_promise"
run_integration() {
  RUST_TEST_THREADS=$SERVER_TESTS cargo test --workspace --no-fail-fast --exclude quorate-e2e --exclude quorate-differential --test '*' -- --skip $SOAK $LEFT_TO_LONG
}
# From here on always the whole workspace is selected: for one package alone what it depends on is built once more, with other features.
# The soak runs beside the comparison with etcd: each takes its time whatever the machine's speed, and neither judges speed. They leave the processors
# idle for half of it, so the tests of the stage e2e are compiled meanwhile, when both have been started and no longer need cargo's lock.
run_differential() {
  local soak comparison status=0 beside="$logs/differential-beside.log" tests="--test differential --test differential_interrupted"
  cargo build --workspace --bins && cargo test --no-run --workspace $tests --test soak || return
  cargo test --workspace --test soak -- $SOAK >"$beside" 2>&1 &
  soak=$!
  cargo test --no-fail-fast --workspace $tests -- --nocapture &
  comparison=$!
  await_line $soak "$beside" '^running '
  await_line $comparison "$logs/differential.log" '^running '
  # What does not compile fails in its own stage.
  nice -n 19 cargo test --quiet --no-run --workspace --test chaos $(e2e_tests all) >/dev/null 2>&1
  wait $comparison || status=1
  wait $soak || status=1
  cat "$beside"
  grep -q "^test $SOAK" "$beside" || { echo "error: no test's name begins with $SOAK"; status=1; }
  return $status
}
# The processors are idle for half of the time that operator_lifecycle takes. So others run beside it, with a lower priority, once the last of its scenarios
# with a tight limit on time has ended.
LAST_TIGHT=a_node_without_network_is_waited_for
run_e2e() {
  local lifecycle status=0 beside="$logs/e2e-beside.log"
  export RUST_TEST_THREADS=$SERVER_TESTS
  scripts/failpoints.sh && cargo build --workspace --bins && cargo test --no-run --workspace $(e2e_tests all) || return
  cargo test --workspace --test operator_lifecycle &
  lifecycle=$!
  await_line $lifecycle "$logs/e2e.log" "^test $LAST_TIGHT "
  nice cargo test --no-fail-fast --workspace $(e2e_tests beside) >"$beside" 2>&1 || status=1
  wait $lifecycle || status=1
  # Only now, because the results of a program are looked for below its name.
  cat "$beside"
  cargo test --no-fail-fast --workspace $(e2e_tests rest) || status=1
  scripts/test-etcd-chart.sh || status=1
  return $status
}
# With all output: the seed of a failure is in it.
run_chaos() { cargo build --workspace --bins && cargo test --workspace --test chaos -- --nocapture $LEFT_TO_LONG; }

# Stages in which a run of no test at all is a failure: it means that the runner found nothing, not that all is well.
has_tests() { case "$1" in unit | integration | differential | e2e | chaos) return 0 ;; *) return 1 ;; esac }

# Sums the closing lines of cargo's test runner in a log: "PASSED FAILED".
count() {
  sed -n 's/^test result: [^.]*\. \([0-9]*\) passed; \([0-9]*\) failed;.*/\1 \2/p' "$1" |
    awk '{passed += $1; failed += $2} END {printf "%d %d\n", passed, failed}'
}

# The test programs that took longest, as "cluster 61 s, quorate_core 12 s".
longest() {
  awk '/^ +Running/ {name = $NF; gsub(/^.*\/|-[0-9a-f]+\)$/, "", name)}
    match($0, /finished in [0-9.]+/) && /^test result/ {printf "%.0f %s\n", substr($0, RSTART + 12, RLENGTH - 12), name}' "$1" |
    sort -rn | head -4 | awk '$1 > 0 {printf "%s%s %d s", (NR > 1 ? ", " : ""), $2, $1}'
}

# What a person wants to see while a stage runs; everything is in its log.
condensed() {
  case "$1" in
    e2e) grep --line-buffered -E '^ +Running|^test |^error|^tools: .*(waiting|building|built in)' ;;
    *) grep --line-buffered -E '^ +Running|^test result|^test .* FAILED|^error' ;;
  esac || true
}

# Why a stage failed: what the failed tests said, compile errors, or else the end of the log.
explain() {
  local output
  output=$(awk '/^failures:$/ {on = 1} on {print} /^test result/ {on = 0} /^error/ {lines = 12}
    # Scenarios say it below their own line.
    / \.\.\. FAILED \(/ {lines = 8} lines-- > 0 && !on {print}' "$1" | head -200)
  printf -- '-- from %s\n' "$1"
  if [ -n "$output" ]; then printf '%s\n' "$output"; else tail -60 "$1"; fi
}

# An interrupted run takes the stage with it: `timeout` passes the signal on to all that it started.
child=""
stop() {
  [ -z "$child" ] || kill -TERM "$child" 2>/dev/null
  exit 130
}
trap stop INT TERM

run_stage() {
  local stage=$1 log="$logs/$1.log" warm empty limit allowed begin took status=0 passed failed verdict=ok
  read -r warm empty limit <<<"$(budget "$stage")"
  allowed=$warm
  [ "$cache" = warm ] || allowed=$empty
  printf '== %s (budget %d s)\n' "$stage" "$allowed"
  begin=$SECONDS
  : >"$log"
  # The stage is this script again, so that `timeout` can stop all of it.
  timeout --kill-after=60 "$limit" "$here/stages.sh" --only "$stage" >"$log" 2>&1 &
  child=$!
  tail --pid=$child -n +1 -s 0.5 -f "$log" 2>/dev/null | condensed "$stage"
  wait $child || status=$?
  child=""
  took=$((SECONDS - begin))
  read -r passed failed <<<"$(count "$log")"
  if [ "$status" = 124 ] || [ "$status" = 137 ]; then
    verdict="STOPPED at its limit of $limit s"
  elif [ "$status" != 0 ]; then
    verdict="FAILED (exit $status)"
  elif has_tests "$stage" && [ "$passed" = 0 ]; then
    verdict="FAILED: no test ran"
  elif [ "$failed" != 0 ]; then
    verdict="FAILED"
  fi
  # A stage that fails without a failed test (a compile error, a crash of the runner) counts as one failure.
  if [ "$verdict" != ok ] && [ "$failed" = 0 ]; then failed=1; fi
  total_passed=$((total_passed + passed))
  total_failed=$((total_failed + failed))
  if [ "$verdict" != ok ]; then
    explain "$log"
  fi
  local counted=""
  if has_tests "$stage"; then counted=", $passed passed, $failed failed; longest: $(longest "$log")"; fi
  printf '== %s %s: %d s (budget %d s%s)%s\n' "$stage" "$verdict" "$took" "$allowed" "$([ "$took" -le "$allowed" ] || echo ', OVER')" "$counted"
}

if [ "${1:-}" = --only ]; then
  await_tools "$2" && "run_$2"
  exit
fi
[ $# -gt 0 ] || set -- format lint deny generated site unit integration differential chaos e2e
for stage in "$@"; do
  [ -n "$(budget "$stage")" ] || { echo "stages: unknown stage $stage (there are: format lint deny generated site unit integration differential chaos e2e)" >&2; exit 2; }
done
for stage in "$@"; do run_stage "$stage"; done

allowed=$TOTAL_BUDGET_WARM
[ "$cache" = warm ] || allowed=$TOTAL_BUDGET_EMPTY
took=$(($(date +%s) - started))
printf '== all stages: %d s (budget %d s%s, %s cache)\n' "$took" "$allowed" "$([ "$took" -le "$allowed" ] || echo ', OVER')" "$cache"
printf '%d passed, %d failed\n' "$total_passed" "$total_failed"
[ "$total_failed" = 0 ]
