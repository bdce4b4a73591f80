//! `Admin.Recover`. The decision is made in `member/recovery/mod.rs`, and applied by `member/recovery/alone.rs`.

use quorate_api::admin;
use tonic::Status;

use super::{AdminService, blocking, lifecycle_status};
use crate::member::INCIDENT_BYTES_MAX;

impl AdminService {
    pub(super) async fn begin_recovery(
        &self,
        request: admin::RecoverRequest,
    ) -> Result<admin::RecoverResponse, Status> {
        let (member_id, bytes) = (request.member_id, request.incident.len());
        if bytes == 0 || bytes > INCIDENT_BYTES_MAX {
            return Err(Status::invalid_argument(format!(
                "incident is {bytes} bytes long; it must be 1 to {INCIDENT_BYTES_MAX} bytes"
            )));
        }
        // The lock keeps the fence from being lifted during this call.
        let _one = self.changing.lock().await;
        let lifecycle = self.lifecycle.clone();
        let recovery = blocking(move || lifecycle.recover(&request)).await?.map_err(lifecycle_status)?;
        Ok(admin::RecoverResponse { cluster_id: recovery.cluster_id, member_id })
    }
}
