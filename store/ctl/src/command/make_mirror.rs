//! `make-mirror`: copies keys to another cluster, and then replicates every change.

use std::cell::Cell;
use std::future::ready;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use quorate_api::etcdserverpb::request_op::Request;
use quorate_api::etcdserverpb::{DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest};
use quorate_api::mvccpb::event::EventType;
use quorate_api::mvccpb::{Event, KeyValue};
use tokio::time::Instant;
use tonic::Status;

use super::{Context, connect, text, write};
use crate::client::events::Events;
use crate::client::{Client, Options, prefix_end, repeat_read};
use crate::flags::{Flag, Kind, Parsed, flag};
use crate::{Error, password, settings};

const PREFIX: Flag = flag("prefix", Kind::Text(""), "copy only keys with this prefix");
const REV: Flag =
    flag("rev", Kind::Int(0), "copy only changes from this revision on (0 = the current keys, then all changes)");
const MAX_TXN_OPS: Flag =
    flag("max-txn-ops", Kind::Int(128), "maximum number of changes in one transaction (0 = no limit)");
const DEST_PREFIX: Flag =
    flag("dest-prefix", Kind::Text(""), "prefix that replaces --prefix in the destination cluster");
const NO_DEST_PREFIX: Flag =
    flag("no-dest-prefix", Kind::Bool(false), "remove --prefix from the keys in the destination cluster");
const DEST_CERT: Flag = flag("dest-cert", Kind::Text(""), "TLS client certificate file for the destination cluster");
const DEST_KEY: Flag = flag("dest-key", Kind::Text(""), "TLS key file for --dest-cert");
const DEST_CACERT: Flag =
    flag("dest-cacert", Kind::Text(""), "verify the destination cluster's servers using this CA bundle");
const DEST_INSECURE_TRANSPORT: Flag = flag(
    "dest-insecure-transport",
    Kind::Bool(true),
    "disable TLS to the destination cluster unless certificates are given",
);
const DEST_USER: Flag = flag("dest-user", Kind::Text(""), "username[:password] for the destination cluster");
const DEST_PASSWORD: Flag = flag("dest-password", Kind::Text(""), "password for the destination cluster");

pub const FLAGS: &[Flag] = &[
    PREFIX,
    REV,
    MAX_TXN_OPS,
    DEST_PREFIX,
    NO_DEST_PREFIX,
    DEST_CERT,
    DEST_KEY,
    DEST_CACERT,
    DEST_INSECURE_TRANSPORT,
    DEST_USER,
    DEST_PASSWORD,
];

pub const DETAILS: &str = "\
Runs until it is interrupted, and prints every 30 seconds how much was copied. Each transaction is copied as one, unless
it has more than --max-txn-ops changes. Other keys in the destination cluster are not touched.";

/// Number of keys read in one request, as in etcdctl.
const PAGE: i64 = 1000;
/// Number of concurrent puts for a page: enough for the destination cluster to batch its log writes.
const PUTS_MAX: usize = 64;
const REPORT_INTERVAL: Duration = Duration::from_secs(30);

pub async fn run(context: &Context) -> Result<(), Error> {
    let [destination] = context.args() else {
        return Err(Error::Arguments("make-mirror takes one destination argument"));
    };
    let parsed = &context.parsed;
    let prefix = parsed.text(&PREFIX);
    let new_prefix = match (parsed.bool(&NO_DEST_PREFIX), parsed.text(&DEST_PREFIX)) {
        (false, "") => prefix,
        (true, "") => "",
        (false, new) => new,
        (true, _) => {
            return Err(Error::Arguments(
                "`--dest-prefix` and `--no-dest-prefix` cannot be set at the same time, choose one",
            ));
        }
    };
    let destination = options(parsed, &context.settings.client, text(destination))?;
    let deadline = Instant::now() + context.settings.command_timeout;
    let mirror = Mirror {
        destination: connect(&destination, deadline).await?,
        source: connect(&context.settings.client, deadline).await?,
        prefix: prefix.to_owned().into(),
        new_prefix: new_prefix.to_owned().into(),
        copied: Cell::new(0),
    };
    let ops_max = usize::try_from(parsed.int(&MAX_TXN_OPS)).ok().filter(|max| *max > 0).unwrap_or(usize::MAX);
    tokio::select! {
        done = mirror.run(&context.settings.client, parsed.int(&REV), ops_max) => done,
        done = mirror.report() => done,
    }
}

/// The options for the destination cluster: those of the source, except for the endpoint, TLS and credentials.
fn options(parsed: &Parsed, source: &Options, endpoint: String) -> Result<Options, Error> {
    let files = settings::tls_files(parsed.text(&DEST_CERT), parsed.text(&DEST_KEY), parsed.text(&DEST_CACERT))?;
    let tls = files != Default::default() || !parsed.bool(&DEST_INSECURE_TRANSPORT);
    let (user, mut password) = (parsed.text(&DEST_USER), parsed.text(&DEST_PASSWORD).to_owned());
    if settings::lacks_password(user, &password) {
        password = password::ask("Destination Password: ")?;
    }
    Ok(Options {
        endpoints: vec![endpoint],
        tls: tls.then_some(files),
        credentials: if user.is_empty() { None } else { Some(settings::named(user, &password)?) },
        ..source.clone()
    })
}

struct Mirror {
    source: Client,
    destination: Client,
    prefix: Bytes,
    new_prefix: Bytes,
    /// Keys written and deleted so far.
    copied: Cell<u64>,
}

impl Mirror {
    async fn run(&self, source: &Options, first_revision: i64, ops_max: usize) -> Result<(), Error> {
        // Revision 1 contains no changes.
        let next = if first_revision > 1 { first_revision } else { self.copy().await? + 1 };
        let (key, range_end) = self.range();
        let mut events = Events::new(&self.source, source, key, range_end, next);
        // Runs until interrupted, or until the destination cluster rejects a write.
        loop {
            let response = events.next().await?;
            let revision = |event: &Event| event.kv.as_ref().map(|kv| kv.mod_revision);
            for together in response.events.chunk_by(|a, b| revision(a) == revision(b)) {
                for part in together.chunks(ops_max) {
                    self.replay(part).await?;
                }
            }
        }
    }

    /// Periodically prints the number of copied keys.
    async fn report(&self) -> Result<(), Error> {
        loop {
            tokio::time::sleep(REPORT_INTERVAL).await;
            write(format!("{}\n", self.copied.get()).as_bytes())?;
        }
    }

    fn range(&self) -> (Bytes, Bytes) {
        let key = if self.prefix.is_empty() { Bytes::from_static(&[0]) } else { self.prefix.clone() };
        (key, prefix_end(&self.prefix))
    }

    /// Copies the current keys, and returns the revision at which they were read.
    async fn copy(&self) -> Result<i64, Status> {
        let (key, range_end) = self.range();
        let mut request = RangeRequest { key, range_end, limit: PAGE, ..RangeRequest::default() };
        // One iteration for each page.
        loop {
            let page = repeat_read(async || self.source.kv().range(request.clone()).await).await?.into_inner();
            if request.revision == 0 {
                request.revision = page.header.unwrap_or_default().revision;
            }
            let next = page.kvs.last().map(|kv| Bytes::from([&kv.key[..], &[0]].concat()));
            let puts = futures::stream::iter(page.kvs).map(|kv| async move {
                self.destination.kv().put(self.put(kv)).await?;
                self.copied.set(self.copied.get() + 1);
                Ok::<(), Status>(())
            });
            puts.buffer_unordered(PUTS_MAX).try_for_each(|()| ready(Ok(()))).await?;
            match next {
                Some(next) if page.more => request.key = next,
                _ => return Ok(request.revision),
            }
        }
    }

    /// Never retried: a delayed duplicate would undo the change after it.
    async fn replay(&self, events: &[Event]) -> Result<(), Status> {
        let success = events.iter().filter_map(|event| {
            let kv = event.kv.clone()?;
            let request = match event.r#type() {
                EventType::Put => Request::RequestPut(self.put(kv)),
                EventType::Delete => {
                    let key = self.renamed(&kv.key);
                    Request::RequestDeleteRange(DeleteRangeRequest { key, ..DeleteRangeRequest::default() })
                }
            };
            Some(RequestOp { request: Some(request) })
        });
        let request = TxnRequest { success: success.collect(), ..TxnRequest::default() };
        self.destination.kv().txn(request).await?;
        self.copied.set(self.copied.get() + events.len() as u64);
        Ok(())
    }

    fn put(&self, kv: KeyValue) -> PutRequest {
        PutRequest { key: self.renamed(&kv.key), value: kv.value, ..PutRequest::default() }
    }

    fn renamed(&self, key: &Bytes) -> Bytes {
        let rest = key.strip_prefix(&self.prefix[..]).unwrap_or(key);
        [&self.new_prefix, rest].concat().into()
    }
}
