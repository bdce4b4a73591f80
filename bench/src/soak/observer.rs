//! Samples the metrics of a cluster under load.

use std::rc::Rc;
use std::time::Duration;

use hdrhistogram::Histogram;
use quorate_harness::Processors;
use tokio::time::{Instant, sleep_until};

use super::cluster::Cluster;
use super::load::Load;
use super::reading::{Reading, read_all};
use super::row::{Interval, Row};
use crate::error::Result;
use crate::server::Server;

/// A member's exit is noticed within this time, and not only when a row is due.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// A cluster and its last readings. Dropping it stops the members.
pub struct Observer {
    cluster: Cluster,
    load: Rc<Load>,
    /// The members' readings at the end of the last row. The next fields are its time, the term and the machine's CPU
    /// times.
    before: Vec<Reading>,
    since: Instant,
    term: u64,
    processors: Processors,
}

impl Observer {
    /// The first row starts now.
    pub async fn start(mut cluster: Cluster, load: Rc<Load>) -> Result<Self> {
        let before = read_all(&mut cluster).await?;
        let term = load.ledger.borrow().term;
        Ok(Self { cluster, load, before, since: Instant::now(), term, processors: Processors::now()? })
    }

    /// Waits until this moment. Fails if a member exits before then.
    pub async fn wait_until(&mut self, moment: Instant) -> Result<()> {
        while Instant::now() < moment {
            self.cluster.members.iter_mut().try_for_each(Server::check)?;
            sleep_until(moment.min(Instant::now() + LOOK_EVERY)).await;
        }
        Ok(())
    }

    /// The metrics since the last row, and all their latencies. The new row ends at `end` after the warm-up.
    pub async fn row(&mut self, end: Duration) -> Result<(Row, Histogram<u64>)> {
        let (meter, now, processors) = (self.load.take_meter(), Instant::now(), Processors::now()?);
        let after = read_all(&mut self.cluster).await?;
        let (term, given_up) = {
            let ledger = self.load.ledger.borrow();
            (ledger.term, ledger.given_up)
        };
        let stretch = Interval {
            end,
            length: now - self.since,
            meter: &meter,
            elections: term - self.term,
            given_up,
            stolen_percent: processors.stolen_percent_since(self.processors),
        };
        let row = Row::of(&stretch, &self.before, &after);
        (self.before, self.since, self.term, self.processors) = (after, now, term, processors);
        Ok((row, meter.latencies))
    }
}
