//! Tests the messages of `quorate-local` when there is nothing to do or something is missing.

use std::fs;
use std::process::{Command, Output};

fn local(dir: &std::path::Path, arguments: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate-local"));
    command.args(arguments).arg("--state-dir").arg(dir).output().expect("the program was built for this test")
}

fn output_of(output: &Output) -> String {
    format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr))
}

#[test]
fn missing_binaries_are_named_with_the_command_that_builds_them() {
    let dir = tempfile::tempdir().unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate-local"));
    command.env("QUORATE_CACHE", dir.path()).arg("up").arg("--state-dir").arg(dir.path().join("cluster"));
    let output = command.output().unwrap();
    assert!(!output.status.success());
    let text = output_of(&output);
    assert!(text.contains("kube-apiserver is not in") && text.contains("run `make setup`"), "{text}");
    assert!(!dir.path().join("cluster").exists(), "nothing was begun");
}

#[test]
fn a_directory_without_a_cluster_has_no_status_and_nothing_to_take_down() {
    let dir = tempfile::tempdir().unwrap();
    let status = local(dir.path(), &["status"]);
    assert!(!status.status.success());
    assert!(output_of(&status).contains("quorate-local up"), "{}", output_of(&status));
    let down = local(dir.path(), &["down"]);
    assert!(down.status.success());
    assert!(output_of(&down).contains("no cluster"), "{}", output_of(&down));
    let kubectl = local(dir.path(), &["kubeconfig"]);
    assert!(!kubectl.status.success());
    assert!(output_of(&kubectl).contains("start one"), "{}", output_of(&kubectl));
}

#[test]
fn unrelated_files_are_neither_used_nor_deleted() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("thesis.tex");
    fs::write(&file, "42").unwrap();
    let up = local(dir.path(), &["up"]);
    assert!(!up.status.success());
    assert!(output_of(&up).contains("choose an empty folder"), "{}", output_of(&up));
    assert!(local(dir.path(), &["down"]).status.success());
    assert_eq!(fs::read_to_string(&file).unwrap(), "42");
}
