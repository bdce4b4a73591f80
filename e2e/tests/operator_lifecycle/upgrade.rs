//! Tests upgrades with two real builds: under load, a cluster goes to the next minor version, back, and there again.
//! When it uses the new features, only a downgrade allows going back.
//!
//! The next version is a separate build (`scripts/next-minor.sh`). Once permitted, it writes a command and a row that
//! this version cannot read.

use std::path::{Path, PathBuf};
use std::process::Command;

use nix::sys::signal::Signal;
use quorate_api::etcdserverpb::DowngradeRequest;
use quorate_api::etcdserverpb::downgrade_request::DowngradeAction;
use quorate_api::etcdserverpb::maintenance_client::MaintenanceClient;
use quorate_e2e::kubernetes::{cache_dir, run, workspace_program};
use quorate_e2e::scenario::Outcome;
use quorate_fixtures::Error;
use quorate_fixtures::load::Load;
use quorate_fixtures::world::World;
use serde_json::json;

use crate::{ELECTION_MIN, leaders, requests, serving};

const NAME: &str = "next";
const THIS: &str = env!("CARGO_PKG_VERSION");

/// The prefix of the keys of each load.
const PREFIXES: [&str; 2] = ["upgraded/0/", "upgraded/1/"];

/// Runs a server without a network, so that it reaches no other member.
const ALONE: &str = "ip link set lo up && exec timeout 60 \"$0\" \"$@\"";

/// Until the upgrade is finalized, members go to either version, and no acknowledged write is lost. After that the
/// previous version is rejected, by the API server and by the data directories, until these are prepared for it.
pub async fn there_and_back(world: &World) -> Outcome {
    world.cluster.import_image(&next_image()?)?;
    let (major, minor) = (env!("CARGO_PKG_VERSION_MAJOR"), env!("CARGO_PKG_VERSION_MINOR").parse::<u32>()?);
    let [next, after_next] = [1, 2].map(|later| format!("{major}.{}.0", minor + later));
    let update = json!({"soakSeconds": 1, "finalize": "Manual"});
    let storage = json!({"retention": {"whenDeleted": "Delete"}});
    world.create(NAME, 3, json!({"spec": {"update": update, "storage": storage}})).await?;
    world.await_ready(NAME, 3).await?;
    rejected(world, &after_next).await?;

    let level = world.status(NAME).await?.feature_level;
    let mut loads = Vec::new();
    for prefix in PREFIXES {
        loads.push(Load::below(prefix, world.service_session(NAME).await?));
    }
    let upgraded = async {
        for version in [next.as_str(), THIS, next.as_str()] {
            go(world, version).await?;
            assert_eq!(world.status(NAME).await?.feature_level, level, "the way back is open");
        }
        let finalize = json!({"cluster": NAME, "finalizeUpgrade": {"version": next}});
        requests::done(world, "finalize", finalize).await?;
        world.await_until("the next feature level", async || Ok(world.status(NAME).await?.feature_level > level)).await
    };
    let (upgraded, changes) = leaders::while_recorded(world, NAME, upgraded).await;
    upgraded?;
    for load in loads {
        let record = load.stop().await;
        record.check_against(&changes, ELECTION_MIN)?;
        record.check_kept(&mut world.session(NAME, 0).await?).await?;
    }
    rejected(world, THIS).await?;
    cannot_be_read(world).await?;

    let session = world.session(NAME, 0).await?;
    // 3.6 represents the previous version.
    let downgrade = DowngradeRequest { action: DowngradeAction::Enable.into(), version: "3.6".to_owned() };
    MaintenanceClient::new(session.channel()).downgrade(downgrade).await?;
    let this = format!("{major}.{minor}");
    world
        .await_until("disks that the previous version can read", async || {
            Ok(world.status(NAME).await?.versions.contains(&this))
        })
        .await?;
    go(world, THIS).await?;
    world.delete(NAME).await
}

/// Has all members run this version.
async fn go(world: &World, version: &str) -> Outcome {
    world.patch(NAME, json!({"spec": {"version": version}})).await?;
    world.await_ready(NAME, 3).await?;
    for member in world.status(NAME).await?.members {
        assert_eq!(member.version.as_deref(), Some(version), "{}", member.name);
    }
    Ok(())
}

/// The API server rejects this version, and its message says where the allowed versions are listed.
async fn rejected(world: &World, version: &str) -> Outcome {
    let error = world.patch(NAME, json!({"spec": {"version": version}})).await.expect_err(version).to_string();
    println!("       {error}");
    assert!(error.contains("one of the minor versions in status.versions"), "{error}");
    Ok(())
}

/// This version does not start on a copy of a member's disk, and its message says what to do.
async fn cannot_be_read(world: &World) -> Outcome {
    let (copy, pod) = (tempfile::tempdir()?, format!("{NAME}-0"));
    // The process is paused, so the copy contains everything that it has written.
    world.signal_server(&pod, Signal::SIGSTOP)?;
    let copied = serving::data(world, &pod).and_then(|data| serving::copy_tree(&data, copy.path()));
    world.signal_server(&pod, Signal::SIGCONT)?;
    copied?;
    let mut server = Command::new("unshare");
    server.args(["--net", "sh", "-c", ALONE]).arg(workspace_program("quorate")?);
    server.arg(format!("--data-dir={}", copy.path().join("data").display()));
    for flag in ["listen-client-urls", "advertise-client-urls", "listen-peer-urls"] {
        server.arg(format!("--{flag}=http://127.0.0.1:0"));
    }
    let error = run(&mut server).expect_err("the disk contains what this version does not know").to_string();
    assert!(error.contains("upgrade this member"), "{error}");
    Ok(())
}

/// The archive with the image of the next minor version. It is built, unless `QUORATE_E2E_IMAGES` names a directory
/// that contains it.
fn next_image() -> Result<PathBuf, Error> {
    let given = std::env::var_os("QUORATE_E2E_IMAGES").map(PathBuf::from);
    if given.is_none() {
        run(&mut Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("../scripts/next-minor.sh")))?;
    }
    Ok(given.unwrap_or_else(|| cache_dir().join("images")).join("quorate-next.tar"))
}
