//! Chooses the name of a new backup, so that it replaces no backup of another state. A name has only a second and a revision, and not
//! every bucket has conditional writes. So a process first writes its marker, and then looks for others: of two that race, at least one
//! sees the other.

use std::time::Duration;

use crate::archive::Archive;
use crate::prune::token;
use crate::{Error, Manifest};

/// Two processes may both give way, and then meet again at the next name. A random pause separates them.
const ATTEMPTS_MAX: usize = 16;
const PAUSE_MAX_MS: u64 = 256;

pub(crate) struct Reservation {
    pub name: String,
    /// The object in `making` that holds the manifest until the backup is complete.
    pub marker: String,
}

/// Reserves the first name for `manifest`, encoded as `json`, that is free in the archive and not `taken`.
pub(crate) async fn reserve(
    archive: &Archive,
    manifest: &Manifest,
    json: &[u8],
    mut taken: Vec<String>,
) -> Result<Reservation, Error> {
    taken.extend(names_of_other_states(archive, manifest).await?);
    for _ in 0..ATTEMPTS_MAX {
        let (name, token) = (manifest.free_name(&taken), token()?);
        let marker = format!("{name}.{token}");
        let path = format!("making/{marker}");
        archive.put(&path, json.to_vec()).await?;
        taken.extend(names_of_other_states(archive, manifest).await?);
        if !taken.contains(&name) {
            return Ok(Reservation { name, marker });
        }
        archive.unmark(&path).await;
        let random = u64::from_str_radix(&token, 16).unwrap_or_default();
        tokio::time::sleep(Duration::from_millis(random % PAUSE_MAX_MS)).await;
    }
    Err(Error::NoFreeName { name: manifest.name() })
}

/// The names that `manifest` could get, and that complete or running backups of other states have.
async fn names_of_other_states(archive: &Archive, manifest: &Manifest) -> Result<Vec<String>, Error> {
    let may_collide = |name: &&str| {
        Manifest::read_name(name).is_some_and(|(time, revision)| {
            revision == manifest.revision && time.as_second() >= manifest.time.as_second()
        })
    };
    let mut names = Vec::new();
    // In this order, a backup that completes in between is seen.
    for dir in ["making", "full"] {
        for found in archive.destination.list(&archive.path(dir)).await? {
            let Some(name) = found.name.split('.').next().filter(may_collide) else { continue };
            match archive.manifest_at(&format!("{dir}/{}", found.name)).await {
                Ok(other) if other.is_same_state(manifest) => {}
                Ok(_) | Err(Error::Format { .. }) => names.push(name.to_owned()),
                Err(error) if error.is_corruption() => {}
                Err(error) => return Err(error),
            }
        }
    }
    Ok(names)
}
