//! Finds clients that still use the source, by its metrics. A fence stops neither watches nor keep-alives, nor reads since etcd 3.6. These
//! clients would see stale data without an error, and believe that they still hold their locks.

use std::time::Duration;

use futures::future::join_all;

use super::Source;
use super::error::Error;
use crate::net::remote::Dialer;

/// The samples span 2 s. The standby's own keep-alive streams are short, so some sample should have none of them.
const SAMPLES: u32 = 5;
const SAMPLE_INTERVAL: Duration = Duration::from_millis(500);
const FETCH_TIMEOUT: Duration = Duration::from_secs(5);

/// The metrics of one member.
#[derive(Debug, Clone, Copy, PartialEq)]
struct Sample {
    watch_streams: f64,
    keep_alive_streams: f64,
    /// Including the streams that have ended.
    keep_alive_calls: f64,
    reads: f64,
}

impl Sample {
    fn parse(metrics: &str) -> Option<Sample> {
        let value = |line: &str| line.rsplit(' ').next()?.parse::<f64>().ok();
        let streams = metrics.lines().find(|line| line.starts_with("etcd_debugging_mvcc_watch_stream_total "));
        let calls = |name: &str, method: &str| -> f64 {
            metrics.lines().filter(|line| line.starts_with(name) && line.contains(method)).filter_map(value).sum()
        };
        let keep_alives = |name| calls(name, "grpc_method=\"LeaseKeepAlive");
        Some(Sample {
            watch_streams: value(streams?)?,
            keep_alive_streams: keep_alives("grpc_server_started_total{") - keep_alives("grpc_server_handled_total{"),
            keep_alive_calls: keep_alives("grpc_server_started_total{"),
            // This includes RangeStream.
            reads: calls("grpc_server_started_total{", "grpc_method=\"Range"),
        })
    }
}

/// Returns a warning for each endpoint or member that could not be checked.
///
/// # Errors
/// `Clients` if there are any.
pub async fn reject(source: &Source) -> Result<Vec<String>, Error> {
    let dialer = Source::dialer(source.settings()).map_err(|error| std::io::Error::other(error.to_string()))?;
    let endpoints: Vec<_> =
        source.settings().endpoints.iter().filter(|endpoint| source.may_be_source(endpoint)).collect();
    let (mut warnings, mut found, mut watch_streams, mut others) = (Vec::new(), Vec::new(), 0.0, 0.0);
    let observed = join_all(endpoints.iter().map(|endpoint| observe(&dialer, endpoint))).await;
    for (endpoint, observed) in endpoints.iter().zip(observed) {
        match observed {
            Ok(Sample { watch_streams: watches, keep_alive_streams: keep_alives, keep_alive_calls, reads }) => {
                if keep_alive_calls > 0.0 {
                    warnings.push(format!(
                        "{endpoint} had {keep_alive_calls} short keep-alive streams in 2 s. Unless a standby has forwarded them, a client \
                         still holds a lease there: stop the source now"
                    ));
                }
                (watch_streams, others) = (watch_streams + watches, others + keep_alives + reads);
                found.push(format!(
                    "{endpoint} has {watches} watch streams, {keep_alives} keep-alive streams and {reads} reads in 2 s"
                ));
            }
            Err(reason) => warnings
                .push(format!("{endpoint} was not checked for clients, because its metrics are unavailable: {reason}")),
        }
    }
    if watch_streams > 1.0 || others > 0.0 {
        let found = found.join("; ");
        return Err(Error::Clients(format!("the source has clients besides the standby's one watch stream ({found})")));
    }
    let (members, listed) = (source.list_members().await?, endpoints.len());
    if members > listed {
        warnings
            .push(format!("the source has {members} members, but only {listed} endpoints were checked for clients"));
    }
    Ok(warnings)
}

/// The streams that a member had throughout the samples, and the reads between them.
async fn observe(dialer: &Dialer, endpoint: &crate::config::RegistryEndpoint) -> Result<Sample, String> {
    let fetch = || async move {
        let page = tokio::time::timeout(FETCH_TIMEOUT, dialer.get(endpoint, "/metrics"))
            .await
            .map_err(|_| "timeout".to_owned())?;
        Sample::parse(&page.map_err(|error| error.to_string())?).ok_or_else(|| "they are not etcd's".to_owned())
    };
    let first = fetch().await?;
    let mut observed = Sample { reads: 0.0, ..first };
    for _ in 1..SAMPLES {
        tokio::time::sleep(SAMPLE_INTERVAL).await;
        let next = fetch().await?;
        observed = Sample {
            watch_streams: observed.watch_streams.min(next.watch_streams),
            keep_alive_streams: observed.keep_alive_streams.min(next.keep_alive_streams).max(0.0),
            keep_alive_calls: (next.keep_alive_calls - first.keep_alive_calls).max(0.0),
            reads: (next.reads - first.reads).max(0.0),
        };
    }
    Ok(observed)
}
