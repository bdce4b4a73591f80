//! Former names and paths of public items, so that code written for earlier releases still compiles. Code in this
//! repository does not use them.

use crate::crd::raft::Timers;
use crate::desired::{Limits, Template};

pub use crate::controller::leader;
pub use crate::controller::rbac as rights;
pub use crate::desired::claim;
pub use crate::desired::version as minor;
pub use crate::kubernetes::platform;
pub use crate::kubernetes::protection;
pub use crate::plan::raft_profile as auto;
pub use crate::telemetry::http;
pub use crate::telemetry::metrics;

pub mod id {
    pub use crate::crd::id::bootstrap_cluster_id as founding_cluster;
    pub use crate::crd::id::bootstrap_member_id as founding_member;
    pub use crate::crd::id::*;
}

pub mod api {
    pub use crate::kubernetes::RequestTimeout as Unanswered;
    pub use crate::kubernetes::is_timeout as is_unanswered;
    pub use crate::kubernetes::*;
}

/// Re-exported by `backup::continuous`.
pub(crate) mod in_backup_continuous {
    pub use crate::backup::continuous::problem as trouble;
    pub use crate::observed::FollowReport as Shipped;
    pub use crate::observed::ObservedContinuousBackup as ContinuousSeen;
}

/// Re-exported by `backup`.
pub(crate) mod in_backup {
    pub use crate::backup::idle_time as rests;
    pub use crate::backup::rejected as refused;
    pub use crate::crd::backup::OF_CLUSTER;
    pub use crate::crd::backup::OF_HIBERNATION;
    pub use crate::crd::backup::OF_UPDATE;
    pub use crate::observed::BackupListError as Unread;
    pub use crate::observed::Failure;
    pub use crate::observed::JobState;
    pub use crate::observed::ObjectKey as Key;
    pub use crate::observed::ObservedBackup as BackupSeen;
    pub use crate::observed::ObservedContinuousBackup as ContinuousSeen;
    pub use crate::observed::ObservedJob as JobSeen;
    pub use crate::observed::ObservedSchedule as ScheduleSeen;
    pub use crate::observed::Restored;
    pub use crate::observed::failure;
}

/// Re-exported by `observed`.
pub(crate) mod in_observed {
    pub use crate::observed::ObservedCa as AuthoritySeen;
    pub use crate::observed::ObservedForeignPod as StrangerSeen;
    pub use crate::observed::ObservedMember as MemberSeen;
    pub use crate::observed::ObservedPod as PodSeen;
    pub use crate::observed::ObservedRecord as RecordSeen;
    pub use crate::observed::ObservedStatefulSet as StatefulSetSeen;
    pub use crate::observed::ObservedTrust as TrustSeen;
    pub use crate::observed::ObservedVolume as VolumeSeen;
    pub use crate::observed::OperationRequest as OrderSeen;
    pub use crate::observed::OperationRequestStatus as OrderStatus;
    pub use crate::observed::RejectedPod as RefusedPod;
    pub use crate::observed::VolumeAnnotations as VolumeMark;
}

/// Re-exported by `record`.
pub(crate) mod in_record {
    pub use crate::record::FORMAT_WITH_REVISIONS as FORMAT_WITH_EDITIONS;
    pub use crate::record::LostNodeMember as Homeless;
    pub use crate::record::PodReplacement as Turn;
    pub use crate::record::TemplateRevision as Edition;
    pub use crate::record::TemplateRevisions as Editions;
}

/// Re-exported by `act`.
pub(crate) mod in_act {
    pub mod orders {
        pub use crate::act::requests::report_no_cluster as tell_of_no_cluster;
        pub use crate::act::requests::*;
    }
}

/// Re-exported by `observe`.
pub(crate) mod in_observe {
    pub mod question {
        pub use crate::observe::http::PodConnection as Line;
        pub use crate::observe::http::*;
    }
}

/// Re-exported by `plan`.
pub(crate) mod in_plan {
    pub use crate::plan::LaneStep as Answer;
    pub use crate::plan::is_hibernating as sleeps;
    pub use crate::plan::report_requests as tell_orders;
    pub use crate::plan::request_without_cluster as order_without_cluster;
}

/// Re-exported by `render::job`.
pub(crate) mod in_render_job {
    pub use crate::desired::restore::source;
    pub use crate::render::job::set_archive as tell_archive;
}

/// Re-exported by `status`.
pub(crate) mod in_status {
    pub use crate::status::is_significant_change as is_news;
    pub mod refusal {
        pub use crate::act::rejection::message as said;
        pub use crate::act::rejection::stall;
        pub use crate::status::rejection::PersistentRejection as Lasting;
        pub use crate::status::rejection::*;
    }
}

/// Re-exported by `tls`.
pub(crate) mod in_tls {
    pub use crate::tls::ROTATE_BEFORE as SUCCEED_BEFORE;
    pub use crate::tls::rotate as succeed;
}

/// Re-exported by `plan::guard`.
pub(crate) mod in_plan_guard {
    pub use crate::plan::guard::Rejection as Refusal;
}

/// Re-exported by `render`.
pub(crate) mod in_render {
    pub use crate::render::template_revision as edition;
}

/// Re-exported by `status::rejection`.
pub(crate) mod in_status_rejection {
    pub use crate::status::rejection::previous_stall as standing;
}

impl crate::act::Error {
    #[deprecated(note = "use `is_rejected`")]
    #[doc(hidden)]
    pub fn is_refused(&self) -> bool {
        self.is_rejected()
    }

    #[deprecated(note = "use `is_timeout`")]
    #[doc(hidden)]
    pub fn is_unanswered(&self) -> bool {
        self.is_timeout()
    }
}

impl crate::crd::destination::DestinationSpec {
    #[deprecated(note = "use `location`")]
    #[doc(hidden)]
    pub fn place(&self) -> String {
        self.location()
    }
}

impl crate::observed::MemberState {
    #[deprecated(note = "use `reports_log_end`")]
    #[doc(hidden)]
    pub fn tells_its_log(&self) -> bool {
        self.reports_log_end()
    }
}

impl crate::plan::Stall {
    #[deprecated(note = "use `summary`")]
    #[doc(hidden)]
    pub fn said(&self) -> String {
        self.summary()
    }
}

impl crate::record::Tuning {
    #[deprecated(note = "use `at_bootstrap`")]
    #[doc(hidden)]
    pub fn of_founding(timers: Timers, limits: Limits) -> Self {
        Self::at_bootstrap(timers, limits)
    }
}

impl crate::record::Record {
    #[deprecated(note = "use `template_revision`")]
    #[doc(hidden)]
    pub fn edition(&self, template: &Template) -> Option<u32> {
        self.template_revision(template)
    }

    #[deprecated(note = "use `other_template_revision`")]
    #[doc(hidden)]
    pub fn other_edition(&self, number: u32) -> Option<&crate::record::TemplateRevision> {
        self.other_template_revision(number)
    }

    #[deprecated(note = "use `add_template_revision`")]
    #[doc(hidden)]
    pub fn add_edition(&mut self, template: Template) -> u32 {
        self.add_template_revision(template)
    }

    #[deprecated(note = "use `prune_template_revisions`")]
    #[doc(hidden)]
    pub fn tidy_editions(&mut self, wanted: u32, spec: &Template, is_used: impl Fn(u32) -> bool) {
        self.prune_template_revisions(wanted, spec, is_used);
    }
}
