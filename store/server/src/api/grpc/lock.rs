//! etcd's Lock service. The oldest key under a lock's name holds the lock for as long as that key exists.

use bytes::Bytes;
use quorate_api::Error;
use quorate_api::etcdserverpb::{self as pb};
use quorate_api::v3lockpb::{self as lock, lock_server};
use quorate_core::command::Request as Command;
use quorate_core::{apply, validate};
use tonic::{Request, Response, Status};

use super::queues::{Queues, queue_error_status};
use super::request::accept;
use crate::state::call::Call;

pub struct Lock {
    queues: Queues,
}

impl Lock {
    pub fn new(queues: Queues) -> Lock {
        Lock { queues }
    }

    async fn delete(&self, call: &Call, key: Bytes) -> Result<Option<pb::ResponseHeader>, Error> {
        let request = pb::DeleteRangeRequest { key, ..Default::default() };
        validate::delete_range(&request)?;
        let store = self.queues.store();
        match self.queues.primary().propose(call, Command::DeleteRange(request)).await? {
            apply::Response::DeleteRange(deleted) => {
                Ok(Some(store.header(deleted.header.map_or(0, |header| header.revision))))
            }
            other => unreachable!("unexpected response to a delete: {other:?}"),
        }
    }
}

#[tonic::async_trait]
impl lock_server::Lock for Lock {
    async fn lock(&self, request: Request<lock::LockRequest>) -> Result<Response<lock::LockResponse>, Status> {
        let (call, lock::LockRequest { name, lease }) = accept(request);
        let lease = self.queues.session(&call, lease).await.map_err(queue_error_status)?;
        let mut entry = self.queues.enter(&call, &name, lease, None).await.map_err(queue_error_status)?;
        if self.queues.turn(&call, &name, &mut entry).await? {
            // The lease may have expired during the wait, and another client may hold the lock.
            match self.queues.confirm(&call, &entry).await.map_err(queue_error_status)? {
                Some(header) => entry.header = Some(header),
                None => {
                    entry.keep();
                    return Err(Error::SessionExpired.into());
                }
            }
        }
        let header = entry.header;
        Ok(Response::new(lock::LockResponse { header, key: entry.keep() }))
    }

    async fn unlock(&self, request: Request<lock::UnlockRequest>) -> Result<Response<lock::UnlockResponse>, Status> {
        let (call, request) = accept(request);
        let header = self.delete(&call, request.key).await.map_err(queue_error_status)?;
        Ok(Response::new(lock::UnlockResponse { header }))
    }
}
