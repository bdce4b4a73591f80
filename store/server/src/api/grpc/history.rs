//! The `quorate.v1.History` service: changes with their authors, differences, and reads of retained revisions.

use bytes::Bytes;
use quorate_api::Error;
use quorate_api::admin::{self as api, history_server};
use quorate_api::etcdserverpb as pb;
use quorate_core::command::Request as Command;
use quorate_core::history::{self, PageLimits, Readable};
use quorate_core::{feature, mvcc, validate};
use tonic::{Request, Response, Status};

use super::memory::{self, Read};
use super::read_pool::ReadPool;
use super::request::accept;
use crate::state::call::Call;
use crate::state::serving::Operation;
use crate::state::store::{ReadView, Store};
use crate::sys::clock::{millis, unix_millis};
use quorate_core::changes::{self, ChangeLog};

/// A page takes about 50 ms at most, and fits gRPC's default message limit unless a single change is larger.
const PAGE: PageLimits = PageLimits { rows: 100_000, items: 2_000, bytes: 1 << 20 };

pub(super) struct History {
    store: Store,
    read_pool: ReadPool,
}

fn status(error: &history::Error) -> Status {
    match error {
        history::Error::Backwards { .. } => Status::invalid_argument(error.to_string()),
        _ => Status::out_of_range(error.to_string()),
    }
}

fn time(unix_ms: i64) -> String {
    jiff::Timestamp::from_millisecond(unix_ms).map_or_else(|_| unix_ms.to_string(), |time| time.to_string())
}

impl History {
    pub fn new(store: Store) -> History {
        History { store, read_pool: ReadPool::new() }
    }

    /// Runs a linearizable read. The caller must be allowed to read `keys` or, without keys, must be authenticated.
    async fn read<T: Send + 'static>(
        &self,
        call: &Call,
        keys: Option<(Bytes, Bytes)>,
        read: impl Fn(&ReadView, Readable) -> Result<T, history::Error> + Send + 'static,
    ) -> Result<Read<T>, Status> {
        self.store.reader(call).linearizable().await?;
        self.read_locally(call, keys, read).await
    }

    /// Like `read`, but serializable.
    async fn read_locally<T: Send + 'static>(
        &self,
        call: &Call,
        keys: Option<(Bytes, Bytes)>,
        read: impl Fn(&ReadView, Readable) -> Result<T, history::Error> + Send + 'static,
    ) -> Result<Read<T>, Status> {
        let permit = self.store.permissions(call).permit(|auth, caller| match &keys {
            Some((key, range_end)) => auth.permit_read(caller, key, range_end),
            None => auth.permit_user(caller),
        });
        let (permit, store) = (permit.await?, self.store.clone());
        let read = move |view: &ReadView| match read(view, store.readable(view)?) {
            Err(history::Error::Rows(error)) => Err(error),
            result => Ok(result.map_err(|error| status(&error))),
        };
        let (found, charge) = self.read_pool.read(&self.store, call, read).await?.into_parts();
        permit.confirm(&self.store)?;
        Ok(Read::new(found?, charge))
    }
}

/// Validates the keys of a request.
fn checked_keys(key: &Bytes, range_end: &Bytes) -> Result<Option<(Bytes, Bytes)>, Error> {
    if key.is_empty() {
        return Err(Error::EmptyKey);
    }
    Ok(Some((key.clone(), range_end.clone())))
}

#[tonic::async_trait]
impl history_server::History for History {
    async fn status(
        &self,
        request: Request<api::HistoryStatusRequest>,
    ) -> Result<Response<api::HistoryStatusResponse>, Status> {
        let (call, _) = accept(request);
        let store = self.store.clone();
        let read = move |view: &ReadView, readable: Readable| {
            let (age, retention_bytes) = store.retention_limits(view)?.unwrap_or_default();
            Ok(api::HistoryStatusResponse {
                revision: readable.newest,
                compact_revision: view.state.compact_revision,
                oldest_revision: readable.oldest,
                oldest_time_ms: history::oldest_time_ms(view, readable)?.unwrap_or(0),
                retained_bytes: history::retained_bytes(view, &view.state, readable.oldest)?,
                retention_ms: i64::try_from(millis(age)).unwrap_or(i64::MAX),
                retention_bytes,
                records_authors: store.status_ref().feature_level >= feature::AUTHORS,
            })
        };
        Ok(Response::new(self.read(&call, None, read).await?.value))
    }

    async fn revision_at(
        &self,
        request: Request<api::RevisionAtRequest>,
    ) -> Result<Response<api::RevisionAtResponse>, Status> {
        let (call, request) = accept(request);
        let time_ms = request.time_ms;
        let read = move |view: &ReadView, readable| {
            let now_ms = ChangeLog::load(view)?.current().map_or(0, |(_, head)| head.time_ms).max(unix_millis());
            let found = history::revision_at(view, readable, time_ms)?
                .map(|revision| api::RevisionAtResponse { revision, now_ms });
            Ok((found, history::oldest_time_ms(view, readable)?))
        };
        let reason = match self.read(&call, None, read).await?.value {
            (Some(found), _) => return Ok(Response::new(found)),
            (None, Some(oldest)) if oldest > time_ms => format!(
                "the oldest commit time in this member's history is {}. Use a later time, a revision or a backup; \
                 --history-retention sets how long history is kept",
                time(oldest)
            ),
            (None, _) => {
                format!("commit times are recorded only at feature level {}. Use a revision", feature::AUTHORS)
            }
        };
        Err(Status::out_of_range(format!("cannot find the revision at {}: {reason}", time(time_ms))))
    }

    async fn log(&self, request: Request<api::LogRequest>) -> Result<Response<api::LogResponse>, Status> {
        let (call, request) = accept(request);
        let keys = checked_keys(&request.key, &request.range_end)?;
        let read = move |view: &ReadView, readable: Readable| {
            let resets = quorate_core::standby::group(&quorate_core::apply::standby_state(view)?).resets;
            Ok(api::LogResponse { resets, ..history::log(view, readable, &request, PAGE)? })
        };
        let page = self.read(&call, keys, read).await?;
        Ok(memory::respond(self.store.budget(), call.share(), page))
    }

    async fn diff(&self, request: Request<api::DiffRequest>) -> Result<Response<api::DiffResponse>, Status> {
        let (call, request) = accept(request);
        let keys = checked_keys(&request.key, &request.range_end)?;
        if request.from_revision < 1 {
            return Err(Status::invalid_argument("from_revision must be 1 or higher"));
        }
        let page = self.read(&call, keys, move |view, readable| history::diff(view, readable, &request, PAGE)).await?;
        Ok(memory::respond(self.store.budget(), call.share(), page))
    }

    async fn range(&self, request: Request<pb::RangeRequest>) -> Result<Response<pb::RangeResponse>, Status> {
        let (call, request) = accept(request);
        validate::range(&request)?;
        let keys = checked_keys(&request.key, &request.range_end)?;
        if !request.serializable {
            self.store.reader(&call).linearizable().await?;
            if request.revision <= 0 {
                self.store.serving_state().check(Operation::ServeLive).map_err(quorate_api::Error::from)?;
            }
        }
        let read = move |view: &ReadView, readable: Readable| {
            readable.check(request.revision.max(0))?;
            Ok(mvcc::range(view, &mvcc::State { compact_revision: readable.oldest, ..view.state }, &request)?)
        };
        let mut found = self.read_locally(&call, keys, read).await?;
        found.value.header = Some(self.store.header(found.value.header.map_or(0, |header| header.revision)));
        Ok(memory::respond(self.store.budget(), call.share(), found))
    }

    async fn purge(&self, request: Request<api::PurgeRequest>) -> Result<Response<api::PurgeResponse>, Status> {
        let (call, request) = accept(request);
        let revision = Some(request.revision).filter(|revision| *revision > 0).unwrap_or(i64::MAX);
        self.store.reader(&call).linearizable().await?;
        self.store.permissions(&call).require_root().await?;
        let applied_before = self.store.status().applied;
        // Below this level no member retains anything.
        if self.store.status_ref().feature_level >= feature::AUTHORS {
            self.store.writer(&call).propose(Command::PurgeHistory { revision }).await?;
        }
        self.store.swept(self.store.status().compact_revision).await?;
        let read = move |view: &ReadView, readable: Readable| {
            let index = Some(history::purge_index(view)?).filter(|index| *index > applied_before).unwrap_or(0);
            Ok(api::PurgeResponse {
                oldest_revision: readable.oldest,
                compact_revision: view.state.compact_revision,
                index,
            })
        };
        Ok(Response::new(self.read(&call, None, read).await?.value))
    }

    async fn purge_status(
        &self,
        _: Request<api::PurgeStatusRequest>,
    ) -> Result<Response<api::PurgeStatusResponse>, Status> {
        Ok(Response::new(self.store.retention().purge.borrow().clone()))
    }

    async fn ancestry(
        &self,
        request: Request<api::AncestryRequest>,
    ) -> Result<Response<api::AncestryResponse>, Status> {
        let (call, api::AncestryRequest { position }) = accept(request);
        let read = move |view: &ReadView, _| {
            let start = ChangeLog::load(view)?.current().and_then(|(timeline, _)| timeline.start).unwrap_or_default();
            let is_ancestor = position.map(|position| changes::is_ancestor(view, &position)).transpose()? == Some(true);
            Ok(api::AncestryResponse {
                timeline: start.timeline,
                start_revision: start.revision,
                start_time_ms: start.time_ms,
                is_ancestor,
            })
        };
        Ok(Response::new(self.read(&call, None, read).await?.value))
    }
}
