#!/usr/bin/env bash
# Builds the third-party clients of the end-to-end tests once into the cache: Python environments, Go binaries that use etcd's own client, and the
# Node.js, Java and Rust clients. Also Azurite, the Azure Storage emulator for Node.js. Each is keyed by its inputs, and skipped if it exists.
#
#   scripts/clients.sh          those of `make test`
#   scripts/clients.sh --long   what only `make test-long` runs
#   scripts/clients.sh --matrix   the part of --long that scripts/client-matrix.sh needs
#   scripts/clients.sh --v2     the part of --long that the tests of the v2 API need
#   scripts/clients.sh --pictures   what draws the dashboard for `make pictures`
#   scripts/clients.sh --browser   Playwright, for scripts/site.sh
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
. "$here/env.sh"
. "$here/ready.sh"
source="$here/../e2e/clients"

key() { cat "$@" | sha256sum | cut -c1-12; }

link_as() { # LINK TARGET
  ln -sfn "$2" "$QUORATE_CACHE/clients/$1"
}

python_environment() { # NAME REQUIREMENTS
  local dir
  dir="$QUORATE_CACHE/clients-$1-$(key "$2")"
  if [ ! -e "$dir/ready" ]; then
    echo "clients: making the Python environment '$1'"
    rm -rf "$dir"
    python3 -m venv "$dir"
    "$dir/bin/pip" install --quiet --disable-pip-version-check -r "$2"
    touch "$dir/ready"
  fi
  link_as "$1" "$dir"
}

node_client() {
  local dir
  dir="$QUORATE_CACHE/clients-node-$(key "$source"/node/*.*)"
  if [ ! -e "$dir/scenario.js" ]; then
    echo "clients: building the client for Node.js"
    rm -rf "$dir"
    mkdir "$dir"
    cp "$source"/node/*.* "$dir/"
    (cd "$dir" && npm ci --ignore-scripts --no-audit --no-fund >/dev/null && node_modules/.bin/tsc)
  fi
  link_as node "$dir"
}

azurite() {
  local dir
  dir="$QUORATE_CACHE/clients-azurite-$(key "$source"/azurite/*)"
  if [ ! -e "$dir/ready" ]; then
    echo "clients: fetching Azurite"
    rm -rf "$dir"
    mkdir "$dir"
    cp "$source"/azurite/* "$dir/"
    (cd "$dir" && npm ci --ignore-scripts --no-audit --no-fund >/dev/null)
    touch "$dir/ready"
  fi
  link_as azurite "$dir"
}

go_clients() {
  local dir
  dir="$QUORATE_CACHE/clients-go-$(key "$source"/go/go.mod "$source"/go/go.sum "$source"/go/*.go "$source"/go/*/*.go)"
  if [ ! -x "$dir/longlived" ]; then
    echo "clients: building the Go clients"
    rm -rf "$dir.new"
    mkdir "$dir.new"
    (cd "$source/go" && tune_go && go build -o "$dir.new/" ./...)
    mv "$dir.new" "$dir"
  fi
  link_as go "$dir"
}

go_versions() { # One source file, built with each version of etcd's client, one at a time.
  local module version dir
  tune_go
  for module in "$source"/go-versions/*/; do
    version=$(basename "$module")
    dir="$QUORATE_CACHE/clients-go-$version-$(key "$module"/go.* "$source/go-versions/main.go")"
    if [ ! -e "$dir/ready" ]; then
      echo "clients: building the Go client $version"
      rm -rf "$dir"
      mkdir "$dir"
      cp "$module"/go.* "$source/go-versions/main.go" "$dir/"
      # The import path changed in 3.5.
      [ "$version" != 3.4 ] || sed -i 's,etcd/client/v3,etcd/clientv3,' "$dir/main.go"
      (cd "$dir" && nice go build -o client .)
      touch "$dir/ready"
    fi
    link_as "go-$version" "$dir"
  done
}

# Unpacks packages of the distribution, with the libraries that this machine lacks. Installing them would start and enable their services.
unpack() { # NAME PACKAGE...
  local dir apt package
  dir="$QUORATE_CACHE/clients-$1-$(key /etc/os-release)"
  if [ ! -e "$dir/ready" ]; then
    echo "clients: unpacking ${*:2}"
    rm -rf "$dir"
    mkdir -p "$dir"/apt/{lists,archives}/partial
    # With private package lists apt needs no root, and the system's lists may be stale or absent.
    apt=(apt-get -qq -o "Dir::State::Lists=$dir/apt/lists" -o "Dir::Cache=$dir/apt" -o Debug::NoLocking=true)
    "${apt[@]}" update
    "${apt[@]}" install --download-only --reinstall --no-install-recommends "${@:2}"
    for package in "$dir"/apt/archives/*.deb; do dpkg-deb --extract "$package" "$dir"; done
    rm -rf "$dir/apt"
    touch "$dir/ready"
  fi
  link_as "$1" "$dir"
}

proxies() {
  if command -v apt-get >/dev/null; then unpack proxies haproxy nginx; return; fi
  type haproxy nginx >/dev/null || { echo "clients: install HAProxy and nginx with your package manager" >&2; return 1; }
  mkdir -p "$QUORATE_CACHE/clients/proxies"
}

v2_clients() { # Debian 12 has etcd 3.4, the reference for the v2 API.
  local dir
  dir="$QUORATE_CACHE/clients-go-v2-$(key "$source"/go-v2/*)"
  [ -x "$dir/client" ] || (cd "$source/go-v2" && tune_go && go build -o "$dir/client" .)
  link_as go-v2 "$dir"
  unpack etcd-v2 etcd-server etcd-client
}

java_client() { # The jars; Java compiles the client itself when it runs it.
  local dir
  dir="$QUORATE_CACHE/clients-java-$(key "$source/java/pom.xml")"
  if [ ! -e "$dir/ready" ]; then
    echo "clients: fetching the client for Java"
    rm -rf "$dir"
    mkdir "$dir"
    mvn --quiet --batch-mode --file "$source/java/pom.xml" dependency:copy-dependencies "-DoutputDirectory=$dir"
    touch "$dir/ready"
  fi
  link_as java "$dir"
}

rust_client() {
  local dir
  dir="$QUORATE_CACHE/clients-rust-$(key "$source"/rust/Cargo.* "$source"/rust/src/*.rs)"
  if [ ! -x "$dir/scenario" ]; then
    echo "clients: building the client for Rust"
    rm -rf "$dir"
    mkdir "$dir"
    (cd "$source/rust" && env -u CARGO_BUILD_TARGET CARGO_TARGET_DIR="$dir/target" cargo build --quiet --locked)
    mv "$dir/target/debug/scenario" "$dir/"
    rm -rf "$dir/target"
  fi
  link_as rust "$dir"
}

etcd_tests() { # etcd's own end-to-end tests, and the certificates that they use
  local dir suite
  dir="$QUORATE_CACHE/clients-etcd-tests-$(key "$source"/etcd-tests/go.*)"
  if [ ! -x "$dir/e2e.test" ]; then
    echo "clients: building etcd's own tests"
    rm -rf "$dir"
    mkdir "$dir"
    cd "$source/etcd-tests"
    # Go's module cache is read-only, and so would the copy be.
    go mod download go.etcd.io/etcd/tests/v3
    cp -r --no-preserve=mode "$(go list -m -f '{{.Dir}}' go.etcd.io/etcd/tests/v3)/fixtures" "$dir/"
    for suite in common e2e; do
      go test -c -tags e2e -o "$dir/$suite.test" "go.etcd.io/etcd/tests/v3/$suite"
    done
  fi
  link_as etcd-tests "$dir"
}

kubeadm() { # It writes the manifests of a migration test.
  local dir=$QUORATE_CACHE/clients-kubeadm-1.34.3
  [ -x "$dir/kubeadm" ] || {
    take_ready "$dir" kubernetes-{server,node}=1.34.3 || { echo "clients: kubeadm needs micromamba and conda-forge" >&2; return 1; }
    find "$dir" -mindepth 1 ! -name kubeadm -delete
  }
  link_as kubeadm "$dir"
}

pictures() { # No client, but built alike. `make test-long` builds it, too, because that checks its types.
  local dir
  dir="$QUORATE_CACHE/clients-pictures-$(key "$source"/../pictures/*.*)"
  if [ ! -e "$dir/ready" ]; then
    echo "clients: building what draws the dashboard (some 2 minutes)"
    rm -rf "$dir"
    mkdir "$dir"
    cp "$source"/../pictures/*.* "$dir/"
    (cd "$dir" && npm ci --ignore-scripts --no-audit --no-fund --loglevel=error >/dev/null && npm run --silent build)
    touch "$dir/ready"
  fi
  link_as pictures "$dir"
}

mkdir -p "$QUORATE_CACHE/clients"
# One builder at a time; a second one waits and then finds everything built.
exec 9>"$QUORATE_CACHE/clients/.lock"
await_lock 9 clients

# At the same time, as most of it is waiting for registries.
if [ "${1:-}" = --pictures ]; then
  pictures &
elif [ "${1:-}" = --browser ]; then
  python_environment browser "$here/../site/requirements.txt" &
elif [ "${1:-}" = --matrix ]; then
  go_versions &
  proxies &
elif [ "${1:-}" = --v2 ]; then
  python_environment patroni "$source/patroni/requirements.txt" &
  v2_clients &
elif [ "${1:-}" = --long ]; then
  pictures &
  python_environment patroni "$source/patroni/requirements.txt" &
  java_client &
  rust_client &
  etcd_tests &
  kubeadm &
  v2_clients &
  go_versions &
  proxies &
else
  python_environment python "$source/python/requirements.txt" &
  node_client &
  azurite &
  go_clients &
fi
status=0
# Also when one has failed, so that none is left behind.
for job in $(jobs -p); do wait "$job" || status=1; done
[ "$status" = 0 ] || echo "clients: not all are built, see above" >&2
exit "$status"
