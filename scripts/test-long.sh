#!/usr/bin/env bash
# `make test-long`: runs the steps of scripts/long-steps.sh one at a time, records their results, and prints them as a table. A failed step does not
# stop the later ones.
#
#   scripts/test-long.sh                       the steps that have not yet passed on these sources
#   scripts/test-long.sh STEP ...              these steps, even if they have passed; patterns as in bash: 'sim-*'
#   scripts/test-long.sh --results [STEP ...]  only print the latest results
#   scripts/test-long.sh --record              copy the latest results into docs/results/test-long.tsv
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
. "$here/env.sh"

# A step that takes longer is marked in the table, and should be split.
BUDGET_SECONDS=1800
# A step is stopped at twice its budget, so that a slow machine still gets a result.
TIMEOUT_SECONDS=${QUORATE_STEP_TIMEOUT_SECONDS:-$((2 * BUDGET_SECONDS))}
# On an empty cache, a step's setup may build the workspace, Kubernetes and all clients.
SETUP_TIMEOUT_SECONDS=10800
# For a stopped step to remove its mounts and namespaces.
GRACE_SECONDS=60

logs=$QUORATE_CACHE/logs/long
# One line per run of a step: step, commit, result, seconds, seconds of setup, end time and, for some steps, the scope.
results=$logs/results.tsv
recorded=$here/../docs/results/test-long.tsv

latest_result() { [ ! -e "$results" ] || awk -v step="$1" '$1 == step {line = $0} END {print line}' "$results"; } # STEP

has_passed() { [[ $(latest_result "$1") == "$1"$'\t'"$QUORATE_COMMIT"$'\tpassed\t'* ]]; } # STEP

minutes() { [ -z "$1" ] || printf '%d:%02d' $(($1 / 60)) $(($1 % 60)); } # SECONDS

print_table() {
  local step commit result seconds setup ended
  row() { printf '| %-24s | %-15s | %-19s | %8s | %6s | %-20s |\n' "$@"; }
  row Step Commit Result Duration Setup Ended
  row | tr ' ' -
  for step in "${steps[@]}"; do
    IFS=$'\t' read -r _ commit result seconds setup ended _ <<<"$(latest_result "$step")"
    [ "$result" != passed ] || [ "$seconds" -le $BUDGET_SECONDS ] || result+=", over budget"
    row "$step" "$commit" "${result:-not run}" "$(minutes "$seconds")" "$(minutes "$setup")" "$ended"
  done
}

# For each step, keeps the newest result of this machine or of the file. A run that was interrupted, or had uncommitted changes, is no evidence.
record_results() {
  local merged
  merged=$(cat "$recorded" "$results" 2>/dev/null || true)
  awk -F'\t' 'NR == FNR {if ($2 ~ /^[0-9a-f]+$/ && $3 != "interrupted" && $6 >= ended[$1]) {ended[$1] = $6; line[$1] = $0}; next}
    {print ($1 in line) ? line[$1] : $1}' <(echo "$merged") <(echo "$all") >"$recorded"
}

# What the simulator, the chaos runs and the bit flips of a log have covered, from their summaries.
scope() { # LOG
  sed -nE 's/^([0-9]+ seeds from [0-9]+, [0-9.]+ simulated hours) in .*/\1/p
    s/^bit flips: //p
    s/.*chaos: ([0-9]+ members), .*(seed [0-9]+, [0-9]+ s): ([0-9]+ operations) .*; ([0-9]+ faults) .*/\1, \2: \3, \4/p' "$1" | paste -sd';' | sed 's/;/; /g'
}

# The process group of the running phase, which `timeout` leads.
group="" interrupted=""
trap 'interrupted=1; [ -z "$group" ] || kill -TERM -- "-$group" 2>/dev/null || true' INT TERM HUP

# Invariant: no process of the phase's group outlives this function, so none disturbs the next step.
run_phase() { # setup|run STEP TIMEOUT
  local status=0 deadline
  [ -z "$interrupted" ] || return 1
  timeout --kill-after=$GRACE_SECONDS "$3" "$here/long-steps.sh" "$1" "$2" </dev/null >>"$logs/$2.log" 2>&1 &
  group=$!
  [ -z "$interrupted" ] || kill -TERM $group
  wait $group || status=$?
  # After a timeout or an interrupt, a second signal would abort the cleanup.
  [ -n "$interrupted" ] || [ $status = 124 ] || kill -TERM -- "-$group" 2>/dev/null
  deadline=$((SECONDS + GRACE_SECONDS))
  while pgrep --pgroup $group --runstates D,R,S,T >/dev/null 2>&1 && [ $SECONDS -lt $deadline ]; do sleep 0.1; done
  kill -KILL -- "-$group" 2>/dev/null
  group=""
  return $status
}

run_step() { # STEP
  local log=$logs/$1.log start=$SECONDS result=passed setup seconds=0 covered
  echo "== $1 (log: $log)"
  # The previous log may have the seed of a failure.
  [ ! -e "$log" ] || mv "$log" "$logs/$1.previous.log"
  : >"$log"
  run_phase setup "$1" $SETUP_TIMEOUT_SECONDS || result="setup failed"
  setup=$((SECONDS - start)) start=$SECONDS
  if [ "$result" = passed ]; then
    run_phase run "$1" "$TIMEOUT_SECONDS" || result=failed
    seconds=$((SECONDS - start))
    [ $result = passed ] || [ $seconds -lt "$TIMEOUT_SECONDS" ] || result="timed out"
  fi
  [ -z "$interrupted" ] || result=interrupted
  covered=$(scope "$log")
  printf '%s\t%s\t%s\t%d\t%d\t%s\n' "$1" "$QUORATE_COMMIT" "$result" $seconds $setup "$(date -u +%FT%TZ)${covered:+$'\t'$covered}" >>"$results"
  grep --text --max-count=5 -iE 'seed[ =:]+[0-9]' "$log" || true
  if [ "$result" != passed ]; then
    grep --text -E '^test .* FAILED' "$log" || true
    tail -40 "$log"
  fi
  echo "== $1: $result after $seconds s (setup: $setup s)"
}

[[ $TIMEOUT_SECONDS =~ ^[1-9][0-9]*$ ]] || { echo "test-long: QUORATE_STEP_TIMEOUT_SECONDS must be a positive number" >&2; exit 2; }
only_results=""
if [ "${1:-}" = --results ]; then only_results=1; shift; fi
all=$("$here/long-steps.sh" list)
[ "$*" != --record ] || { record_results; exit; }
steps=()
for pattern in "${@:-*}"; do
  count=${#steps[@]}
  # shellcheck disable=SC2053  # a pattern on purpose
  for step in $all; do [[ $step != $pattern ]] || steps+=("$step"); done
  [ ${#steps[@]} -gt "$count" ] || { echo "test-long: unknown step '$pattern' (there are: ${all//$'\n'/ })" >&2; exit 2; }
done
[ -z "$only_results" ] || { print_table; exit; }

mkdir -p "$logs"
# The simulator and the chaos runs also write it to their logs of hours.
QUORATE_COMMIT=$(sources_id "${QUORATE_CLONE:-$here/..}")
export QUORATE_COMMIT
passed=0 failed=0
for step in "${steps[@]}"; do
  if [ $# = 0 ] && [ "$QUORATE_COMMIT" != unknown ] && has_passed "$step"; then
    echo "== $step: already passed on $QUORATE_COMMIT"
  else
    run_step "$step"
  fi
  if has_passed "$step"; then passed=$((passed + 1)); else failed=$((failed + 1)); fi
  [ -z "$interrupted" ] || { print_table; exit 130; }
done
print_table
echo "$passed passed, $failed failed"
[ $failed = 0 ]
