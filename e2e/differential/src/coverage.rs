//! Coverage of the comparison: every RPC, every field and enum value of the requests, every field of the responses, and
//! every error.
//!
//! The full list comes from the descriptors and the table of errors, so a new field or error is reported as missing
//! until it is generated. Unreachable items are listed here with the reason.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

use prost_reflect::{DynamicMessage, Kind, MessageDescriptor, ReflectMessage, Value};
use quorate_api::Error as Known;

use crate::compare::Used;
use crate::exceptions::{Rule, is_elsewhere};
use crate::outcome::Outcome;
use crate::step::{Act, METADATA, Step};
use crate::wire;

/// RPCs, fields and enum values that are not covered here, and why.
pub const NOT_REACHED: [(&str, &str); 12] = [
    ("Health.Watch", "it never ends while the server lives"),
    ("LeaseGrantResponse.error", "no server fills it"),
    ("StatusResponse.isLearner", "no member here is a learner"),
    ("DowngradeInfo.", "no downgrade is enabled here"),
    ("StatusResponse.storageVersion", "it is left out of the comparison"),
    ("DefragmentResponse.", "etcd sends no header"),
    ("MoveLeaderResponse.", "etcd sends no header"),
    ("MemberPromoteResponse.", "a learner that never starts is never ready"),
    ("AuthenticateResponse.", "authentication is off here"),
    ("HealthCheckResponse.status=NOT_SERVING", "a server that does not serve answers nothing"),
    ("HealthCheckResponse.status=SERVICE_UNKNOWN", "that is for Watch alone"),
    ("AuthStatusResponse.enabled", "authentication is off here"),
];

/// The errors that are covered here. The others need users, a lost leader, a full disk or a member that is down, and
/// have separate tests.
pub const ERRORS: [Known; 27] = [
    Known::EmptyKey,
    Known::KeyNotFound,
    Known::ValueProvided,
    Known::LeaseProvided,
    Known::TooManyOps,
    Known::DuplicateKey,
    Known::InvalidClientAPIVersion,
    Known::InvalidSortOption,
    Known::Compacted,
    Known::FutureRev,
    Known::NoSpace,
    Known::LeaseNotFound,
    Known::LeaseExist,
    Known::LeaseTTLTooLarge,
    Known::MemberNotEnoughStarted,
    Known::PeerURLExist,
    Known::MemberBadURLs,
    Known::MemberNotFound,
    Known::MemberNotLearner,
    Known::LearnerNotReady,
    Known::TooManyLearners,
    Known::RequestTooLarge,
    Known::Corrupt,
    Known::BadLeaderTransferee,
    Known::AuthNotEnabled,
    Known::WrongDowngradeVersionFormat,
    Known::InvalidDowngradeTargetVersion,
];

type Counts = BTreeMap<String, u64>;

#[derive(Debug, Default, Clone)]
pub struct Coverage {
    pub calls: Counts,
    pub options: Counts,
    pub answers: Counts,
    pub errors: Counts,
    pub rules: Used,
}

impl Coverage {
    /// Counts a step that was sent.
    pub fn sent(&mut self, step: &Step) {
        add(&mut self.calls, step.name());
        if let Some((name, _)) = METADATA.iter().find(|(_, known)| Some(*known) == step.metadata) {
            add(&mut self.options, &format!("metadata.{name}"));
        }
        match &step.act {
            Act::Call { request, .. } | Act::Watch { request, .. } => fields(request, &mut self.options),
            Act::End { .. } | Act::Gone { .. } | Act::Restart => {}
        }
    }

    /// Counts a response on which both servers agree.
    pub fn record_response(&mut self, outcome: &Outcome) {
        outcome.messages.iter().for_each(|message| fields(message, &mut self.answers));
        if let Some(error) = &outcome.error {
            add(&mut self.errors, &format!("{:?}: {}", error.code, error.text));
        }
    }

    pub fn message(&mut self, message: &DynamicMessage) {
        fields(message, &mut self.answers);
    }

    pub fn merge(&mut self, other: &Coverage) {
        let Coverage { calls, options, answers: responses, errors, rules } = other;
        for (into, from) in [
            (&mut self.calls, calls),
            (&mut self.options, options),
            (&mut self.answers, responses),
            (&mut self.errors, errors),
        ] {
            from.iter().for_each(|(name, count)| *into.entry(name.clone()).or_default() += count);
        }
        rules.iter().for_each(|(rule, count)| *self.rules.entry(*rule).or_default() += count);
    }

    /// The items that should have been covered but were not.
    pub fn missing(&self) -> Vec<String> {
        let listed = |name: &String| NOT_REACHED.iter().any(|(known, _)| name.starts_with(known));
        let (mut calls, mut options, mut responses) = (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
        for method in wire::methods().iter().filter(|method| !is_elsewhere(&method.name)) {
            calls.insert(method.name.clone());
            universe(&method.request, &mut options);
            universe(&method.response, &mut responses);
        }
        options.extend(METADATA.iter().map(|(name, _)| format!("metadata.{name}")));
        let absent = |wanted: BTreeSet<String>, counts: &Counts| -> Vec<String> {
            wanted.into_iter().filter(|name| !listed(name) && !counts.contains_key(name)).collect()
        };
        let mut missing = absent(calls, &self.calls);
        missing.extend(absent(options, &self.options));
        missing.extend(absent(responses, &self.answers));
        for known in &ERRORS {
            if !self.errors.keys().any(|error| error.ends_with(known.message())) {
                missing.push(format!("the error {known:?} ({known})"));
            }
        }
        missing
    }

    /// The coverage table: each item, and how often it was reached.
    pub fn table(&self) -> String {
        let mut text = String::new();
        let sections = [
            ("RPCs", &self.calls),
            ("Options", &self.options),
            ("Fields of answers", &self.answers),
            ("Errors", &self.errors),
        ];
        for (title, counts) in sections {
            // Writing to a string does not fail.
            let _ = writeln!(text, "{title}");
            counts.iter().for_each(|(name, count)| {
                let _ = writeln!(text, "  {name:<88} {count:>9}");
            });
        }
        let _ = writeln!(text, "Left out of the comparison (docs/compatibility.md)");
        for rule in Rule::ALL {
            let count = self.rules.get(&rule).copied().unwrap_or(0);
            let _ = writeln!(text, "  {:<88} {count:>9}", rule.text().0);
        }
        text
    }
}

fn add(counts: &mut Counts, name: &str) {
    match counts.get_mut(name) {
        Some(count) => *count += 1,
        None => {
            counts.insert(name.to_owned(), 1);
        }
    }
}

/// Counts the fields that are set, with the names of enum values.
fn fields(message: &DynamicMessage, counts: &mut Counts) {
    let owner = message.descriptor();
    for (field, value) in message.fields() {
        let name = format!("{}.{}", owner.name(), field.name());
        let values = value.as_list().unwrap_or(std::slice::from_ref(value));
        for value in values {
            match (value, field.kind()) {
                (Value::Message(inner), _) => {
                    add(counts, &name);
                    fields(inner, counts);
                }
                (Value::EnumNumber(number), Kind::Enum(kind)) => {
                    let value = kind.get_value(*number);
                    add(counts, &format!("{name}={}", value.as_ref().map_or("unknown", |value| value.name())));
                }
                _ => add(counts, &name),
            }
        }
    }
}

/// Everything that [`fields`] can count in a message type.
fn universe(message: &MessageDescriptor, names: &mut BTreeSet<String>) {
    for field in message.fields() {
        let name = format!("{}.{}", message.name(), field.name());
        match field.kind() {
            Kind::Enum(kind) => {
                // A field that is not repeated and has its default is not on the wire.
                let values = kind.values().filter(|value| field.is_list() || value.number() != 0);
                names.extend(values.map(|value| format!("{name}={}", value.name())));
            }
            Kind::Message(inner) => {
                if names.insert(name) && !field.is_map() {
                    universe(&inner, names);
                }
            }
            _ => {
                names.insert(name);
            }
        }
    }
}
