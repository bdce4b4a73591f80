#!/usr/bin/env bash
# The steps of `make test-long`, for scripts/test-long.sh. Each should take at most 30 minutes after its setup, and depends on no other step.
#
#   scripts/long-steps.sh list | setup STEP | run STEP
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
. "$here/env.sh"
cd "$here/.."
export CARGO_TERM_COLOR=never RUST_BACKTRACE=1

# The scenarios that create the cluster `main`, for those that use it.
MAIN=one_member_is_founded,one_member_grows_to_three

# Each row has a name, the functions need_* of its setup, and a command. Rows with the same command differ in their random seeds.
steps() {
  step sim-three              simulator            scripts/sim.sh --seeds 3000
  step sim-five               simulator            scripts/sim.sh --seeds 500 --members 5
  step sim-distant            simulator            scripts/sim.sh --seeds 2000 --distance-ms 30
  step sim-standby            simulator            scripts/sim.sh --seeds 1000 --standby
  step sim-group              simulator            scripts/sim.sh --seeds 20000 --group
  step backup-model-1         ""                   long_test --test model
  step backup-model-2         ""                   long_test --test model
  step backup-commands        servers              long_test --test server -- backup_model::
  step operator-model         ""                   long_test --lib -- plan::model::disruptions
  step access-model           ""                   long_test --lib -- plan::model::restores users::model
  step large-requests         servers              long_test --test cluster -- any_number_of_keys
  step tracing                servers,collector    long_test --test streams -- traces::
  step crash                  servers              long_test --test crash
  step storage-faults-1       servers              long_test --test cluster -- self_repair::matrix
  step storage-faults-2       servers              long_test --test cluster -- self_repair::matrix
  step storage-faults-3       servers              long_test --test cluster -- self_repair::matrix
  step storage-faults-4       servers              long_test --test cluster -- self_repair::matrix
  step bit-flips              servers              long_test --test cluster -- self_repair::bit_flips
  step released               servers,released     long_test --test cluster -- released::
  step chaos                  servers              long_test --test chaos -- members_restarted five_members_keep_every_promise
  step chaos-five             servers              chaos_run --seconds=900 --members=5
  step chaos-distant          servers              chaos_run --seconds=900 --distance-ms=100
  step standby-chaos-1        servers              long_test --test cluster -- standby::chaos
  step standby-chaos-2        servers              long_test --test cluster -- standby::chaos
  step mixed-3.5              servers,old_etcd     mixed QUORATE_TEST_ETCD=etcd-3.5 ""
  step mixed-3.6              servers,old_etcd     mixed QUORATE_TEST_ETCD=etcd-3.6 ""
  step mixed-responses-3.5    servers,old_etcd     mixed_responses etcd-3.5
  step mixed-responses-3.6    servers,old_etcd     mixed_responses etcd-3.6
  step mixed-responses-3.7    servers              mixed_responses etcd
  step mixed-faults-3.5       servers,old_etcd     mixed_faults etcd-3.5
  step mixed-faults-3.6       servers,old_etcd     mixed_faults etcd-3.6
  step mixed-faults-3.7       servers              mixed_faults etcd
  step mixed-chaos-one-etcd   servers              mixed QUORATE_MIXED_ETCD=1 chaos
  step mixed-chaos-two-etcd   servers              mixed QUORATE_MIXED_ETCD=2 chaos
  step mixed-chaos-moving     servers              mixed QUORATE_TEST_ETCD=etcd chaos
  step alerts                 tools                long_test --test alerts
  step bench-workloads        servers              long_test --test soak -- a_run_shows_both_servers
  step bench-soak             servers              long_test --test soak -- --skip a_run_shows_both_servers
  step bench-scale            tools,kwok           long_test --test scale
  step harness-nodes          images               long_test --test one_node --test three_nodes
  step harness-cleanup        images               long_test --test interrupted --test up_and_down
  step undo                   images               long_test --test undo
  step operator-lifecycle     images               cargo_test --test operator_lifecycle
  step operator-upgrade       images               scenarios members_go_to_the_next_version,a_standby_is_promoted
  step operator-released      released_images      scenarios a_released_cluster
  step operator-outages       images               scenarios $MAIN,after_its_node_was_deleted,a_hibernated_cluster,each_alert_of_the_operator
  step operator-recovery      images               scenarios a_majority_is_lost,rebound_volumes,restored_from_copies
  step operator-corruption    images               scenarios $MAIN,on_its_pvc
  step operator-backups       images               scenarios a_namespace_that_lost_everything,backups_
  step operator-team          images,cert_manager  scenarios team_
  step operator-access        images               scenarios access_survives
  step access-chaos-1         images               scenarios access_chaos
  step access-chaos-2         images               scenarios access_chaos
  step operator-false-alerts  images               scenarios no_alert_fires
  step operator-platform      images               scenarios admission_may_adjust,nine_members_run,preferred_zone
  step operator-evictions     images               scenarios deleted_pvc,evictions_during,members_are_moved_apart
  step operator-lost-nodes    images               scenarios two_of_five_on,a_scale_in_finishes
  step operator-chaos-1       images               scenarios chaos_loses_no_write
  step operator-chaos-2       images               scenarios chaos_loses_no_write
  step operator-idle          images,operator      long_test --test quiet
  step operator-chart         images               long_test --test chart
  step operator-gitops        images,gitops        long_test --test gitops
  step etcd-chart-procedures  extras,tools         scripts/test-etcd-chart-live.sh install takeover tls
  step etcd-chart-parents     extras,tools         scripts/test-etcd-chart-live.sh milvus apisix mayastor
  step migration              extras,tools         long_test --test programs -- migration::
  step kubeadm                kubeadm              scripts/test-kubeadm.sh
  step clients                extras,tools         long_test --test programs -- --skip migration::
  step client-matrix          extras,servers       scripts/client-matrix.sh
  step etcd-tests-common      extras,servers       env QUORATE_ETCD_SUITES=common scripts/etcd-tests.sh
  step etcd-tests-e2e         extras,servers       env QUORATE_ETCD_SUITES=e2e scripts/etcd-tests.sh
  step console                extras,servers       scripts/console.sh test
  step site                   extras               scripts/site.sh --browse
  step semver                 ""                   scripts/semver.sh
  step cross-packages         extras,cross         scripts/cross-packages.sh
  step release                extras,tools,cross   scripts/test-release.sh
  step dockerfile-server      extras               env QUORATE_DOCKERFILE_TARGETS=quorate scripts/test-dockerfile.sh
  step dockerfile-operator    extras               env QUORATE_DOCKERFILE_TARGETS=quorate-operator scripts/test-dockerfile.sh
  step cgroup-v2-host         extras,images        cgroup_v2 host
  step cgroup-v2-container    extras,images        cgroup_v2 container
  step cgroup-v2-slow-disk    extras,images        cgroup_v2 slow-disk
  step cargo-install          ""                   scripts/cargo-install.sh
}

# The clone's script, because it also writes the clone's cargo configuration.
setup_for() { "${QUORATE_CLONE:-.}/scripts/setup.sh" --for "$1" --no-tools; }

need_simulator() { cargo build --profile sim -p quorate-sim; }
need_servers() {
  setup_for test
  scripts/tools.sh etcd etcdctl versitygw fake-gcs-server
  cargo build --workspace --bins
}
# Including the pinned Kubernetes, built from source.
need_tools() { need_servers; scripts/tools.sh; }
need_images() { need_tools; scripts/image.sh --profile dev --output "$QUORATE_CACHE/images-dev"; }
need_old_etcd() { scripts/tools.sh etcd-3.5 etcd-3.6; }
need_released() { scripts/released.sh 3559fd1b de479461; }
need_released_images() { need_servers; scripts/tools.sh --ready; scripts/released.sh --images de479461; }
need_kubeadm() { need_extras; need_tools; need_old_etcd; }
need_collector() { scripts/tools.sh otelcol; }
need_kwok() { scripts/tools.sh kwok; }
need_cert_manager() { scripts/tools.sh cert-manager; }
need_gitops() { need_cert_manager; scripts/tools.sh source-controller kustomize-controller; }
# The packages and third-party clients that `make test` does not use.
need_extras() { setup_for long; }
# These two compile exactly what the step will ask cargo for.
need_operator() { scripts/image/build.sh release --with quorate-image quorate-operator; }
need_cross() {
  local arch name
  for arch in amd64 arm64; do
    QUORATE_ARCH=$arch setup_for run
    for name in quorate quorate-operator; do QUORATE_ARCH=$arch scripts/image.sh --profile quick --output "$QUORATE_CACHE/images-quick-$arch" $name; done
  done
}

# Only compiles during the setup. Selects the whole workspace, because one package alone would rebuild its dependencies with other features.
cargo_test() { # ARGUMENT ...
  if [ "$phase" = setup ]; then cargo test --workspace --no-run "$@"; return; fi
  output=$(mktemp)
  trap 'rm -f "$output"' EXIT
  # tee ignores the signal, so that a stopped test can still print while it cleans up.
  RUST_TEST_NOCAPTURE=1 cargo test --workspace --no-fail-fast "$@" | (trap '' TERM && exec tee "$output")
  grep -q '^test result: ok\. [1-9]' "$output" || { echo "error: no test matches: $*"; return 1; }
}
long_test() { QUORATE_TEST_LONG=1 cargo_test "$@"; }
scenarios() { long_test --test operator_lifecycle -- "$1"; } # PARTS-OF-NAMES
mixed() { export "${1?}" && long_test --test cluster -- "mixed::$2"; } # VARIABLE=VALUE MODULE
mixed_responses() { QUORATE_TEST_ETCD=$1 long_test --test differential_mixed; } # ETCD
chaos_run() { "$(profile_dir dev)/quorate-chaos" run --quiet "$@"; }
mixed_faults() { # ETCD
  local count
  for count in 1 2; do
    chaos_run --seconds=600 --etcd="$QUORATE_CACHE/tools/bin/$1" --etcd-members=$count
  done
}
cgroup_v2() { scripts/cgroup-v2.sh "$(profile_dir dev)" "$QUORATE_CACHE/images-dev" "$1"; }

step() { # NAME NEEDS COMMAND ...
  local need
  case "$phase $selected" in
    "list ") echo "$1" ;;
    "setup $1")
      for need in ${2//,/ }; do "need_$need"; done
      case $3 in cargo_test | long_test | scenarios | mixed | mixed_responses) "${@:3}" ;; esac
      exit
      ;;
    "run $1") "${@:3}"; exit ;;
  esac
}

phase=${1:-} selected=${2:-}
steps
[ "$*" = list ] || { sed -n 's/^#   \(scripts.*\)/usage: \1/p' "$here/long-steps.sh" >&2; exit 2; }
