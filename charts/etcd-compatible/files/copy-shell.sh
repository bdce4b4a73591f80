# shellcheck shell=bash
# Runs in etcd's image, which has bash for Bitnami's scripts. The images of Quorate and kubectl have no shell, so they run this copy.
set -euo pipefail
cp "$BASH" /takeover/bash
for word in $(LD_TRACE_LOADED_OBJECTS=1 "$BASH"); do
  case $word in
    */ld-linux*) cp "$word" /takeover/loader ;;
    /*) cp "$word" /takeover/ ;;
  esac
done
