#!/usr/bin/env bash
# Builds the manual as a site into $QUORATE_CACHE/site, and checks its links. --browse also tests the site in Chromium.
#
#   scripts/site.sh [--browse]
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
. "$here/env.sh"
cd "$here/.."
case $* in "" | --browse) ;; *) sed -n 's/^#   \(scripts.*\)/usage: \1/p' "$0" >&2; exit 2 ;; esac

MDBOOK_LOG=warn python3 site/build.py "$QUORATE_CACHE/site"
[ $# = 1 ] || exit 0
scripts/clients.sh --browser
"$QUORATE_CACHE/clients/browser/bin/python" site/browse.py "$QUORATE_CACHE/site" "$QUORATE_CACHE/logs/site"
