#!/usr/bin/env bash
# Tests scripts/test-long.sh and env.sh with stand-in steps, and that the real steps select what `make test` leaves to them. Part of `make test`.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
root=$(dirname "$here")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
unset QUORATE_CLONE QUORATE_STEP_TIMEOUT_SECONDS "${!GIT_@}"
export GIT_CONFIG_GLOBAL=/dev/null GIT_CEILING_DIRECTORIES=$work

fail() { echo "$*"; exit 1; }
commit() { git add --all && git -c user.name=test -c user.email=test@localhost commit --quiet --allow-empty --message test; }

# Enters a new clone with the steps one, two and three. A phase of a step runs the file ../PHASE-STEP, if there is one.
enter_clone() { # DIRECTORY
  export QUORATE_CACHE=$1/cache
  mkdir -p "$1/clone/scripts"
  cd "$1/clone"
  cp "$here"/{test-long,env}.sh scripts/
  cat >scripts/long-steps.sh <<'STEPS'
#!/usr/bin/env bash
[ "$1" != list ] || exec printf '%s\n' one two three
[ "$1" != run ] || echo "$2" >>../ran
[ ! -e "../$1-$2" ] || . "../$1-$2"
STEPS
  chmod +x scripts/long-steps.sh
  git -c init.defaultBranch=main init --quiet
  commit
}

expect_run() { # EXIT-STATUS STEPS-THAT-RUN [ARGUMENT ...]
  local status=0
  : >../ran
  scripts/test-long.sh "${@:3}" >../output 2>&1 || status=$?
  [ "$status: $(xargs <../ran)" = "$1: $2" ] || fail "expected '$1: $2', found '$status: $(xargs <../ran)': $(<../output)"
}
expect_output() { grep -qE "$1" ../output || fail "expected '$1' in: $(<../output)"; }
expect_row() { expect_output "^\| $1 +\| $2 +\| $3 +\|"; } # STEP COMMIT RESULT

case_a_run_continues_after_a_failure_and_the_next_resumes_with_it() {
  echo 'echo the cause; exit 1' >../run-two
  expect_run 1 "one two three"
  expect_row two "$(git rev-parse --short=8 HEAD)" failed
  expect_output '^the cause$'
  expect_output '^2 passed, 1 failed$'
  rm ../run-two
  expect_run 0 two
  expect_run 0 ""
  commit
  expect_run 0 "one two three"
}

case_named_steps_always_run_and_show_their_seed() {
  echo 'echo first seed 42' >../run-two
  expect_run 0 two two
  expect_run 0 "two three" 't*'
  expect_output '^first seed 42$'
  expect_run 0 "" --results
  expect_row one "" "not run"
}

case_an_unknown_step_is_rejected_before_any_runs() {
  expect_run 2 "" one four
  expect_output "unknown step 'four' .*one two three"
}

case_a_step_does_not_run_after_its_setup_failed() {
  echo 'exit 1' >../setup-one
  expect_run 1 "two three"
  expect_row one '\w+' "setup failed"
}

case_a_timeout_stops_a_step_with_its_children() {
  echo 'flock ../lock sleep 100 & wait' >../run-one
  QUORATE_STEP_TIMEOUT_SECONDS=2 expect_run 1 one one
  expect_row one '\w+' "timed out"
  flock --timeout 10 ../lock true || fail "a child is still running"
}

case_an_interrupted_run_resumes_with_the_interrupted_step() {
  local status=0
  mkfifo ../started
  echo 'echo >../started; exec sleep 100' >../run-two
  scripts/test-long.sh >../output 2>&1 &
  read -r -t 60 <>../started
  kill $!
  wait $! || status=$?
  [ $status = 130 ] || fail "exit status $status"
  expect_row two '\w+' interrupted
  rm ../run-two
  expect_run 0 "two three"
}

case_results_of_a_dirty_tree_count_only_for_the_same_changes() {
  expect_run 0 "one two three"
  for file in untracked untracked scripts/env.sh; do
    echo "# changed" >>$file
    expect_run 0 "one two three"
    expect_row one '\w+\+\w+' passed
  done
  touch scripts/*
  expect_run 0 ""
}

case_sources_without_a_commit_never_resume() {
  rm -rf .git
  for _ in 1 2; do expect_run 0 "one two three"; done
}

case_the_record_keeps_the_newest_complete_result_of_a_commit_with_its_scope() {
  local file=docs/results/test-long.tsv
  mkdir -p docs/results
  printf '%s\t0123abcd\tpassed\t1\t1\t%s-01-01T00:00:00Z\n' one 2000 two 2999 removed 2000 >$file
  commit
  cat >../run-one <<'RUN'
echo '30 seeds from 7, 0.40 simulated hours in 1.0 s on 2 threads (9 simulated seconds a second and thread), no violation'
echo 'test a ... chaos: 3 members, TLS, seed 8, 60 s: 900 operations (1 done; 2 of all) to revision 5; 12 faults (kill 12); slowest recovery 1.0 s; 0 violations'
RUN
  echo 'exit 1' >../run-two
  expect_run 1 "one two" one two
  touch uncommitted
  expect_run 0 "one three" one three
  expect_run 0 "" --record
  cut -f1-3,7 $file | tr '\t' '|' | diff - <(printf '%s\n' \
    "one|$(git rev-parse --short=8 HEAD)|passed|30 seeds from 7, 0.40 simulated hours; 3 members, seed 8, 60 s: 900 operations, 12 faults" 'two|0123abcd|passed' three)
}

case_the_record_lists_every_step() {
  diff <(cut -f1 "$root/docs/results/test-long.tsv") <("$here/long-steps.sh" list) || fail "run 'make record-test-long'"
}

case_every_long_test_target_and_chart_scenario_has_a_step() {
  local targets
  targets=$(grep -oP '^not binary\(/\^\(\K[^)]+' "$root/.config/nextest.toml")
  for name in ${targets//|/ }; do
    grep -qE "^  step .*--test $name\b" "$here/long-steps.sh" || fail "no step runs --test $name"
  done
  for name in $(grep -oP '^scenario_\K\w+' "$here/test-etcd-chart-live.sh"); do
    grep -qE "^  step .*chart-live.sh.* $name\b" "$here/long-steps.sh" || fail "no step runs the chart's scenario $name"
  done
}

case_every_long_scenario_of_the_operator_has_a_step() {
  local dir=$root/e2e/tests/operator_lifecycle filters names
  filters=$(grep -oP '(^MAIN=|^  step .* scenarios (\$MAIN,)?)\K.*' "$here/long-steps.sh" | tr , '\n')
  names=$(find "$dir" -name '*.rs' -exec sed -n '/^    if .*QUORATE_TEST_LONG/,/^    }/p; /^pub fn scenarios/,/^}/p' {} + | grep -oE '"[a-z]+(_[a-z0-9]+){3,}"')
  if grep -vF "$filters" <<<"$names"; then fail "add these scenarios to a step in scripts/long-steps.sh"; fi
  for filter in $filters; do grep -rqE "\"\w*$filter\w*\"," "$dir" || fail "no scenario matches $filter"; done
}

case_only_the_quick_demo_links_the_prebuilt_rocksdb() {
  library() { env -u QUORATE_DEMO_PROFILE -u QUORATE_ROCKSDB "$@" bash -c '. scripts/env.sh && echo "$ROCKSDB_LIB_DIR"'; } # VARIABLE=VALUE ...
  local compiled
  compiled=$(library)
  mkdir -p "$compiled-prebuilt"
  [ "$(library QUORATE_DEMO_PROFILE=quick)" = "$compiled-prebuilt" ]
  [ "$(library)" = "$compiled" ]
  [ "$(library QUORATE_DEMO_PROFILE=release)" = "$compiled" ]
  [ "$(library QUORATE_DEMO_PROFILE=quick QUORATE_ROCKSDB=source)" = "$compiled" ]
  if library QUORATE_ROCKSDB=prebuilt; then fail "QUORATE_ROCKSDB=prebuilt was accepted"; fi
}

# In the format that scripts/stages.sh counts.
echo "     Running test-long-runner"
passed=0 failed=0
set +e # In a condition, the cases would ignore `set -e`.
for name in $(compgen -A function case_); do
  (set -e; enter_clone "$work/$name"; "$name") >"$work/log" 2>&1
  if [ $? = 0 ]; then
    passed=$((passed + 1))
    echo "test ${name#case_} ... ok"
  else
    failed=$((failed + 1))
    printf 'test %s ... FAILED\nerror: %s\n' "${name#case_}" "$(<"$work/log")"
  fi
done
echo "test result: $([ $failed = 0 ] && echo ok || echo FAILED). $passed passed; $failed failed; finished in ${SECONDS}s"
[ $failed = 0 ]
