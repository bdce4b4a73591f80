//! Migrates Kubernetes and Patroni from a three-member etcd while they are in use. The scripts in this directory have the steps and checks.
//!
//! `QUORATE_ETCD_DIR` names a directory with another version of `etcd`.

use std::path::{Path, PathBuf};

use quorate_fixtures::sandbox;
use quorate_fixtures::trial::built;
use quorate_testkit::cached;

fn run(script: &str, programs: Option<PathBuf>) {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/programs/migration").join(script);
    let path: Vec<PathBuf> =
        std::env::var_os("QUORATE_ETCD_DIR").map(PathBuf::from).into_iter().chain(programs).collect();
    let dir = tempfile::tempdir().unwrap();
    println!("{}", sandbox::run(&script, dir.path(), &path).unwrap_or_else(|failure| panic!("{failure}")));
}

#[test]
fn kubernetes_moves_to_a_standby_without_a_failed_request_or_a_new_list() {
    run("kubernetes.sh", None);
}

#[test]
fn patroni_moves_to_a_standby_without_a_failover() {
    run("patroni.sh", Some(built("patroni/bin")));
}

#[test]
fn the_members_of_kubeadm_are_swapped_and_go_back_to_etcd_without_a_lost_write() {
    run("kubeadm.sh", Some(cached("clients/kubeadm")));
}

#[test]
fn the_members_of_kubeadm_are_replaced_one_at_a_time_in_both_directions_without_a_lost_write() {
    run("kubeadm-rolling.sh", Some(cached("clients/kubeadm")));
}

#[test]
fn kubernetes_runs_through_the_grpc_proxy_while_members_are_killed() {
    run("grpc-proxy.sh", None);
}
