//! `auth enable|disable|status`.

use quorate_api::Error as Api;
use quorate_api::etcdserverpb::{
    AuthDisableRequest, AuthEnableRequest, AuthRoleAddRequest, AuthStatusRequest, AuthUserGrantRoleRequest,
};
use tonic::Status;

use super::{Context, write};
use crate::Error;
use crate::client::Client;

/// The user and the role with all permissions.
const ROOT: &str = "root";

/// Enables authentication, first granting the root role to the root user if necessary.
pub async fn enable(context: &Context) -> Result<(), Error> {
    if !context.args().is_empty() {
        return Err(Error::Arguments("auth enable command does not accept any arguments"));
    }
    context
        .call(async |client| match client.auth().auth_enable(AuthEnableRequest {}).await {
            Err(status) if is(&status, Api::RootRoleNotExist) => {
                make_root(&client).await?;
                client.auth().auth_enable(AuthEnableRequest {}).await
            }
            done => done,
        })
        .await?;
    Ok(write(b"Authentication Enabled\n")?)
}

async fn make_root(client: &Client) -> Result<(), Status> {
    match client.auth().role_add(AuthRoleAddRequest { name: ROOT.into() }).await {
        Err(status) if !is(&status, Api::RoleAlreadyExist) => return Err(status),
        _ => {}
    }
    let request = AuthUserGrantRoleRequest { user: ROOT.into(), role: ROOT.into() };
    client.auth().user_grant_role(request).await.map(drop)
}

fn is(status: &Status, error: Api) -> bool {
    status.message() == error.message()
}

pub async fn disable(context: &Context) -> Result<(), Error> {
    if !context.args().is_empty() {
        return Err(Error::Arguments("auth disable command does not accept any arguments"));
    }
    context.call(async |client| client.auth().auth_disable(AuthDisableRequest {}).await).await?;
    Ok(write(b"Authentication Disabled\n")?)
}

pub async fn status(context: &Context) -> Result<(), Error> {
    if !context.args().is_empty() {
        return Err(Error::Arguments("auth status command does not accept any arguments"));
    }
    context.settings.format.ensure_not_table()?;
    context.settings.format.ensure_not_fields()?;
    let response = context.read(async |client| client.auth().auth_status(AuthStatusRequest {}).await).await?;
    context.print(response.get_ref())
}
