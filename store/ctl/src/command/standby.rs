//! `standby status` and `promote`. Quorate only.

use quorate_api::admin::{PromoteRequest, StandbyStatusRequest};
use tokio::time::Instant;
use tonic::Code;

use super::{Context, connect};
use crate::Error;
use crate::client::call_any;
use crate::flags::{Flag, Kind, flag};

pub const PROMOTE_DETAILS: &str = "\
Fences the source with a CORRUPT alarm, replicates its last revisions, compares the hashes, and then accepts writes. If a step fails, the
source remains the primary. The promotion continues if this command is interrupted; run it again to see the result.";

const FORCE: Flag = flag(
    "force",
    Kind::Bool(false),
    "promote without the source, which is lost; writes that were not replicated are lost",
);
const ALLOW_CLIENTS: Flag =
    flag("allow-clients", Kind::Bool(false), "promote even if clients still read from the source");
const SKIP_HASH_CHECK: Flag = flag("skip-hash-check", Kind::Bool(false), "do not compare HashKV with the source");
pub(crate) const IGNORE_FENCE: Flag = flag(
    "ignore-fence",
    Kind::Bool(false),
    "with --force, promote although another standby has fenced the source; that cluster must be permanently stopped",
);

pub const PROMOTE: &[Flag] = &[FORCE, ALLOW_CLIENTS, SKIP_HASH_CHECK, IGNORE_FENCE];

pub async fn status(context: &Context) -> Result<(), Error> {
    if !context.args().is_empty() {
        return Err(Error::Arguments("standby status takes no arguments"));
    }
    let response = context.read(async |client| client.standby().status(StandbyStatusRequest {}).await).await;
    let response = response.map_err(|error| match error {
        Error::Rpc(status) if status.code() == Code::Unimplemented => Error::NoStandbyService,
        error => error,
    })?;
    context.print(response.get_ref())
}

/// Waits without a timeout, because the checks may read the whole database.
pub async fn promote(context: &Context) -> Result<(), Error> {
    if !context.args().is_empty() {
        return Err(Error::Arguments("promote takes no arguments; to promote a learner, use member promote"));
    }
    context.settings.format.ensure_not_table()?;
    context.settings.format.ensure_not_fields()?;
    let [force, allow_clients, skip_hash_check, ignore_fence] =
        [FORCE, ALLOW_CLIENTS, SKIP_HASH_CHECK, IGNORE_FENCE].map(|flag| context.parsed.bool(&flag));
    let client = connect(&context.settings.client, Instant::now() + context.settings.command_timeout).await?;
    let request = PromoteRequest { force, allow_clients, skip_hash_check, ignore_fence };
    let response =
        call_any(client, &context.settings.client, async |client| client.standby().promote(request).await).await;
    let response = response.map_err(|status| match status.code() {
        Code::Unavailable | Code::Unknown | Code::Cancelled => Error::PromotionUnknown(Box::new(status.into())),
        Code::Unimplemented => Error::NoStandbyService,
        _ => status.into(),
    })?;
    context.print(response.get_ref())
}
