//! Requests certificates from cert-manager, and reports sources that provide none. No other concern waits for this one, so a failed issuer
//! blocks no repair.

use crate::observed::Child;
use crate::reason::{StallReason, WaitReason};

use super::{Context, Step, children};

pub(super) fn next(context: Context<'_>) -> Option<Step> {
    children::differing(context, |child| matches!(child, Child::Certificate(_))).or_else(|| {
        let problem = context.observed.trust.problems.iter().min_by_key(|problem| problem.is_pending)?;
        Some(match problem.is_pending {
            true => Step::wait(WaitReason::AwaitCertificate, &problem.message),
            false => Step::stall(StallReason::CertificateUnusable, &problem.message),
        })
    })
}
