//! The output of `migrate check` in a mixed cluster, and of `migrate finalize`.

use quorate_api::admin::migration_member::Hash;
use quorate_api::admin::{FinalizeResponse, MigrationMember, MigrationStatus};

use super::standby::lines;
use super::{Render, Style};
use crate::go::json::{self, Object};

/// What is left to do when nothing prevents it.
pub(crate) const FINALIZE: &str = "run `quoratectl migrate finalize` when you no longer need to go back to etcd";

/// What a member runs.
pub(crate) fn server(member: &MigrationMember) -> String {
    match (&*member.etcd_version, &*member.quorate_version) {
        ("", "") => "unknown".to_owned(),
        ("", version) => format!("Quorate {version}"),
        (version, _) => format!("etcd {version}"),
    }
}

fn hash(member: &MigrationMember) -> &'static str {
    match member.hash() {
        Hash::Unknown => "not compared",
        Hash::Equal => "equal",
        Hash::Different => "different",
    }
}

impl Render for MigrationStatus {
    fn simple(&self, _: Style, out: &mut Vec<u8>) {
        lines(out, [("Cluster", format!("mixed, version {}", self.cluster_version))]);
        lines(
            out,
            [("Revision of the hashes", if self.revision > 0 { self.revision.to_string() } else { "none".to_owned() })],
        );
        for member in &self.members {
            let learner = if member.is_learner { ", learner" } else { "" };
            let promised = if member.has_promised { ", cannot be reverted" } else { "" };
            let (id, name) = (member.id, member.name.escape_debug());
            lines(
                out,
                [("Member", format!("{name} ({id:x}), {}, hash {}{learner}{promised}", server(member), hash(member)))],
            );
        }
        self.remaining.iter().for_each(|step| lines(out, [("To do", step.replace(char::is_control, " "))]));
        if self.remaining.is_empty() {
            lines(out, [("To do", FINALIZE.to_owned())]);
        }
    }

    fn json(&self, _: Style) -> String {
        let member = |member: &MigrationMember| {
            Object::new()
                .text("id", &format!("{:x}", member.id))
                .text("name", &member.name)
                .text("server", &server(member))
                .text("hash", hash(member))
                .always("is_learner", member.is_learner)
                .always("has_promised", member.has_promised)
                .finish()
        };
        Object::new()
            .always("is_mixed", self.is_mixed)
            .text("cluster_version", &self.cluster_version)
            .always("revision", self.revision)
            .always("has_corrupt_alarm", self.has_corrupt_alarm)
            .list("members", self.members.iter().map(member))
            .list("remaining", self.remaining.iter().map(|step| json::string(step)))
            .finish()
    }
}

impl Render for FinalizeResponse {
    fn simple(&self, _: Style, out: &mut Vec<u8>) {
        out.extend(format!("The cluster is finalized, at feature level {}\n", self.feature_level).into_bytes());
    }

    fn json(&self, _: Style) -> String {
        Object::new().always("feature_level", self.feature_level).finish()
    }
}
