//! Clients that keep writing through every member, as the user `u` if authentication is enabled, and a ledger of their acknowledged writes.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_api::etcdserverpb as pb;
use quorate_api::etcdserverpb::auth_client::AuthClient;
use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_testkit::Member;
use tokio::runtime::Runtime;
use tonic::transport::Endpoint;

use crate::users::with;

const PAUSE: Duration = Duration::from_millis(10);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(90);

/// The key of each acknowledged put, by revision. Each key is put once.
pub type Writes = BTreeMap<i64, String>;

#[derive(Default)]
struct Records {
    acknowledged: Writes,
    errors: Vec<String>,
    violations: Vec<String>,
}

/// The clients have a separate runtime, so they continue while the test blocks on a process.
pub struct Ledger {
    records: Arc<Mutex<Records>>,
    runtime: Option<Runtime>,
}

impl Ledger {
    pub fn start(cluster: &[Member]) -> Ledger {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let ledger = Ledger { records: Arc::default(), runtime: Some(runtime) };
        cluster.iter().for_each(|member| ledger.add(member));
        ledger
    }

    pub fn add(&self, member: &Member) {
        let prefix = format!("a/{}/{:x}", member.name, rand::random::<u64>());
        self.runtime.as_ref().unwrap().spawn(write(member.client_url(), prefix, self.records.clone()));
    }

    /// Returns the failed requests since the last call.
    pub fn take_errors(&self) -> Vec<String> {
        std::mem::take(&mut self.records.lock().unwrap().errors)
    }

    /// Waits for this many more acknowledged writes, through one member or through any.
    pub async fn until_written(&self, count: usize, through: Option<&Member>) {
        let prefix = through.map_or_else(String::new, |member| format!("a/{}/", member.name));
        let written =
            || self.records.lock().unwrap().acknowledged.values().filter(|key| key.starts_with(&prefix)).count();
        let wanted = written() + count;
        let progress = async {
            while written() < wanted {
                tokio::time::sleep(5 * PAUSE).await;
            }
        };
        let is_written = tokio::time::timeout(PROGRESS_TIMEOUT, progress).await.is_ok();
        assert!(is_written, "{:?}\n{}", self.take_errors().last(), through.map(Member::log_tail).unwrap_or_default());
    }

    /// The writes so far. Fails if a client has seen a stale read, or two writes with one revision.
    pub fn writes(&self) -> Writes {
        let records = self.records.lock().unwrap();
        assert_eq!(records.violations, Vec::<String>::new());
        records.acknowledged.clone()
    }

    /// Stops the clients, and returns all their writes.
    pub async fn stop(mut self) -> Writes {
        let runtime = self.runtime.take().unwrap();
        tokio::task::spawn_blocking(|| drop(runtime)).await.unwrap();
        self.writes()
    }
}

/// The first of these writes that a member lacks at its revision. Fails if the member has applied a write twice.
pub async fn first_missing(member: &Member, token: &str, writes: &Writes) -> Option<(i64, String)> {
    let range = pb::RangeRequest { key: "a/".into(), range_end: "a0".into(), keys_only: true, ..Default::default() };
    let mut kv = member.kv().max_decoding_message_size(usize::MAX);
    let stored = kv.range(with(token, range)).await.unwrap().into_inner().kvs;
    assert!(stored.iter().all(|kv| kv.version == 1), "{} has applied a write twice", member.name);
    let stored: BTreeMap<_, _> = stored.into_iter().map(|kv| (kv.mod_revision, kv.key)).collect();
    let is_missing =
        |(revision, key): &(&i64, &String)| stored.get(revision).is_none_or(|found| found != key.as_bytes());
    writes.iter().find(is_missing).map(|(revision, key)| (*revision, key.clone()))
}

impl Drop for Ledger {
    fn drop(&mut self) {
        self.runtime.take().into_iter().for_each(Runtime::shutdown_background);
    }
}

/// Puts new keys, and reads the newest one that any client has put.
async fn write(url: String, prefix: String, records: Arc<Mutex<Records>>) {
    let channel = Endpoint::from_shared(url.clone()).unwrap().timeout(REQUEST_TIMEOUT).connect_lazy();
    let (mut kv, mut token) = (KvClient::new(channel.clone()), None::<String>);
    for number in 0..u64::MAX {
        let step = async {
            let token = match &mut token {
                Some(token) => token,
                none => {
                    let login = pb::AuthenticateRequest { name: "u".to_owned(), password: "u".to_owned() };
                    none.insert(match AuthClient::new(channel.clone()).authenticate(login).await {
                        Err(status) if status.message().contains("not enabled") => String::new(),
                        response => response?.into_inner().token,
                    })
                }
            };
            let key = format!("{prefix}/{number}");
            let put = kv.put(with(token, pb::PutRequest { key: key.clone().into(), ..Default::default() })).await?;
            let revision = put.into_inner().header.unwrap().revision;
            let newest = {
                let mut records = records.lock().unwrap();
                let other = records.acknowledged.insert(revision, key.clone());
                records.violations.extend(other.map(|other| format!("{key} and {other} have revision {revision}")));
                records.acknowledged.last_key_value().unwrap().1.clone()
            };
            let read =
                kv.range(with(token, pb::RangeRequest { key: newest.clone().into(), ..Default::default() })).await?;
            records
                .lock()
                .unwrap()
                .violations
                .extend((read.get_ref().count != 1).then(|| format!("{url} lacks {newest}")));
            Ok::<(), tonic::Status>(())
        };
        if let Err(status) = step.await {
            records.lock().unwrap().errors.push(format!("{url}: {}", status.message()));
            token = None;
        }
        tokio::time::sleep(PAUSE).await;
    }
}
