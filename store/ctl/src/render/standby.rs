//! The output of `standby status`, `promote` and `migrate check`.

use prost::Message;
use quorate_api::admin::standby_state::Phase;
use quorate_api::admin::{GroupState, PromoteResponse, Promotion, StandbyState, StandbyStatusResponse};
use quorate_api::etcdserverpb as pb;

use super::{Render, Style};
use crate::go::json::{self, Object};

/// The speeds at which a member converts a data directory and is seeded, on two cores (`docs/migration.md`).
const CONVERT_BYTES_PER_SECOND: u64 = 70_000_000;
const SEED_BYTES_PER_SECOND: u64 = 45_000_000;
/// The quota of a cluster without `--quota-backend-bytes`.
const QUOTA_DEFAULT_BYTES: i64 = 2 << 30;

/// Appends a line for each value that is not empty.
pub(super) fn lines<const N: usize>(out: &mut Vec<u8>, lines: [(&str, String); N]) {
    for (name, value) in lines.into_iter().filter(|(_, value)| !value.is_empty()) {
        out.extend_from_slice(format!("{name}: {value}\n").as_bytes());
    }
}

fn phase(state: &StandbyState) -> String {
    let is_fenced = |group: &GroupState| group.successor.is_some() || (group.unattached && group.reserved.is_some());
    match state.phase() {
        _ if state.diverged => "stopped".to_owned(),
        Phase::Primary if state.group.as_ref().is_some_and(is_fenced) => "fenced".to_owned(),
        phase => phase.as_str_name().to_lowercase(),
    }
}

fn epoch(state: &StandbyState) -> u64 {
    state.group.as_ref().and_then(|group| group.epochs.last()).map_or(0, |epoch| epoch.number)
}

fn is_detached(state: &StandbyState) -> bool {
    state.group.as_ref().and_then(|group| group.epochs.last()).is_some_and(|epoch| epoch.detached)
}

fn is_unattached(state: &StandbyState) -> bool {
    state.group.as_ref().is_some_and(|group| group.unattached)
}

fn needs_seed(state: &StandbyState) -> bool {
    state.phase() != Phase::Seeding && !state.diverged && state.group.as_ref().is_some_and(|group| group.needs_seed)
}

fn unless_zero(number: i64) -> String {
    if number == 0 { String::new() } else { number.to_string() }
}

fn promotion_json(promotion: &Promotion) -> String {
    Object::new()
        .always("revision", promotion.revision)
        .always("forced", promotion.forced)
        .number("verified_revision", promotion.verified_revision)
        .number("pause_ms", promotion.pause_ms)
        .list("warnings", promotion.warnings.iter().map(|warning| json::string(warning)))
        .finish()
}

const USERS_UNKNOWN: &str = "the standby cannot copy the source's users, and so serves no keys: see the leader's log";

impl Render for StandbyStatusResponse {
    fn simple(&self, _: Style, out: &mut Vec<u8>) {
        let state = self.state.clone().unwrap_or_default();
        let is_known = self.source_revision > 0 && !state.diverged;
        let source =
            if state.source_cluster_id == 0 { String::new() } else { format!("{:x}", state.source_cluster_id) };
        let problem = if state.problem.is_empty() { self.source_error.clone() } else { state.problem.clone() };
        let is_denied = state.group.as_ref().is_some_and(|group| group.denied);
        lines(
            out,
            [
                ("Phase", phase(&state)),
                (
                    "Seed",
                    if needs_seed(&state) { "pending, because the source has compacted missing revisions" } else { "" }
                        .to_owned(),
                ),
                ("Group", if is_detached(&state) { "detached" } else { "" }.to_owned()),
                ("Epoch", unless_zero(epoch(&state).cast_signed())),
                (
                    "Attached",
                    if is_unattached(&state) { "no, because it or its source was restored or recovered" } else { "" }
                        .to_owned(),
                ),
                (if state.phase() == Phase::Primary { "Former source cluster" } else { "Source cluster" }, source),
                ("Revision", self.revision.to_string()),
                ("Source revision", unless_zero(self.source_revision)),
                (
                    "Lag",
                    if is_known {
                        format!("{} revisions", (self.source_revision - self.revision).max(0))
                    } else {
                        String::new()
                    },
                ),
                (
                    if state.unverifiable { "Keys equal at revision" } else { "Hashes equal at revision" },
                    unless_zero(state.verified_revision),
                ),
                ("Promoted at revision", unless_zero(state.promotion.map_or(0, |promotion| promotion.revision))),
                ("Mismatch", state.mismatch),
                ("Problem", problem),
                ("Problem", if is_denied { USERS_UNKNOWN } else { "" }.to_owned()),
                ("Last promotion failed", state.failure),
            ],
        );
        self.warnings.iter().for_each(|warning| lines(out, [("Warning", warning.clone())]));
        self.exports.iter().for_each(|name| lines(out, [("Export on this member", name.clone())]));
    }

    fn json(&self, _: Style) -> String {
        let state = self.state.clone().unwrap_or_default();
        Object::new()
            .text("phase", &phase(&state))
            .number("source_cluster_id", state.source_cluster_id)
            .number("revision", self.revision)
            .number("source_revision", self.source_revision)
            .number("verified_revision", state.verified_revision)
            .text("mismatch", &state.mismatch)
            .text("problem", if state.problem.is_empty() { &self.source_error } else { &state.problem })
            .text("failure", &state.failure)
            .optional("promotion", state.promotion.as_ref().map(promotion_json))
            .number("epoch", epoch(&state))
            .optional("detached", is_detached(&state).then(|| true.to_string()))
            .optional("needs_seed", needs_seed(&state).then(|| true.to_string()))
            .optional("unattached", is_unattached(&state).then(|| true.to_string()))
            .list("warnings", self.warnings.iter().map(|warning| json::string(warning)))
            .list("exports", self.exports.iter().map(|name| json::string(name)))
            .finish()
    }

    fn protobuf(&self) -> Option<Vec<u8>> {
        Some(self.encode_to_vec())
    }
}

impl Render for PromoteResponse {
    fn simple(&self, _: Style, out: &mut Vec<u8>) {
        let Promotion { revision, forced, verified_revision, pause_ms, warnings, epoch, .. } =
            self.promotion.clone().unwrap_or_default();
        let mut text = match forced {
            true => format!(
                "Promoted by force. The last replicated revision was {revision}; later writes to the source are lost. The revision was \
                 bumped by at least one billion and the history compacted, so watchers must list again.\n"
            ),
            false => format!("Promoted at revision {revision}, after pausing writes for {pause_ms} ms.\n"),
        };
        text += &match verified_revision {
            0 => "The hashes were not compared.\n".to_owned(),
            revision => format!("The hashes were equal at revision {revision}.\n"),
        };
        text.extend(warnings.iter().map(|warning| format!("Warning: {warning}\n")));
        text += match (forced, epoch) {
            (true, None) => "The source is not fenced: make sure that it never starts again with its data.\n",
            (true, Some(_)) => {
                "This cluster fences the former primary as soon as it reaches it, so keep it in --standby-source until its endpoints are reused.\n"
            }
            (false, _) => {
                "If the source is etcd, stop it now: it still serves stale reads and watches. Do not disarm its CORRUPT alarm.\n"
            }
        };
        out.extend_from_slice(text.as_bytes());
    }

    fn json(&self, _: Style) -> String {
        promotion_json(&self.promotion.clone().unwrap_or_default())
    }

    fn protobuf(&self) -> Option<Vec<u8>> {
        Some(self.encode_to_vec())
    }
}

/// What a cluster's v2 API shows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum V2 {
    Keys,
    Empty,
    NotServed,
}

/// The result of `migrate check`.
pub struct Examined {
    pub runs_quorate: bool,
    pub status: pb::StatusResponse,
    pub members: usize,
    pub leases: usize,
    pub is_auth_enabled: bool,
    pub v2: V2,
    pub download_bytes_per_second: u64,
    /// What would abort a promotion, and what the administrator must do before one.
    pub promotion_problems: Vec<String>,
    pub promotion_notes: Vec<String>,
}

impl Examined {
    fn minor(&self) -> Option<u32> {
        self.status.version.strip_prefix("3.")?.split('.').next()?.parse().ok()
    }

    /// What prevents a migration.
    pub fn obstacles(&self) -> Vec<String> {
        let mut found: Vec<String> =
            self.status.errors.iter().map(|error| format!("the member reports {}", error.trim())).collect();
        if !matches!(self.minor(), Some(4..=7)) {
            found.push(format!(
                "etcd {} is not supported: upgrade it to a version from 3.4 to 3.7",
                self.status.version
            ));
        }
        if self.v2 == V2::Keys {
            found.push("the v2 store has keys, which a swap or a standby does not migrate: copy them with `quoratectl import-v2`".to_owned());
        }
        found.extend_from_slice(&self.promotion_problems);
        found
    }

    fn notes(&self) -> Vec<String> {
        let notes = [
            (
                self.status.db_size_in_use > QUOTA_DEFAULT_BYTES / 2,
                "set --quota-backend-bytes for Quorate, whose default is 2 GiB",
            ),
            (self.is_auth_enabled, "a standby needs a user with the root role (--standby-user)"),
            (
                self.is_auth_enabled && self.minor() == Some(4),
                "etcd 3.4 does not report changes to users, so a standby copies them only when it is seeded and promoted",
            ),
        ];
        notes
            .into_iter()
            .filter(|(applies, _)| *applies)
            .map(|(_, note)| note.to_owned())
            .chain(self.promotion_notes.clone())
            .collect()
    }

    fn v2(&self) -> &'static str {
        match self.v2 {
            V2::Keys => "has keys",
            V2::Empty => "no visible keys; etcd does not list hidden ones, but swapping the binary checks them",
            V2::NotServed if self.minor() >= Some(6) => "none",
            V2::NotServed => "unknown, because the v2 API is disabled; swapping the binary checks it",
        }
    }

    /// Mirrors the server's list of releases. The chart `etcd-compatible` matches the start of these texts.
    fn rolling_update(&self) -> &'static str {
        match (self.minor(), self.status.version.split('.').nth(2).and_then(|patch| patch.parse::<u32>().ok())) {
            _ if self.runs_quorate => "not needed: the cluster runs Quorate, and is not mixed",
            (Some(5), Some(36..)) if self.v2 != V2::NotServed => {
                "possible only after removing --enable-v2 from all members"
            }
            (Some(5), Some(36..)) | (Some(6), Some(14..)) | (Some(7), Some(1..)) => {
                "possible, without downtime, if all members run this release. If it has begun, add a Quorate member to --endpoints"
            }
            _ => "not possible: it needs etcd 3.5.36, 3.6.14, 3.7.1 or a later patch release",
        }
    }

    /// The expected seconds for converting a data directory, and for seeding a standby.
    fn seconds(&self) -> (u64, u64) {
        let (file, in_use) = (self.status.db_size.unsigned_abs(), self.status.db_size_in_use.unsigned_abs());
        let download = file.div_ceil(self.download_bytes_per_second.max(1));
        (in_use.div_ceil(CONVERT_BYTES_PER_SECOND), download + in_use.div_ceil(SEED_BYTES_PER_SECOND))
    }
}

impl Render for Examined {
    fn simple(&self, _: Style, out: &mut Vec<u8>) {
        let (status, (convert, seed)) = (&self.status, self.seconds());
        let megabytes = |bytes: i64| format!("{:.1} MB", bytes as f64 / 1e6);
        lines(
            out,
            [
                ("Version", status.version.clone()),
                ("Members", self.members.to_string()),
                ("Revision", status.header.map_or(0, |header| header.revision).to_string()),
                (
                    "Size",
                    format!("{}, of which {} are in use", megabytes(status.db_size), megabytes(status.db_size_in_use)),
                ),
                ("Leases", self.leases.to_string()),
                ("Authentication", if self.is_auth_enabled { "enabled" } else { "disabled" }.to_owned()),
                ("v2 store", self.v2().to_owned()),
                ("Rolling update", self.rolling_update().to_owned()),
                ("Swapping the binary", format!("about {convert} s of downtime for the conversion, plus the restart")),
                ("Seeding a standby", format!("about {seed} s, without downtime")),
            ],
        );
        self.notes().into_iter().for_each(|note| lines(out, [("Note", note)]));
        self.obstacles().into_iter().for_each(|obstacle| lines(out, [("Problem", obstacle)]));
    }

    fn json(&self, _: Style) -> String {
        let (status, (convert, seed)) = (&self.status, self.seconds());
        let strings = |texts: Vec<String>| texts.into_iter().map(|text| json::string(&text));
        Object::new()
            .text("version", &status.version)
            .always("members", self.members)
            .always("revision", status.header.map_or(0, |header| header.revision))
            .always("db_size", status.db_size)
            .always("db_size_in_use", status.db_size_in_use)
            .always("leases", self.leases)
            .always("auth_enabled", self.is_auth_enabled)
            .text("v2_store", self.v2())
            .text("rolling_update", self.rolling_update())
            .always("convert_seconds", convert)
            .always("seed_seconds", seed)
            .list("notes", strings(self.notes()))
            .list("problems", strings(self.obstacles()))
            .finish()
    }
}
