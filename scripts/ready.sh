# Sourced by the scripts that build third-party binaries: conda-forge has some of them prebuilt. That needs micromamba, which may not be installed, so
# each can also be built from source.

# Installs packages, and keeps only their binaries. Fails if micromamba is missing, or if these versions do not exist for this machine.
take_ready() { # FOLDER PACKAGE=VERSION ...
  local folder=$1 work=$1.part said
  shift
  command -v micromamba >/dev/null || return 1
  rm -rf "$work" && mkdir -p "$work"
  if timeout 300 micromamba create --yes --quiet --root-prefix "$work/root" --prefix "$work/all" --override-channels --channel conda-forge --no-deps \
    "$@" >"$work/log" 2>&1 && [ -d "$work/all/bin" ]; then
    rm -rf "$folder" && mkdir -p "${folder%/*}" && mv "$work/all/bin" "$folder"
    rm -rf "$work"
    return
  fi
  said=$(grep -v '^ *$' "$work/log" | tail -1)
  echo "conda-forge gave no $* (${said:-within 300 s}), so it is built here"
  rm -rf "$work"
  return 1
}
