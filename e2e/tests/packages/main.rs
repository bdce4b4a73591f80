//! Quorate on machines without a clone: the output of `make packages` is installed, upgraded and removed under a real
//! systemd, unpacked, and run as docker compose runs it.
#![allow(clippy::unwrap_used)] // clippy's allow-unwrap-in-tests does not reach files in tests/

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use quorate_e2e::crash::process::server_binary;
use quorate_e2e::kubernetes::{Cgroup, workspace_program};
use quorate_harness::{Identity, tie};
use serde_yaml::Value;

/// Far above what any script takes on a busy machine.
const SECONDS_MAX: &str = "600";

/// The absolute path of this file in the repository.
fn source(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path)
}

/// Runs a command that must succeed, and returns its output.
fn run(command: &mut Command) -> String {
    let Output { status, stdout, stderr } = tie(command).stdin(Stdio::null()).output().unwrap();
    let (output, wrong) = (String::from_utf8_lossy(&stdout), String::from_utf8_lossy(&stderr));
    assert!(status.success(), "{command:?}: {status}; it said:\n{output}\n{wrong}");
    output.into_owned()
}

/// Packs the binaries that were built for this test.
fn pack(version: &str, output: &Path) {
    let server = server_binary().unwrap();
    let mut command = Command::new(source("scripts/packages.sh"));
    command.args(["--quick", "--version", version, "--programs"]).arg(server.parent().unwrap());
    run(command.arg("--output").arg(output));
}

/// All processes that a test starts under a private systemd; they are killed when this value is dropped.
struct Group(Cgroup);

impl Group {
    fn create() -> Group {
        let group = Group(Cgroup::named(&Identity::own().name("quorate-packages", "system")));
        group.0.create().unwrap();
        group
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        if let Err(error) = self.0.kill().and_then(|()| self.0.remove()) {
            eprintln!("the processes of this test were not cleared away: {error}");
        }
    }
}

#[test]
fn packages_run_a_member_whose_data_stay_until_they_are_purged() {
    let dir = tempfile::tempdir().unwrap();
    pack("1.0.0-rc.1", &dir.path().join("old"));
    pack("1.0.0", &dir.path().join("new"));
    fs::copy(source("e2e/tests/packages/installed.sh"), dir.path().join("installed.sh")).unwrap();
    fs::copy(quorate_e2e::kubernetes::cache_dir().join("tools/bin/etcdutl"), dir.path().join("etcdutl")).unwrap();
    let group = Group::create();
    let mut command = Command::new("bash");
    command.arg(source("e2e/tests/packages/boot.sh")).arg(dir.path()).arg("installed.sh").args(group.0.entries());
    let status = tie(&mut command).stdin(Stdio::null()).status().unwrap();
    let output = fs::read_to_string(dir.path().join("output")).unwrap_or_default();
    assert!(status.success() && output.ends_with("all of it holds\n"), "{status}; it said:\n{output}");
}

/// The checksum file in a directory of packages.
fn checksums(packages: &Path) -> PathBuf {
    let mut files = fs::read_dir(packages).unwrap().map(|entry| entry.unwrap().path());
    files.find(|path| path.extension().is_some_and(|end| end == "sha256")).unwrap()
}

#[test]
fn the_tarball_holds_working_binaries_with_their_licence_and_manual() {
    let dir = tempfile::tempdir().unwrap();
    let [first, second] = ["first", "second"].map(|name| {
        let output = dir.path().join(name);
        pack("1.2.3", &output);
        checksums(&output)
    });
    assert_eq!(fs::read_to_string(&first).unwrap(), fs::read_to_string(second).unwrap(), "of the same programs");
    let packages = first.parent().unwrap();
    run(Command::new("sha256sum").args(["--check", "--strict"]).arg(&first).current_dir(packages));

    let name = first.file_stem().unwrap().to_str().unwrap();
    run(Command::new("tar").arg("-xzf").arg(format!("{name}.tar.gz")).current_dir(packages));
    let unpacked = packages.join(name);
    let version = run(Command::new(unpacked.join("quorate")).arg("--version"));
    assert!(version.starts_with("etcd Version: 3."), "{version}");
    assert!(run(Command::new(unpacked.join("quoratectl")).arg("version")).starts_with("quoratectl version: "));
    for page in ["README.md", "LICENSE", "CHANGELOG.md", "docs/install.md", "config/monitoring/alerts.yaml"] {
        assert_eq!(fs::read(unpacked.join(page)).unwrap(), fs::read(source(page)).unwrap(), "{page}");
    }
    assert_eq!(dead_links(&unpacked), [""; 0]);
    let licences = fs::read_to_string(unpacked.join("third-party-licences.txt")).unwrap();
    for holder in ["The LevelDB Authors", "Yann Collet", "The Rust Project Developers"] {
        assert!(licences.contains(holder), "{holder}");
    }
}

/// The links in the pages below this directory that lead to no file.
fn dead_links(dir: &Path) -> Vec<String> {
    let mut dead = Vec::new();
    for page in run(Command::new("find").arg(dir).args(["-name", "*.md"])).lines().map(Path::new) {
        let text = fs::read_to_string(page).unwrap();
        let links = text.split("](").skip(1).filter_map(|rest| rest.split([')', '#']).next());
        let is_dead = |link: &&str| !link.contains("://") && !page.parent().unwrap().join(link).exists();
        dead.extend(links.filter(is_dead).map(|link| format!("{link} in {}", page.display())));
    }
    dead
}

/// The services of docker-compose.yml, each with the shared settings.
fn services(compose: &Value) -> Vec<(&str, &Value)> {
    let services = compose["services"].as_mapping().unwrap().iter();
    services.map(|(name, service)| (name.as_str().unwrap(), service)).collect()
}

fn words(list: &Value) -> Vec<&str> {
    list.as_sequence().unwrap().iter().map(|word| word.as_str().unwrap()).collect()
}

#[test]
fn the_services_of_the_compose_file_form_a_healthy_cluster() {
    let mut compose: Value = serde_yaml::from_str(&fs::read_to_string(source("docker-compose.yml")).unwrap()).unwrap();
    compose.apply_merge().unwrap();
    let services = services(&compose);
    assert_eq!(services.len(), 3);
    // The binary is the image's entry point.
    let dockerfile = fs::read_to_string(source("Dockerfile")).unwrap();
    assert!(dockerfile.contains("AS quorate\n") && dockerfile.contains(r#"ENTRYPOINT ["/usr/bin/quorate"]"#));
    let volumes: BTreeSet<&str> = services.iter().flat_map(|(_, service)| words(&service["volumes"])).collect();
    let own = services.iter().map(|(name, _)| format!("{name}:/var/lib/quorate"));
    assert!(own.eq(volumes), "each has a volume of its name");

    let dir = tempfile::tempdir().unwrap();
    let bin = dir.path().join("bin");
    fs::create_dir(&bin).unwrap();
    symlink(server_binary().unwrap(), bin.join("quorate")).unwrap();
    symlink(workspace_program("quoratectl").unwrap(), bin.join("etcdctl")).unwrap();
    let lines =
        services.iter().map(|(name, service)| format!("{name} quorate {}\n", words(&service["command"]).join(" ")));
    fs::write(dir.path().join("services"), lines.collect::<String>()).unwrap();

    let health = words(&services[0].1["healthcheck"]["test"]);
    assert_eq!(health[0], "CMD");
    let mut command = Command::new("unshare");
    command.args(["--mount", "--net", "--pid", "--fork", "--kill-child", "--mount-proc"]);
    command
        .args(["timeout", SECONDS_MAX, "bash"])
        .arg(source("e2e/tests/packages/services.sh"))
        .args(&health[1..])
        .current_dir(dir.path());
    command.env("PATH", format!("{}:{}", bin.display(), std::env::var("PATH").unwrap()));
    assert_eq!(run(&mut command), "OK\nhello\n");
}
