//! Pod template revisions (`TemplateRevision`), identified by numbers that the pods carry. The record's template is the last
//! known good one. This module stores its number, the other revisions that are in use or requested, and the current pod
//! replacement (`PodReplacement`).

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::{FORMAT_WITH_REVISIONS, Record, Work};
use crate::desired::Template;

/// A template revision other than the last known good one.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TemplateRevision {
    pub number: u32,
    pub template: Template,
    /// Why the revision was abandoned. No further pod gets it until the spec changes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<String>,
    /// Consecutive pod replacements in which the StatefulSet did not accept the revision.
    #[serde(default, rename = "late")]
    pub not_taken: u32,
}

/// A pod replacement: the pod that is being recreated, and the revision that it gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PodReplacement {
    pub ordinal: u32,
    pub edition: u32,
    /// When the replacement started. Earlier pod rejections do not count against it.
    pub since: Timestamp,
    /// The deadline, so that the StatefulSet does not keep an untested template indefinitely.
    pub until: Timestamp,
}

/// An upgrade after which no earlier version can take over.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Finalized {
    pub version: String,
    /// The feature level that the members use from then on.
    pub level: u32,
}

/// All template revisions that are in use or requested.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TemplateRevisions {
    /// Number of the last known good revision. 0 is the bootstrap template, whose pods carry no number.
    pub proven: u32,
    /// The highest number so far. Numbers are never reused, or a pod that is created late could be attributed to the
    /// wrong revision.
    pub last: u32,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub others: Vec<TemplateRevision>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub turn: Option<PodReplacement>,
    /// The spec's template at the time of an upgrade from an operator release without rolling updates. It triggers no
    /// update until the spec changes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub passed_over: Option<Template>,
    /// The last finalized upgrade. It is written before the members are notified.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub finalized: Option<Finalized>,
}

impl TemplateRevisions {
    /// Whether the bootstrap template is the only revision that ever existed.
    pub fn is_first(&self) -> bool {
        *self == Self::default()
    }
}

impl Record {
    /// Number of the revision that produces the same pods as this template.
    pub fn template_revision(&self, template: &Template) -> Option<u32> {
        let is_passed_over = || self.editions.passed_over.as_ref().is_some_and(|one| one.is_alike(template));
        if self.template.is_alike(template) || is_passed_over() {
            return Some(self.editions.proven);
        }
        self.editions.others.iter().find(|one| one.template.is_alike(template)).map(|one| one.number)
    }

    /// A revision other than the last known good one.
    pub fn other_template_revision(&self, number: u32) -> Option<&TemplateRevision> {
        self.editions.others.iter().find(|one| one.number == number)
    }

    /// The template of a recorded revision.
    pub fn template_of(&self, number: u32) -> Option<&Template> {
        let other = || self.other_template_revision(number).map(|one| &one.template);
        if number == self.editions.proven { Some(&self.template) } else { other() }
    }

    /// Adds a template as a new revision, and returns its number.
    pub fn add_template_revision(&mut self, template: Template) -> u32 {
        self.editions.passed_over = None;
        self.editions.last += 1;
        let number = self.editions.last;
        self.editions.others.push(TemplateRevision { number, template, failure: None, not_taken: 0 });
        self.format = self.format.max(FORMAT_WITH_REVISIONS);
        number
    }

    /// Makes this the last known good revision, which every recreated pod gets from now on.
    pub fn prove(&mut self, number: u32) {
        let Some(index) = self.editions.others.iter().position(|one| one.number == number) else { return };
        let last_good = self.editions.others.remove(index);
        let template = std::mem::replace(&mut self.template, last_good.template);
        self.editions.others.push(TemplateRevision {
            number: self.editions.proven,
            template,
            failure: None,
            not_taken: 0,
        });
        self.editions.proven = number;
    }

    /// Abandons this revision. No further pod gets it, and a member's update to it is cancelled, so that the member
    /// returns to service.
    pub fn give_up(&mut self, number: u32, why: &str) {
        let given_up = self.editions.others.iter_mut().filter(|one| one.number == number);
        given_up.for_each(|one| one.failure = Some(why.to_owned()));
        self.call_off(number);
    }

    /// Cancels a member's update to this revision.
    pub fn call_off(&mut self, number: u32) {
        self.operation.take_if(|operation| operation.work == Work::Update { edition: number });
    }

    /// Removes the revisions that are neither requested nor in use, and clears the failures of those that are no longer
    /// requested.
    pub fn prune_template_revisions(&mut self, wanted: u32, spec: &Template, is_used: impl Fn(u32) -> bool) {
        self.editions.passed_over.take_if(|one| !one.is_alike(spec));
        self.editions.others.retain(|one| one.number == wanted || is_used(one.number));
        for revision in self.editions.others.iter_mut().filter(|one| one.number != wanted) {
            revision.failure = None;
        }
    }
}
