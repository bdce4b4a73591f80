//! Plans an undo from a backup, by comparing three states of the keys: the one to return to, the one after the mistake, and the current.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use futures::{Stream, StreamExt};
use prost::Message;
use quorate_api::admin::StateBlock;
use quorate_api::admin::state_block::Content as Block;
use quorate_api::etcdserverpb::RangeRequest;
use quorate_api::mvccpb::KeyValue;

use super::planner::{Content, Planner, Version, Wanted};
use super::spool::{Span, Spool};
use super::{Conflict, Options, Plan};
use crate::Error;
use crate::client::failover::Failover;
use crate::history::{self, Keys};
use crate::value::is_being_deleted;

/// The bucket of etcd's database with the versions of keys, in revision order. The row key of a tombstone is one byte longer.
pub(super) const KEY_BUCKET: &str = "key";
pub(super) const TOMBSTONE_KEY_BYTES: usize = 18;
const KEYS_PER_PAGE: i64 = 200;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct State(pub(super) BTreeMap<Bytes, Version>);

/// The keys of a backup with their values.
#[derive(Default)]
pub(crate) struct Stored {
    pub state: State,
    /// The encoded newest version of each key, and its last version without a `deletionTimestamp`.
    versions: BTreeMap<Bytes, (Span, Option<Span>)>,
    spool: Spool,
}

impl State {
    /// Reads the cluster's keys at a revision.
    pub async fn of_cluster(cluster: &Failover, keys: &Keys, revision: i64) -> Result<State, Error> {
        let Keys { key, range_end } = keys.clone();
        let mut request = RangeRequest { key, range_end, revision, limit: KEYS_PER_PAGE, ..Default::default() };
        let mut state = State::default();
        loop {
            let page = match history::range(cluster, &request).await {
                Err(Error::History(history::Error::Unsupported)) => history::kv_range(cluster, &request).await?,
                page => page?,
            };
            state.0.extend(page.kvs.iter().map(|kv| (Bytes::copy_from_slice(&kv.key), Version::of(kv))));
            match page.kvs.last().filter(|_| page.more) {
                Some(last) => request.key = [&last.key[..], &[0]].concat().into(),
                None => return Ok(state),
            }
        }
    }

    /// Approximates the state at an earlier revision, so that every key that was written since counts as a conflict.
    pub fn rewound_to(&self, revision: i64) -> State {
        let rewind = |(key, now): (&Bytes, &Version)| {
            (key.clone(), if now.revision > revision { now.unknown_predecessor() } else { now.clone() })
        };
        State(self.0.iter().filter(|(_, now)| now.created <= revision).map(rewind).collect())
    }

    pub fn has_selected(&self, options: &Options) -> bool {
        self.0.iter().any(|(key, version)| options.selects(key, &version.traits))
    }

    fn content(&self, key: &[u8]) -> Option<Content> {
        self.0.get(key).map(|version| version.content)
    }
}

impl Stored {
    /// Reads the selected keys from the state of a backup.
    pub async fn read(
        mut blocks: impl Stream<Item = Result<StateBlock, quorate_backup::Error>> + Unpin,
        keys: &Keys,
    ) -> Result<Stored, Error> {
        let mut stored = Stored::default();
        while let Some(block) = blocks.next().await {
            match block?.content {
                Some(Block::Rows(rows)) if rows.bucket == KEY_BUCKET => {
                    for row in rows.rows {
                        let kv = KeyValue::decode(row.value.clone()).map_err(|_| history::Error::Backup)?;
                        if keys.contains(&kv.key) {
                            stored.add(&kv, (row.key.len() != TOMBSTONE_KEY_BYTES).then_some(&row.value))?;
                        }
                    }
                }
                Some(Block::End(_)) => return Ok(stored),
                _ => {}
            }
        }
        Err(history::Error::Backup.into())
    }

    /// Adds the next version of a key. `encoded` is `None` for a tombstone.
    fn add(&mut self, kv: &KeyValue, encoded: Option<&Bytes>) -> Result<(), Error> {
        let Some(encoded) = encoded else {
            self.state.0.remove(&kv.key);
            self.versions.remove(&kv.key);
            return Ok(());
        };
        let key = Bytes::copy_from_slice(&kv.key);
        self.state.0.insert(key.clone(), Version::of(kv));
        let newest = self.spool.add(encoded)?;
        let intact = if is_being_deleted(&kv.value) {
            self.versions.get(&key).and_then(|(_, intact)| *intact)
        } else {
            Some(newest)
        };
        self.versions.insert(key, (newest, intact));
        Ok(())
    }

    /// The version to restore over `after`. An earlier one is used only if the object has been deleted since.
    fn wanted(&self, key: &[u8], after: Option<&Version>) -> Result<Wanted, Error> {
        let read =
            |span: Span| Ok::<_, Error>(KeyValue::decode(self.spool.read(span)?).map_err(|_| history::Error::Backup)?);
        let Some((newest, intact)) = self.versions.get(key).copied() else { return Ok(Wanted::Absent) };
        let kv = read(newest)?;
        Ok(match intact {
            _ if intact == Some(newest) || after.is_some_and(|after| after.created == kv.create_revision) => {
                Wanted::Version(kv)
            }
            Some(intact) => Wanted::Earlier(read(intact)?),
            None => Wanted::BeingDeleted(kv),
        })
    }
}

/// Plans to undo the differences between `before` and `after`.
pub(crate) async fn plan(
    cluster: &Failover,
    before: &Stored,
    [after, current]: [&State; 2],
    options: Options,
) -> Result<Plan, Error> {
    let keys: BTreeSet<&Bytes> = before.state.0.keys().chain(after.0.keys()).collect();
    let mut planner = Planner::new(cluster, options).await?;
    for key in keys.into_iter().filter(|key| before.state.content(key) != after.content(key)) {
        let (then, now) = (after.0.get(key), current.0.get(key));
        let conflict = (now != then).then(|| Conflict::Later(now.map_or(0, |now| now.revision), None));
        planner.add(key, before.wanted(key, then)?, now, conflict).await?;
    }
    planner.finish().await
}
