//! Validates `spec.observability.tracing`.

use quorate_trace::MILLION;

use crate::crd::pods::FLAGS;
use crate::crd::{QuorateClusterSpec, TracingSpec};

use super::{Error, within};

/// The flags that the operator sets for tracing. A member does not start if a variable sets one of them too.
const TRACING_FLAGS: [&str; 4] = [
    "ENABLE_DISTRIBUTED_TRACING",
    "DISTRIBUTED_TRACING_ADDRESS",
    "DISTRIBUTED_TRACING_INSTANCE_ID",
    "DISTRIBUTED_TRACING_SAMPLING_RATE",
];

/// The members' tracing settings; `None` if tracing is disabled.
pub(super) fn parse(spec: &QuorateClusterSpec) -> Result<Option<TracingSpec>, Error> {
    let Some(tracing) = spec.observability.as_ref().and_then(|all| all.tracing.as_ref()) else { return Ok(None) };
    if !is_host_and_port(&tracing.address) {
        return Err(Error::CollectorAddress { address: tracing.address.clone() });
    }
    let field = "observability.tracing.samplingRatePerMillion";
    within(field, tracing.sampling_rate_per_million, 0..=i64::from(MILLION))?;
    let sets_a_flag = |name: &str| {
        FLAGS.iter().filter_map(|prefix| name.strip_prefix(prefix)).any(|flag| TRACING_FLAGS.contains(&flag))
    };
    match spec.pods.env.iter().find(|one| sets_a_flag(&one.name)) {
        Some(one) => Err(Error::Variable { variable: one.name.clone() }),
        None => Ok(Some(tracing.clone())),
    }
}

/// Whether the text is a DNS name, an IPv4 address or a bracketed IPv6 address, followed by a port.
///
/// Invariant: it accepts all that the CRD accepts, because an invalid spec stops repairs. A member with an unusable address
/// only disables tracing.
pub(crate) fn is_host_and_port(text: &str) -> bool {
    let Some((host, port)) = text.rsplit_once(':') else { return false };
    let is_host = match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
        Some(address) => {
            !address.is_empty() && address.bytes().all(|byte| byte.is_ascii_hexdigit() || b":.".contains(&byte))
        }
        None => {
            host.starts_with(|first: char| first.is_ascii_alphanumeric())
                && host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-.".contains(&byte))
        }
    };
    is_host && !port.starts_with(['0', '+']) && port.parse::<u16>().is_ok()
}
