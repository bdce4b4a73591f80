//! The workloads of `check`, and the clients that write them.

use std::cell::RefCell;

use bytes::Bytes;
use quorate_api::etcdserverpb::PutRequest;
use tokio::time::Instant;

use super::report::Report;
use crate::Error;
use crate::client::Client;

/// etcdctl's workloads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Load {
    /// Puts per second for `perf`, or the number of keys for `datascale`.
    pub amount: u32,
    pub clients: u32,
}

impl Load {
    pub fn perf(name: &str) -> Result<Load, Error> {
        Load::named(name, [150, 1000, 8000, 15000])
    }

    pub fn datascale(name: &str) -> Result<Load, Error> {
        Load::named(name, [10_000, 100_000, 1_000_000, 3_000_000])
    }

    fn named(name: &str, amounts: [u32; 4]) -> Result<Load, Error> {
        let (size, clients) = match name {
            "s" | "small" => (0, 50),
            "m" | "medium" => (1, 200),
            "l" | "large" => (2, 500),
            "xl" | "xLarge" => (3, 1000),
            _ => return Err(Error::Load(name.to_owned())),
        };
        Ok(Load { amount: amounts[size], clients })
    }
}

/// The clients, and the keys and values that they put.
pub struct Puts<'a> {
    pub clients: &'a [Client],
    pub prefix: &'a str,
    /// Without the prefix.
    pub key_bytes: usize,
    pub value_bytes: usize,
}

impl Puts<'_> {
    /// Every client puts keys one at a time, for as long as `more` returns true.
    pub async fn run(&self, more: impl AsyncFn() -> bool) -> Report {
        let start = Instant::now();
        let value = Bytes::from(vec![0; self.value_bytes]);
        let report = RefCell::new(Report::default());
        let clients = self.clients.iter().map(|client| self.put_one_by_one(client, &value, &more, &report));
        futures::future::join_all(clients).await;
        let mut report = report.into_inner();
        report.total = start.elapsed();
        report
    }

    async fn put_one_by_one(
        &self,
        client: &Client,
        value: &Bytes,
        more: &impl AsyncFn() -> bool,
        report: &RefCell<Report>,
    ) {
        while more().await {
            let request = PutRequest { key: self.key(), value: value.clone(), ..PutRequest::default() };
            let sent = Instant::now();
            let result = client.kv().put(request).await;
            report.borrow_mut().add(sent.elapsed(), result.err());
        }
    }

    fn key(&self) -> Bytes {
        let mut key = self.prefix.as_bytes().to_vec();
        key.extend(rand::random::<u64>().to_le_bytes());
        key.resize(self.prefix.len() + self.key_bytes, 0);
        key.into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loads_have_etcdctls_names_and_sizes() {
        assert_eq!(Load::perf("s").unwrap(), Load { amount: 150, clients: 50 });
        assert_eq!(Load::perf("xLarge").unwrap(), Load { amount: 15_000, clients: 1000 });
        assert_eq!(Load::datascale("medium").unwrap(), Load { amount: 100_000, clients: 200 });
        let error = Load::perf("huge").unwrap_err();
        assert_eq!((error.to_string().as_str(), error.exit_code()), ("unknown load option huge", 4));
    }
}
