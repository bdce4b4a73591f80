//! Validates `spec.standby`.

use crate::crd::QuorateClusterSpec;
use crate::crd::pods::FLAGS;
use crate::crd::standby::StandbySpec;

use super::traces::is_host_and_port;
use super::{Error, within};

/// The source of the cluster, if it has one.
pub(super) fn parse(spec: &QuorateClusterSpec) -> Result<Option<StandbySpec>, Error> {
    let Some(standby) = &spec.standby else { return Ok(None) };
    within("standby.endpoints (count)", i64::try_from(standby.endpoints.len()).unwrap_or(i64::MAX), 1..=9)?;
    let is_url = |url: &str| url.strip_prefix("https://").or(url.strip_prefix("http://")).is_some_and(is_host_and_port);
    if let Some(url) = standby.endpoints.iter().find(|url| !is_url(url)) {
        return Err(Error::StandbyEndpoint { url: url.clone() });
    }
    let sets_a_flag = |name: &str| {
        FLAGS.iter().filter_map(|prefix| name.strip_prefix(prefix)).any(|flag| flag.starts_with("STANDBY_"))
    };
    match spec.pods.env.iter().find(|one| sets_a_flag(&one.name)) {
        Some(one) => Err(Error::Variable { variable: one.name.clone() }),
        None => Ok(Some(standby.clone())),
    }
}
