//! Runs each code block of `docs/migration.md` and `docs/standby.md` verbatim, migrating from a server with data to another one, which
//! must then hold the same data.
#![allow(clippy::unwrap_used)] // clippy's allow-unwrap-in-tests does not reach files in tests/

use std::fs;
use std::path::Path;

use quorate_fixtures::sandbox;

/// Heading and commands of a section, if it has any.
fn block(section: &str) -> Option<(&str, &str)> {
    let (heading, rest) = section.split_once('\n')?;
    let commands = rest.split_once("```bash\n")?.1.split_once("```")?.0;
    Some((heading, commands))
}

/// Runs a block in a dedicated directory and network. Returns the failure, if any.
fn follow(script: &str, commands: &str) -> Result<(), String> {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("commands"), commands).unwrap();
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/migration").join(script);
    sandbox::run(&script, dir.path(), &[]).map(drop)
}

#[test]
fn every_block_of_the_page_moves_everything() {
    follow_page("migration.md", "follow.sh", 7);
}

#[test]
fn a_live_migration_leaves_the_standby_as_the_only_primary() {
    follow_page("standby.md", "standby.sh", 1);
}

fn follow_page(name: &str, script: &str, count: usize) {
    let page = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs").join(name)).unwrap();
    let blocks: Vec<_> = page.split("\n## ").skip(1).filter_map(block).collect();
    assert_eq!(blocks.len(), count, "{blocks:?}");
    // They mostly wait for servers to start and to stop, so all are followed at the same time.
    let wrong: Vec<String> = std::thread::scope(|scope| {
        let following =
            blocks.iter().map(|(heading, commands)| (heading, scope.spawn(move || follow(script, commands))));
        let following: Vec<_> = following.collect();
        let ended = following.into_iter().map(|(heading, block)| (heading, block.join().unwrap()));
        ended.filter_map(|(heading, followed)| Some(format!("{heading}: {}", followed.err()?))).collect()
    });
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
