//! Renders the backups and timelines in a destination.

use quorate_backup::archive::Verification;
use quorate_backup::changes::plan::{Stored, Window};
use quorate_backup::create::Created;
use quorate_backup::{Backup, Manifest};

use super::table::Table;
use super::{Render, Style};
use crate::go::json::{Object, array, string};
use crate::go::number::size;

/// Backups, each with its cluster.
pub struct Listing(pub Vec<(String, Backup)>);

const HEADINGS: [&str; 7] = ["backup", "cluster", "time", "revision", "keys", "size", "state"];

/// The state of a backup, for display.
pub(crate) fn state(backup: &Backup) -> String {
    match (&backup.manifest, &backup.verification) {
        (Err(error), _) => error.to_string(),
        (_, Some(Verification { damage: Some(corruption), .. })) => format!("damaged: {corruption}"),
        _ if backup.damaged_parts > 0 => format!("damaged: {} of its parts", backup.damaged_parts),
        (_, None) => "not verified".to_owned(),
        (_, Some(Verification { time, .. })) => format!("verified {time:.0}"),
    }
}

impl Listing {
    fn rows(&self) -> Vec<Vec<String>> {
        let row = |(cluster, backup): &(String, Backup)| {
            let numbers = match &backup.manifest {
                Ok(manifest) => {
                    let Manifest { time, revision, keys, .. } = manifest;
                    [format!("{time:.0}"), revision.to_string(), keys.to_string(), size(manifest.bytes())]
                }
                Err(_) => [const { String::new() }; 4],
            };
            [backup.name.clone(), cluster.clone()].into_iter().chain(numbers).chain([state(backup)]).collect()
        };
        self.0.iter().map(row).collect()
    }
}

fn numbers(object: Object, manifest: &Manifest) -> Object {
    object
        .always("time", string(&manifest.time.to_string()))
        .always("revision", manifest.revision)
        .always("compactRevision", manifest.compact_revision)
        .always("hash", manifest.hash)
        .always("keys", manifest.keys)
        .always("bytes", manifest.bytes())
        .optional("timeline", manifest.anchor.map(|anchor| string(&anchor.timeline.id.to_string())))
}

impl Render for Listing {
    fn simple(&self, _: Style, out: &mut Vec<u8>) {
        for row in self.rows() {
            out.extend_from_slice(super::table::line(&row).as_bytes());
        }
    }

    fn json(&self, _: Style) -> String {
        let backups = self.0.iter().map(|(cluster, backup)| {
            let object = Object::new().always("name", string(&backup.name)).always("cluster", string(cluster));
            let object = match &backup.manifest {
                Ok(manifest) => numbers(object, manifest),
                Err(error) => object.always("error", string(&error.to_string())),
            };
            let object = object.number("damagedParts", backup.damaged_parts);
            let Some(Verification { time, seconds, damage: corruption }) = &backup.verification else {
                return object.finish();
            };
            let verified = Object::new().always("time", string(&time.to_string())).always("seconds", seconds);
            let verified = verified.optional("damage", corruption.as_deref().map(string));
            object.always("verified", verified.finish()).finish()
        });
        array(backups)
    }

    fn table(&self) -> Option<Table> {
        Some(Table::new(&HEADINGS, self.rows()))
    }
}

/// Timelines with their recoverable windows, the current one first.
pub struct Timelines(pub Vec<Stored>);

const TIMELINE_HEADINGS: [&str; 6] = ["timeline", "cluster", "cause", "forked from", "revisions", "times"];

impl Timelines {
    /// One row for each window, and one for a timeline without any.
    fn rows(&self) -> Vec<[String; 6]> {
        let mut rows = Vec::new();
        for stored in &self.0 {
            let timeline = stored.timeline;
            let fork =
                timeline.fork.map_or("none".to_owned(), |(parent, at)| format!("{parent} at revision {}", at.revision));
            let mut windows: Vec<(String, String)> = stored.windows().iter().map(Window::describe).collect();
            if windows.is_empty() {
                windows.push(("none".to_owned(), "none".to_owned()));
            }
            for (revisions, times) in windows {
                let (id, cause) = (timeline.id.to_string(), timeline.cause.name().to_owned());
                rows.push([id, stored.cluster.clone(), cause, fork.clone(), revisions, times]);
            }
        }
        rows
    }

    /// The same as sentences.
    pub fn summary(&self) -> String {
        let line = |[id, _, cause, fork, revisions, times]: [String; 6]| {
            format!("Timeline {id} ({cause}, forked from {fork}): revisions {revisions}, times {times}\n")
        };
        self.rows().into_iter().map(line).collect()
    }
}

impl Render for Timelines {
    fn simple(&self, _: Style, out: &mut Vec<u8>) {
        for row in self.rows() {
            out.extend_from_slice(super::table::line(&row).as_bytes());
        }
    }

    fn json(&self, _: Style) -> String {
        let window = |Window { revisions: (first, last), times: (from, until) }| {
            let object = Object::new().always("firstRevision", first).always("lastRevision", last);
            object.always("from", string(&from.to_string())).always("until", string(&until.to_string())).finish()
        };
        array(self.0.iter().map(|stored| {
            let timeline = stored.timeline;
            Object::new()
                .always("timeline", string(&timeline.id.to_string()))
                .always("cluster", string(&stored.cluster))
                .always("cause", string(timeline.cause.name()))
                .optional("parent", timeline.fork.map(|(parent, _)| string(&parent.to_string())))
                .optional("forkRevision", timeline.fork.map(|(_, at)| at.revision))
                .always("windows", array(stored.windows().into_iter().map(window)))
                .finish()
        }))
    }

    fn table(&self) -> Option<Table> {
        Some(Table::new(&TIMELINE_HEADINGS, self.rows().into_iter().map(Vec::from).collect()))
    }
}

/// A newly created backup.
pub struct Made {
    pub created: Created,
    /// The path of the etcd-format snapshot in the destination, if one was stored.
    pub snapshot: Option<String>,
}

/// Kubernetes keeps 4096 bytes of a report, and a name has at most 40. Usually one backup is deleted for each new one.
const DELETED_MAX: usize = 64;

/// Adds the names of deleted backups, as many as fit into a report.
pub fn with_deleted(object: Object, deleted: &[String]) -> Object {
    object.list("deleted", deleted.iter().take(DELETED_MAX).map(|name| string(name)))
}

impl Made {
    /// The JSON report, including the backups that were deleted afterwards.
    pub fn report(&self, deleted: &[String]) -> String {
        with_deleted(self.object(), deleted).finish()
    }

    pub(crate) fn object(&self) -> Object {
        let Created { archive, name, manifest, parts_written, bytes_written } = &self.created;
        let object = Object::new().always("name", string(name)).always("cluster", string(archive.cluster()));
        numbers(object, manifest)
            .always("parts", manifest.parts.len())
            .always("partsWritten", parts_written)
            .always("bytesWritten", bytes_written)
            .optional("etcdSnapshot", self.snapshot.as_deref().map(string))
    }
}

impl Render for Made {
    fn simple(&self, _: Style, out: &mut Vec<u8>) {
        let Created { name, manifest, parts_written, bytes_written, .. } = &self.created;
        let text = format!(
            "Created {name}: {} keys at revision {}, {}; uploaded {parts_written} of {} parts, {}\n",
            manifest.keys,
            manifest.revision,
            size(manifest.bytes()),
            manifest.parts.len(),
            size(*bytes_written)
        );
        out.extend_from_slice(text.as_bytes());
    }

    fn json(&self, _: Style) -> String {
        self.object().finish()
    }
}
