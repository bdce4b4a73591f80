//! Renders the status and the hash of a saved snapshot.

use super::table::Table;
use super::{Render, Style};
use crate::go::json::{Object, string};
use crate::go::number::size;
use crate::snapshot::{HashKv, Status};

fn row(status: &Status) -> Vec<String> {
    let Status { hash, revision, total_keys, total_bytes, version } = status;
    vec![format!("{hash:x}"), revision.to_string(), total_keys.to_string(), size(*total_bytes), version.clone()]
}

impl Render for Status {
    fn simple(&self, _: Style, out: &mut Vec<u8>) {
        out.extend_from_slice(super::table::line(&row(self)).as_bytes());
    }

    fn json(&self, _: Style) -> String {
        Object::new()
            .always("hash", self.hash)
            .always("revision", self.revision)
            .always("totalKey", self.total_keys)
            .always("totalSize", self.total_bytes)
            .always("version", string(&self.version))
            .finish()
    }

    fn fields(&self, _: Style, out: &mut String) {
        let Status { hash, revision, total_keys, total_bytes, version } = self;
        out.push_str(&format!(
            "\"Hash\" : {hash}\n\"Revision\" : {revision}\n\"Keys\" : {total_keys}\n\"Size\" : {total_bytes}\n\"Version\" : {version}\n"
        ));
    }

    fn table(&self) -> Option<Table> {
        Some(Table::new(&["hash", "revision", "total keys", "total size", "version"], vec![row(self)]))
    }
}

impl HashKv {
    fn row(&self) -> Vec<String> {
        vec![self.hash.to_string(), self.hash_revision.to_string(), self.compact_revision.to_string()]
    }
}

impl Render for HashKv {
    fn simple(&self, _: Style, out: &mut Vec<u8>) {
        out.extend_from_slice(super::table::line(&self.row()).as_bytes());
    }

    fn json(&self, _: Style) -> String {
        Object::new()
            .always("hash", self.hash)
            .always("hashRevision", self.hash_revision)
            .always("compactRevision", self.compact_revision)
            .finish()
    }

    fn fields(&self, _: Style, out: &mut String) {
        let HashKv { hash, hash_revision, compact_revision } = self;
        out.push_str(&format!(
            "\"Hash\" : {hash}\n\"Hash revision\" : {hash_revision}\n\"Compact revision\" : {compact_revision}\n"
        ));
    }

    fn table(&self) -> Option<Table> {
        Some(Table::new(&["hash", "hash revision", "compact revision"], vec![self.row()]))
    }
}
