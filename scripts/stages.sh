#!/usr/bin/env bash
# Runs the stages of `make test` one at a time in the current directory, which is the fixed copy (scripts/in-copy), and ends with the line
# "N passed, N failed". A failed stage does not stop the later ones.
#
#   scripts/stages.sh                the stages of `make test`: format lint deny generated site build scripts tests
#   scripts/stages.sh STAGE ...      only these. The stages unit, integration and e2e are parts of tests
set -uo pipefail
here=$(cd "$(dirname "$0")" && pwd)
. "$here/env.sh"
cd "$here/.."
export CARGO_TERM_COLOR=never RUST_BACKTRACE=1

logs="$QUORATE_CACHE/logs"
mkdir -p "$logs"
started=${QUORATE_TEST_STARTED:-$(date +%s)}
cache=${QUORATE_CACHE_WAS:-warm}
total_passed=0
total_failed=0
TOTAL_BUDGET_WARM=900   # 15 minutes
TOTAL_BUDGET_EMPTY=2700 # 45 minutes

# Seconds per stage on two cores: with a warm cache, with an empty one, and the limit after which a stage is stopped.
budget() {
  case "$1" in
    format) echo 10 15 120 ;;
    lint) echo 150 600 1800 ;;
    deny) echo 10 20 900 ;;
    generated) echo 60 700 1800 ;;
    site) echo 10 15 900 ;;
    build) echo 150 500 2400 ;;
    scripts) echo 30 30 900 ;;
    tests | unit | integration | e2e) echo 900 900 4200 ;;
  esac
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
run_build() { cargo build --workspace --bins && cargo test --workspace --no-run --quiet; }
run_scripts() { scripts/tools.sh helm && scripts/test-long-runner.sh && scripts/test-etcd-chart.sh; }

# The whole workspace is always selected, because one package alone would rebuild its dependencies with other features.
nextest() { # FILTER
  local report=target/nextest/default/junit.xml status=0
  cargo build --workspace --bins || return
  rm -f $report
  scripts/tool cargo-nextest nextest run --workspace --test-threads "${NEXTEST_TEST_THREADS:-$(($(nproc) + 3))}" --show-progress counter \
    --filterset "$1" || status=$?
  [ ! -e $report ] || cp $report "$logs/$stage.xml"
  return $status
}
E2E='package(/^quorate-(differential|e2e)$/)'
# These wait for the Go binaries that scripts/test.sh is building.
run_tests() { scripts/tools.sh --ready && nextest 'all()'; }
run_unit() { nextest 'not kind(test)'; }
run_integration() { scripts/tools.sh etcd etcdctl versitygw fake-gcs-server && nextest "kind(test) and not $E2E"; }
run_e2e() { scripts/tools.sh --ready && nextest "kind(test) and $E2E"; }

# Stages in which a run of no test at all is a failure: it means that the runner found nothing.
has_tests() { case "$1" in scripts | tests | unit | integration | e2e) return 0 ;; *) return 1 ;; esac }

# Prints "PASSED FAILED" for a stage. A suite of scenarios counts with each of them.
count() { # STAGE
  if [ -e "$logs/$1.xml" ]; then
    awk -F'"' '/<testcase / {passed++} /<(failure|error)[ >]/ {passed--; failed++}
      /^test result: ok\./ {split($0, words, " "); passed += words[4] - 1} END {printf "%d %d\n", passed, failed}' "$logs/$1.xml"
  else
    awk '/^test result: / {passed += $4; failed += $6} END {printf "%d %d\n", passed, failed}' "$logs/$1.log"
  fi
}

# What is shown while a stage runs; everything is in its log.
condensed() {
  grep --line-buffered -E '^ +(Starting|Summary|SLOW|FAIL|SIG[A-Z]+|TIMEOUT) |^ +PASS \[ *([3-9][0-9]|[0-9]{3,})\.|^test result|^error|^tools: .*(waiting|building|built in)' || true
}

# Why a stage failed: the output of the failed tests, compile errors, or else the end of the log.
explain() {
  local output
  output=$(awk '/^ +Summary / {lines = 400} /^error/ && lines < 12 {lines = 12} lines-- > 0' "$1" | head -400)
  printf -- '-- from %s\n' "$1"
  # A suite of scenarios has too much output.
  grep -A8 -F ' ... FAILED' "$1" | head -100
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
  rm -f "$logs/$stage.xml"
  # The stage is this script again, so that `timeout` can stop all of it.
  timeout --kill-after=60 "$limit" "$here/stages.sh" --only "$stage" >"$log" 2>&1 &
  child=$!
  tail --pid=$child -n +1 -s 0.5 -f "$log" 2>/dev/null | condensed
  wait $child || status=$?
  child=""
  took=$((SECONDS - begin))
  read -r passed failed <<<"$(count "$stage")"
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
  if has_tests "$stage"; then counted=", $passed passed, $failed failed"; fi
  printf '== %s %s: %d s (budget %d s%s)%s\n' "$stage" "$verdict" "$took" "$allowed" "$([ "$took" -le "$allowed" ] || echo ', OVER')" "$counted"
}

if [ "${1:-}" = --only ]; then
  stage=$2
  "run_$stage"
  exit
fi
[ $# -gt 0 ] || set -- format lint deny generated site build scripts tests
for stage in "$@"; do
  [ -n "$(budget "$stage")" ] || { echo "stages: unknown stage $stage (there are: format lint deny generated site build scripts tests unit integration e2e)" >&2; exit 2; }
done
for stage in "$@"; do run_stage "$stage"; done

allowed=$TOTAL_BUDGET_WARM
[ "$cache" = warm ] || allowed=$TOTAL_BUDGET_EMPTY
took=$(($(date +%s) - started))
printf '== all stages: %d s (budget %d s%s, %s cache)\n' "$took" "$allowed" "$([ "$took" -le "$allowed" ] || echo ', OVER')" "$cache"
printf '%d passed, %d failed\n' "$total_passed" "$total_failed"
[ "$total_failed" = 0 ]
