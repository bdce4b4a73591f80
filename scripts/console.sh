#!/usr/bin/env bash
# Builds, checks and tests the web console's frontend (store/ctl/console). It works in a copy in the cache, so no node_modules enters the clone.
#
#   scripts/console.sh build DIRECTORY   writes the bundle to DIRECTORY
#   scripts/console.sh lint              runs the type checker, the linter and the formatter's check
#   scripts/console.sh format            formats the sources
#   scripts/console.sh test [ARGUMENT...]   runs the browser tests against the debug binaries; QUORATE_PICTURES=DIRECTORY also takes the screenshots
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
. "$here/env.sh"
source="$here/../store/ctl/console"
work="$QUORATE_CACHE/console-$(cat "$source"/package*.json | sha256sum | cut -c1-12)"

mkdir -p "$work"
exec 7>"$work.lock"
flock 7
rsync -rl --checksum --delete --exclude=/node_modules --exclude=/dist "$source/" "$work/"
if [ ! -e "$work/node_modules/.ready" ]; then
  echo "console: installing the packages" >&2
  (cd "$work" && npm ci --ignore-scripts --no-audit --no-fund --loglevel=error >/dev/null && touch node_modules/.ready)
fi
run() { (cd "$work" && npm run --silent "$@" 7>&-); }

case "${1:-}" in
  build) rm -rf "$work/dist" && run build && rsync -r --checksum --delete "$work/dist/" "$2/" ;;
  lint) run lint ;;
  format) run format && rsync -r --checksum "$work"/{src,tests,*.mjs} "$source/" ;;
  test) QUORATE_BIN_DIR=${QUORATE_BIN_DIR:-$CARGO_TARGET_DIR/debug} run test -- "${@:2}" ;;
  *) echo "usage: scripts/console.sh build DIRECTORY | lint | format | test [ARGUMENT...]" >&2; exit 2 ;;
esac
