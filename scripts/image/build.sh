#!/usr/bin/env bash
# Builds the binaries of the images. A stage of the Dockerfile; scripts/image.sh runs it on this machine.
#
#   scripts/image/build.sh dev|quick|release [--with PROGRAM]... [NAME...]
#
# NAMEs are images, by default quorate and quorate-operator. A PROGRAM of the workspace is built at the same time: cargo enables different features for
# a different selection of packages, so a separate build would recompile most shared dependencies.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
. "$here/programs.sh"

usage() { sed -n 's/^#   \(scripts.*\)/usage: \1/p' "$0" >&2; exit 2; }

case ${1-} in dev | quick | release) profile=$1; shift ;; *) usage ;; esac
programs=() names=()
while [ $# -gt 0 ]; do
  case $1 in
    --with) programs+=("${2-}"); shift 2 || usage ;;
    -*) usage ;;
    *) names+=("$1"); shift ;;
  esac
done
[ ${#names[@]} -gt 0 ] || names=(quorate quorate-operator)
for name in "${names[@]}"; do
  found=$(image_programs "$name")
  # shellcheck disable=SC2206  # words on purpose
  programs+=($found)
done

selection=()
for program in "${programs[@]}"; do
  # Each binary is named after its package, except this one.
  selection+=(-p "${program/#quorate-local/quorate-e2e}" --bin "$program")
done
# The tests use the dev profile: build exactly their selection, since any other would recompile much of it.
[ "$profile" != dev ] || selection=(--workspace --bins)
cd "$here/../.."
scripts/cargo build --profile "$profile" "${selection[@]}"
