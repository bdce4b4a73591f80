//! The server's image once more under another tag, as that of a later version.

use std::fs::File;
use std::io::Read;

use quorate_fixtures::Error;
use quorate_fixtures::world::{World, images};

use tar::{Archive, Builder};

/// The files of an archive that name its image; the others are found by their digests.
const NAMING: [&str; 2] = ["index.json", "manifest.json"];

/// Puts the server's image with this tag onto all nodes with another one, too.
pub fn import_as(world: &World, tag: &str, other: &str) -> Result<(), Error> {
    let dir = tempfile::tempdir()?;
    let path = dir.path().join("quorate.tar");
    let mut archive = Archive::new(File::open(images()?.join("quorate.tar"))?);
    let mut builder = Builder::new(File::create(&path)?);
    for entry in archive.entries()? {
        let mut entry = entry?;
        let (mut header, name) = (entry.header().clone(), entry.path()?.into_owned());
        if !NAMING.iter().any(|naming| name.as_os_str() == *naming) {
            builder.append(&header, entry)?;
            continue;
        }
        let mut text = String::new();
        entry.read_to_string(&mut text)?;
        let text = text.replace(&format!("quorate:{tag}"), &format!("quorate:{other}"));
        header.set_size(text.len() as u64);
        builder.append_data(&mut header, name, text.as_bytes())?;
    }
    builder.finish()?;
    Ok(world.cluster.import_image(&path)?)
}
