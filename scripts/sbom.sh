#!/usr/bin/env bash
# Prints a CycloneDX SBOM of the crates that are linked into a binary, for QUORATE_ARCH (scripts/env.sh). Bundled C and C++ code appears as its crate,
# such as librocksdb-sys. Shared system libraries are not listed.
#
#   scripts/sbom.sh quorate|quoratectl|quorate-operator
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
[ $# = 1 ] || { sed -n 's/^#   \(scripts.*\)/usage: \1/p' "$0" >&2; exit 2; }
cd "$here/.."

# Lines are "NAME vVERSION|LICENCE", the binary's first. Crates of this repository have a path after the version, and no package URL.
crates=$(scripts/cargo tree --quiet --locked --edges normal,no-proc-macro --prefix none --no-dedupe --format '{p}|{l}' -p "$1")
awk -F'|' '
  function component(type, words, version, text) {
    split($1, words, " ")
    version = substr(words[2], 2)
    gsub(/ *\/ */, " OR ", $2) # Old crates write MIT/Apache-2.0.
    text = sprintf("{\"type\": \"%s\", \"name\": \"%s\", \"version\": \"%s\"", type, words[1], version)
    if ($2 != "") text = text sprintf(", \"licenses\": [{\"expression\": \"%s\"}]", $2)
    sub(/\+/, "%2B", version)
    return text (words[3] == "" ? sprintf(", \"purl\": \"pkg:cargo/%s@%s\"", words[1], version) : "") "}"
  }
  NR == 1 {
    print "{\"bomFormat\": \"CycloneDX\", \"specVersion\": \"1.5\", \"version\": 1,"
    printf " \"metadata\": {\"component\": %s},\n \"components\": [", component("application")
  }
  NR > 1 && !seen[$1]++ {printf "%s\n  %s", (NR > 2 ? "," : ""), component("library")}
  END {print "\n]}"}' <<<"$crates"
