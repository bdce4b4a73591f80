//! Seeds for the objects of backups: the names, bytes and contents of the stored fixtures.

use std::path::{Path, PathBuf};

use quorate_backup::seal::Seal;

fn children(dir: &Path) -> Vec<PathBuf> {
    let mut children: Vec<PathBuf> = dir.read_dir().into_iter().flatten().flatten().map(|entry| entry.path()).collect();
    children.sort();
    children
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let (fixtures, mut seeds) = (Path::new(env!("CARGO_MANIFEST_DIR")).join("../store/ctl/tests/fixtures"), Vec::new());
    for destination in children(&fixtures) {
        let mut paths = children(&destination);
        while let Some(path) = paths.pop() {
            paths.extend(children(&path));
            let Some(object) = std::fs::read(&path).ok().filter(|object| !object.is_empty()) else { continue };
            let name = path.strip_prefix(&destination).expect("it was found there").to_string_lossy();
            seeds.extend(name.splitn(3, '/').nth(2).map(Vec::from));
            seeds.extend([Seal(None).open(&name, &object).expect("the fixtures are intact"), object]);
        }
    }
    seeds
}
