//! `user add|delete|get|list|passwd|grant-role|revoke-role`.

use quorate_api::authpb::UserAddOptions;
use quorate_api::etcdserverpb::{
    AuthRoleGetRequest, AuthUserAddRequest, AuthUserChangePasswordRequest, AuthUserDeleteRequest, AuthUserGetRequest,
    AuthUserGrantRoleRequest, AuthUserListRequest, AuthUserRevokeRoleRequest,
};

use super::{Context, text, write};
use crate::flags::{Flag, Kind, Parsed, flag};
use crate::render::auth::{Done, Role, User};
use crate::{Error, password};

const INTERACTIVE: Flag =
    flag("interactive", Kind::Bool(true), "prompt for the password; if false, read it from standard input");
const NEW_USER_PASSWORD: Flag = flag("new-user-password", Kind::Text(""), "password of the new user");
const NO_PASSWORD: Flag =
    flag("no-password", Kind::Bool(false), "create a user without a password, who authenticates only by certificate");
const DETAIL: Flag = flag("detail", Kind::Bool(false), "show the permissions of the user's roles");

pub const ADD: &[Flag] = &[INTERACTIVE, NEW_USER_PASSWORD, NO_PASSWORD];
pub const GET: &[Flag] = &[DETAIL];
pub const PASSWD: &[Flag] = &[INTERACTIVE];

pub async fn add(context: &Context) -> Result<(), Error> {
    let [given] = context.args() else {
        return Err(Error::Arguments("user add command requires user name as its argument"));
    };
    context.settings.format.ensure_not_table()?;
    let no_password = context.parsed.bool(&NO_PASSWORD);
    let (name, password) = match no_password {
        true => (text(given), String::new()),
        false => name_and_password(&context.parsed, text(given))?,
    };
    let request = AuthUserAddRequest {
        name: name.clone(),
        password,
        options: Some(UserAddOptions { no_password }),
        ..AuthUserAddRequest::default()
    };
    let response = context.call(async |client| client.auth().user_add(request.clone()).await).await?;
    context.print(&Done::new(format!("User {name} created"), response))
}

/// The password comes from its flag, from `name:password`, or from standard input.
fn name_and_password(parsed: &Parsed, given: String) -> Result<(String, String), Error> {
    let from_flag = parsed.text(&NEW_USER_PASSWORD);
    if !from_flag.is_empty() {
        return Ok((given, from_flag.to_owned()));
    }
    match given.split_once(':') {
        Some(("", _)) => Err(Error::Arguments("empty user name is not allowed")),
        Some((name, password)) => Ok((name.to_owned(), password.to_owned())),
        None => {
            let password = typed(parsed, &given)?;
            Ok((given, password))
        }
    }
}

fn typed(parsed: &Parsed, user: &str) -> Result<String, Error> {
    if parsed.bool(&INTERACTIVE) { password::choose(user) } else { password::from_input() }
}

pub async fn delete(context: &Context) -> Result<(), Error> {
    let [name] = context.args() else {
        return Err(Error::Arguments("user delete command requires user name as its argument"));
    };
    context.settings.format.ensure_not_table()?;
    let name = text(name);
    let request = AuthUserDeleteRequest { name: name.clone() };
    let response = context.call(async |client| client.auth().user_delete(request.clone()).await).await?;
    context.print(&Done::new(format!("User {name} deleted"), response))
}

pub async fn get(context: &Context) -> Result<(), Error> {
    let [name] = context.args() else {
        return Err(Error::Arguments("user get command requires user name as its argument"));
    };
    context.settings.format.ensure_not_table()?;
    let detail = context.parsed.bool(&DETAIL);
    if !detail {
        context.settings.format.ensure_not_fields()?;
    }
    let name = text(name);
    let request = AuthUserGetRequest { name: name.clone() };
    let response = context.read(async |client| client.auth().user_get(request.clone()).await).await?.into_inner();
    if !detail {
        return context.print(&User { name, response });
    }
    write(format!("User: {name}\n").as_bytes())?;
    for role in response.roles {
        write(b"\n")?;
        let request = AuthRoleGetRequest { role: role.clone() };
        let response = context.read(async |client| client.auth().role_get(request.clone()).await).await?.into_inner();
        context.print(&Role { name: role, response })?;
    }
    Ok(())
}

pub async fn list(context: &Context) -> Result<(), Error> {
    if !context.args().is_empty() {
        return Err(Error::Arguments("user list command requires no arguments"));
    }
    context.settings.format.ensure_not_table()?;
    context.settings.format.ensure_not_fields()?;
    let response = context.read(async |client| client.auth().user_list(AuthUserListRequest {}).await).await?;
    context.print(response.get_ref())
}

pub async fn passwd(context: &Context) -> Result<(), Error> {
    let [name] = context.args() else {
        return Err(Error::Arguments("user passwd command requires user name as its argument"));
    };
    context.settings.format.ensure_not_table()?;
    let name = text(name);
    let password = typed(&context.parsed, &name)?;
    let request = AuthUserChangePasswordRequest { name, password, ..AuthUserChangePasswordRequest::default() };
    let response = context.call(async |client| client.auth().user_change_password(request.clone()).await).await?;
    context.print(&Done::new("Password updated", response))
}

pub async fn grant_role(context: &Context) -> Result<(), Error> {
    let [user, role] = context.args() else {
        return Err(Error::Arguments("user grant command requires user name and role name as its argument"));
    };
    context.settings.format.ensure_not_table()?;
    let (user, role) = (text(user), text(role));
    let request = AuthUserGrantRoleRequest { user: user.clone(), role: role.clone() };
    let response = context.call(async |client| client.auth().user_grant_role(request.clone()).await).await?;
    context.print(&Done::new(format!("Role {role} is granted to user {user}"), response))
}

pub async fn revoke_role(context: &Context) -> Result<(), Error> {
    let [user, role] = context.args() else {
        return Err(Error::Arguments("user revoke-role requires user name and role name as its argument"));
    };
    context.settings.format.ensure_not_table()?;
    let (name, role) = (text(user), text(role));
    let request = AuthUserRevokeRoleRequest { name: name.clone(), role: role.clone() };
    let response = context.call(async |client| client.auth().user_revoke_role(request.clone()).await).await?;
    context.print(&Done::new(format!("Role {role} is revoked from user {name}"), response))
}
