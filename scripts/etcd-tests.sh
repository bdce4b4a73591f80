#!/usr/bin/env bash
# Runs etcd's own end-to-end tests against Quorate, each in a separate network, and ends with a summary line in the format of cargo's test runner.
# e2e/clients/etcd-tests/except.txt lists the excluded tests, with reasons.
#
#   scripts/etcd-tests.sh [PATTERN]     all, or those whose names match (as in bash: 'TestCtlV3Auth*'), also where they are left out else
#
# $QUORATE_BIN selects another server, such as a real etcd, to check whether Quorate causes a failure.
# $QUORATE_ETCD_SUITES selects one of the suites common and e2e.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
. "$here/env.sh"

export TEST_SECONDS=100 # The longest takes 50 s on a busy machine.
PARALLEL=2              # Tests wait more than they work.

[ "$(id -u)" = 0 ] || { echo "etcd-tests: needs root, because each test has a network of its own: run it with sudo" >&2; exit 1; }
export tests="$QUORATE_CACHE/clients/etcd-tests"
[ -x "$tests/e2e.test" ] || { echo "etcd-tests: etcd's tests are missing: run 'scripts/setup.sh --for long'" >&2; exit 1; }
server=${QUORATE_BIN:-$(profile_dir dev)/quorate}
[ -x "$server" ] || { echo "etcd-tests: $server is missing: run 'scripts/cargo build -p quorate'" >&2; exit 1; }

work=$(mktemp -d)
export work
trap 'rm -rf "$work"' EXIT
mkdir "$work"/{bin,logs,tmp,tests}
ln -s "$(realpath "$server")" "$work/bin/etcd"
ln -s "$QUORATE_CACHE"/tools/bin/{etcdctl,etcdutl} "$work/bin/"
cp -r "$tests/fixtures" "$work/"
chmod -R u+w "$work/fixtures"

excepted() { # NAME
  local pattern rest
  while read -r pattern rest; do
    # shellcheck disable=SC2053  # a pattern on purpose
    case "$pattern" in "" | "#") ;; *) [[ $1 != $pattern ]] || return 0 ;; esac
  done <"$here/../e2e/clients/etcd-tests/except.txt"
  return 1
}

chosen() { # "SUITE NAME" of each test to run
  local suite name
  for suite in ${QUORATE_ETCD_SUITES:-common e2e}; do
    for name in $("$tests/$suite.test" -test.list . | grep ^Test); do
      if [ -n "$1" ]; then
        # shellcheck disable=SC2053  # a pattern on purpose
        [[ $name != $1 ]] || echo "$suite $name"
      else
        excepted "$name" || echo "$suite $name"
      fi
    done
  done
}

run_one() { # SUITE NAME
  local log="$work/logs/$1-$2" status=0 verdict=ok
  # Some tests leave a data directory in their working directory, and all look for the certificates next to that.
  mkdir -p "$work/tests/$2/here"
  ln -s "$work/fixtures" "$work/tests/$2/fixtures"
  cd "$work/tests/$2/here"
  E2E_TEST_MINIMAL=true TMPDIR="$work/tmp" timeout --kill-after=5 "$TEST_SECONDS" \
    unshare --net --pid --fork --mount-proc --kill-child sh -c 'ip link set lo up && exec "$@"' sh \
    "$tests/$1.test" -bin-dir "$work/bin" -test.v -test.run "^$2\$" >"$log" 2>&1 || status=$?
  if [ "$status" != 0 ]; then
    verdict=FAILED
  elif grep -q '^--- SKIP' "$log"; then
    verdict=ignored
  fi
  echo "test $1::$2 ... $verdict"
}
export -f run_one

chosen "${1:-}" | xargs -r -P "$PARALLEL" -n 2 bash -c 'run_one "$@"' run_one | tee "$work/verdicts"

[ -s "$work/verdicts" ] || { echo "etcd-tests: no test has a name like '${1:-*}'" >&2; exit 1; }

count() { grep -c " \.\.\. $1\$" "$work/verdicts" || true; }
failed=$(count FAILED)
if [ "$failed" != 0 ]; then
  echo "failures:"
  sed -n 's/^test \(.*\)::\(.*\) \.\.\. FAILED$/\1-\2/p' "$work/verdicts" | while read -r name; do
    printf -- '---- %s ----\n' "$name"
    # Without what the servers log, but for why they ended.
    grep -vE 'logger\.go|"level":"(debug|info|warn)"' "$work/logs/$name" | tail -30 | cut -c1-1000
  done
fi
printf 'test result: %s. %d passed; %d failed; %d ignored; 0 measured; 0 filtered out\n' \
  "$([ "$failed" = 0 ] && echo ok || echo FAILED)" "$(count ok)" "$failed" "$(count ignored)"
[ "$failed" = 0 ]
