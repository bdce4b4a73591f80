//! Collects what `top` shows: calls and watchers from all members, and stored sizes, summed by user, client and prefix.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use quorate_api::admin::{ActivityRequest, ClientActivity, Grouping, SizesRequest};
use serde::Serialize;

use crate::Error;
use crate::client::failover::Failover;
use crate::client::members::{Members, Reached};
use crate::value::{escape, escape_line};

/// The totals of a user, a client or a prefix.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Row {
    /// Escaped; `None` for anonymous users, and for calls without a key.
    pub name: Option<String>,
    pub requests_per_second: f64,
    pub received_bytes_per_second: f64,
    pub sent_bytes_per_second: f64,
    pub watchers: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keys: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stored_bytes: Option<u64>,
}

#[derive(Debug, Clone, Default, Serialize)]
pub(crate) struct Report {
    pub users: Vec<Row>,
    pub clients: Vec<Row>,
    pub prefixes: Vec<Row>,
    /// The number of members that were sampled.
    pub members: usize,
    pub warnings: Vec<String>,
}

/// The number of keys and their size, by escaped prefix.
pub(crate) type Sizes = BTreeMap<String, (u64, u64)>;

pub(crate) async fn sizes(cluster: &Failover, grouping: &Grouping) -> Result<Sizes, Error> {
    let (mut request, mut sizes) =
        (SizesRequest { grouping: Some(grouping.clone()), ..Default::default() }, Sizes::new());
    loop {
        let page = super::sizes(cluster, &request).await?;
        for size in page.sizes {
            let (keys, bytes) = sizes.entry(escape(&size.prefix)).or_default();
            (*keys, *bytes) = (*keys + size.keys, *bytes + size.bytes);
        }
        if page.next.is_empty() {
            return Ok(sizes);
        }
        request.start = page.next;
    }
}

/// Samples all members for one period. It fails only if no member can be sampled.
pub(crate) async fn sample(
    (cluster, members): (&Failover, &Members),
    grouping: &Grouping,
    period: Duration,
    sizes: &Sizes,
) -> Result<Report, Error> {
    let request = ActivityRequest {
        grouping: Some(grouping.clone()),
        duration_ms: period.as_millis().try_into().unwrap_or(u32::MAX),
    };
    let sample = |Reached { member, status }: Reached| async {
        let sampled = async { super::activity(&status?.0.waiting_longer(period), &request).await };
        (member, sampled.await)
    };
    let (mut report, mut activity, mut failure) = (Report::default(), Vec::new(), None);
    for (member, sampled) in join_all(members.reach(cluster).await?.into_iter().map(sample)).await {
        let name = escape_line(&member.name);
        match sampled {
            Ok(sampled) => {
                report.members += 1;
                activity.extend(sampled.rows);
                let warning =
                    || format!("member {name} has too many prefixes, and sums the rest in one row: lower the depth");
                report.warnings.extend(sampled.truncated.then(warning));
            }
            Err(error) => {
                report.warnings.push(format!("the calls of member {name} are missing: {error}"));
                failure = Some(error);
            }
        }
    }
    if let Some(error) = failure.filter(|_| report.members == 0) {
        return Err(error);
    }
    let named = |name: &str| (!name.is_empty()).then(|| escape_line(name));
    report.users = sum(&activity, period, |row| named(&row.user)).into_values().collect();
    report.clients = sum(&activity, period, |row| named(&row.address)).into_values().collect();
    let mut prefixes = sum(&activity, period, |row| row.prefix.as_deref().map(escape));
    for (prefix, (keys, bytes)) in sizes {
        let row = prefixes.entry(Some(prefix.clone())).or_default();
        (row.name, row.keys, row.stored_bytes) = (Some(prefix.clone()), Some(*keys), Some(*bytes));
    }
    report.prefixes = prefixes.into_values().collect();
    Ok(report)
}

fn sum(
    activity: &[ClientActivity],
    period: Duration,
    name: impl Fn(&ClientActivity) -> Option<String>,
) -> BTreeMap<Option<String>, Row> {
    let (mut rows, rate) = (BTreeMap::new(), |count: u64| count as f64 / period.as_secs_f64());
    for one in activity {
        let row = rows.entry(name(one)).or_insert_with_key(|name| Row { name: name.clone(), ..Row::default() });
        row.requests_per_second += rate(one.requests);
        row.received_bytes_per_second += rate(one.received_bytes);
        row.sent_bytes_per_second += rate(one.sent_bytes);
        row.watchers += one.watchers;
    }
    rows
}

/// The column by which rows are ranked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Rank {
    Requests,
    Bytes,
    Watchers,
    Stored,
}

impl Rank {
    pub fn parse(text: &str) -> Result<Rank, super::Error> {
        match text {
            "requests" => Ok(Rank::Requests),
            "bytes" => Ok(Rank::Bytes),
            "watchers" => Ok(Rank::Watchers),
            "stored" => Ok(Rank::Stored),
            _ => Err(super::Error::Value(
                text.to_owned(),
                "a column to sort by: use requests, bytes, watchers or stored",
            )),
        }
    }
}

impl Report {
    /// Keeps the highest rows of each table; all for a limit of 0. The other columns break ties.
    pub fn rank(&mut self, rank: Rank, limit: usize) {
        let order = |row: &Row| {
            let bytes = row.received_bytes_per_second + row.sent_bytes_per_second;
            let all = [row.requests_per_second, bytes, row.watchers as f64, row.stored_bytes.unwrap_or(0) as f64];
            // The bits of a float that is not negative are ordered like its value.
            std::cmp::Reverse((all[rank as usize].to_bits(), all.map(f64::to_bits)))
        };
        for rows in [&mut self.users, &mut self.clients, &mut self.prefixes] {
            rows.sort_by_key(order);
            rows.truncate(if limit == 0 { usize::MAX } else { limit });
        }
    }
}
