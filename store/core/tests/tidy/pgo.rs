//! Checks that a profile for profile-guided optimization exists, and that release builds have stable symbols. The
//! compiler silently ignores a profile whose symbols differ. No test measures how well the profile matches the code.

use std::fs;
use std::path::Path;
use std::process::Command;

use super::top;

/// The symbol of a function in a crate that is compiled through `scripts/pgo-rustc`.
fn symbol(package: &str, version: &str, metadata: &str) -> String {
    let dir = Path::new(env!("CARGO_TARGET_TMPDIR"));
    fs::write(dir.join("pgo_probe.rs"), "#[inline(never)] pub fn probe() {}").unwrap();
    let numbers: Vec<&str> = version.split('.').collect();
    let output = Command::new(top().join("scripts/pgo-rustc"))
        .args(["rustc", "--crate-type=lib", "--emit=llvm-ir=-", "-C", "opt-level=3", "-C"])
        .arg(format!("metadata={metadata}"))
        .arg(dir.join("pgo_probe.rs"))
        .arg("--out-dir")
        .arg(dir)
        .envs([("CARGO_PKG_NAME", package), ("CARGO_PKG_VERSION", version), ("QUORATE_PGO_FLAGS", "-Cpanic=abort")])
        .envs([("CARGO_PKG_VERSION_MAJOR", numbers[0]), ("CARGO_PKG_VERSION_MINOR", numbers[1])])
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let code = String::from_utf8(output.stdout).unwrap();
    code.split(['@', '(']).find(|word| word.starts_with("_ZN") || word.starts_with("_R")).unwrap().to_owned()
}

#[test]
fn symbols_change_only_with_incompatible_versions_of_dependencies() {
    for (package, versions, are_equal) in [
        ("quorate-core", ["0.1.0", "1.2.0"], true),
        ("tokio", ["1.53.0", "1.54.1"], true),
        ("h2", ["0.4.1", "0.4.20"], true),
        ("protobuf", ["2.28.0", "3.0.0"], false),
        ("rand", ["0.8.5", "0.9.0"], false),
        ("young", ["0.0.1", "0.0.2"], false),
    ] {
        assert_eq!(symbol(package, versions[0], "one") == symbol(package, versions[1], "two"), are_equal, "{package}");
    }
}

#[test]
fn the_pinned_rust_version_has_a_profile() {
    let toolchain = fs::read_to_string(top().join("rust-toolchain.toml")).unwrap();
    let profile = format!("packaging/pgo/rust-{}.profdata", toolchain.split('"').nth(1).unwrap());
    assert!(top().join(&profile).exists(), "{profile} is missing: run `make pgo`");
}
