//! Tests the Helm chart: its rendered output with and without values, compared with `config/` and `crds/`, and a
//! release in a real Kubernetes from installation to removal. Also tests the kustomize bases.
//!
//! With QUORATE_TEST_LONG=1 (`make test-long`) a release also adopts the objects that the manifests installed, and is
//! upgraded and rolled back.

mod cluster;
mod helm;
mod installed;
mod kustomized;
mod rendered;

use std::process::ExitCode;

use futures::FutureExt;
use helm::Helm;
use quorate_e2e::scenario::Runner;

#[tokio::main]
async fn main() -> ExitCode {
    let mut runner = Runner::from_arguments();
    let helm = match Helm::find() {
        Ok(helm) => helm,
        Err(error) => {
            eprintln!("{error}");
            return ExitCode::FAILURE;
        }
    };
    runner.run("helm_finds_nothing_to_complain_about", rendered::lint(&helm).boxed()).await;
    runner.run("without_values_the_chart_is_what_config_holds", rendered::beside_config(&helm).boxed()).await;
    runner.run("every_value_reaches_the_object_it_is_for", rendered::with_values(&helm).boxed()).await;
    runner.run("monitoring_is_what_config_holds_and_the_cluster_takes", rendered::monitoring(&helm).boxed()).await;
    runner.run("an_upgrade_keeps_the_names_that_a_release_always_had", rendered::names(&helm).boxed()).await;
    runner.run("the_chart_keeps_the_definition_where_the_operator_may_not", rendered::protection(&helm).boxed()).await;
    runner.run("wrong_values_are_refused_and_named", rendered::wrong_values(&helm).boxed()).await;
    runner.run("the_cluster_chart_renders_a_valid_cluster_and_its_users", cluster::rendered(&helm).boxed()).await;
    runner.run("the_bases_are_what_kubectl_applies", kustomized::bases().boxed()).await;
    runner.run("a_base_is_named_by_its_url_and_changed", kustomized::remote().boxed()).await;
    let release = "a_release_runs_clusters_and_leaves_them_when_it_goes";
    runner.run(release, installed::from_install_to_uninstall(&helm).boxed()).await;
    if quorate_testkit::is_long_run() {
        let taken_over = "a_release_takes_over_from_the_manifests_and_is_upgraded_and_rolled_back";
        runner.run(taken_over, installed::from_manifests_to_rollback(&helm).boxed()).await;
    }
    runner.finish()
}
