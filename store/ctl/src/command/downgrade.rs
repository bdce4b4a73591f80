//! `downgrade validate|enable|cancel`: downgrades the cluster to an older version.

use quorate_api::etcdserverpb::DowngradeRequest;
use quorate_api::etcdserverpb::downgrade_request::DowngradeAction;

use super::{Context, text};
use crate::Error;
use crate::render::cluster::Downgraded;

pub async fn validate(context: &Context) -> Result<(), Error> {
    run(context, DowngradeAction::Validate, target(context)?, "validate").await
}

pub async fn enable(context: &Context) -> Result<(), Error> {
    run(context, DowngradeAction::Enable, target(context)?, "enable").await
}

pub async fn cancel(context: &Context) -> Result<(), Error> {
    run(context, DowngradeAction::Cancel, String::new(), "cancel").await
}

fn target(context: &Context) -> Result<String, Error> {
    match context.args() {
        [] => Err(Error::Arguments("TARGET_VERSION not provided")),
        [version] if version.is_empty() => Err(Error::Arguments("target version not provided")),
        [version] => Ok(text(version)),
        _ => Err(Error::Arguments("too many arguments")),
    }
}

async fn run(context: &Context, action: DowngradeAction, version: String, what: &'static str) -> Result<(), Error> {
    context.settings.format.ensure_not_table()?;
    context.settings.format.ensure_not_fields()?;
    let request = DowngradeRequest { action: action.into(), version };
    let response = context.call(async |client| client.maintenance().downgrade(request.clone()).await).await?;
    context.print(&Downgraded { what, response: response.into_inner() })
}
