//! Command dispatch and shared helpers for connecting, deadlines and printing. Each command has its own file.

pub mod alarm;
pub mod auth;
pub mod backup;
pub mod benchmark;
pub mod check;
pub mod compaction;
pub mod defrag;
pub mod del;
pub(crate) mod doctor;
pub mod downgrade;
pub(crate) mod dump;
pub mod elect;
pub mod endpoint;
pub mod get;
pub mod hashkv;
pub(crate) mod history;
pub(crate) mod import_v2;
pub mod lease;
pub mod lock;
pub mod make_mirror;
pub mod member;
pub mod migrate;
pub mod move_leader;
pub mod put;
mod reader;
pub mod role;
mod signals;
pub mod snapshot;
pub(crate) mod standby;
pub(crate) mod top;
pub(crate) mod transfer;
mod turn;
pub mod txn;
pub(crate) mod ui;
pub mod user;
pub mod watch;

use std::io::Write;

use bytes::Bytes;
use tokio::time::{Instant, timeout_at};
use tonic::Status;

use crate::Error;
use crate::client::failover::Failover;
use crate::client::{Client, Options, call_any, read_any};
use crate::command_tree::Action;
use crate::flags::Parsed;
use crate::render::{Render, Style, render};
use crate::settings::{Environment, Settings};

/// The settings, arguments and environment of a command.
pub struct Context {
    pub settings: Settings,
    pub parsed: Parsed,
    pub environment: Environment,
}

/// Runs one command to completion.
pub async fn run(action: Action, context: &Context) -> Result<(), Error> {
    match action {
        Action::Get => get::run(context).await,
        Action::Put => put::run(context).await,
        Action::Del => del::run(context).await,
        Action::Txn => txn::run(context).await,
        Action::Compaction => compaction::run(context).await,
        Action::Watch => reader::while_read(watch::run(context)).await,
        Action::Log => reader::while_read(history::log::run(context)).await,
        Action::Diff => reader::while_read(history::diff::run(context)).await,
        Action::Undo => history::undo::run(context).await,
        Action::HistoryStatus => history::status::status(context).await,
        Action::HistoryPurge => history::purge::run(context).await,
        Action::Export => transfer::export(context).await,
        Action::Import => transfer::import(context).await,
        Action::Top => top::run(context).await,
        Action::Ui => ui::run(context).await,
        Action::LeaseGrant => lease::grant(context).await,
        Action::LeaseRevoke => lease::revoke(context).await,
        Action::LeaseTimeToLive => lease::time_to_live(context).await,
        Action::LeaseList => lease::list(context).await,
        Action::LeaseKeepAlive => reader::while_read(lease::keep_alive(context)).await,
        Action::MemberAdd => member::add(context).await,
        Action::MemberRemove => member::remove(context).await,
        Action::MemberUpdate => member::update(context).await,
        Action::MemberPromote => member::promote(context).await,
        Action::MemberRebuild => member::rebuild(context).await,
        Action::MemberList => member::list(context).await,
        Action::EndpointStatus => endpoint::status(context).await,
        Action::EndpointHealth => endpoint::health(context).await,
        Action::EndpointHashKv => endpoint::hash_kv(context).await,
        Action::AlarmList => alarm::list(context).await,
        Action::AlarmDisarm => alarm::disarm(context).await,
        Action::Backup(action) => backup::run(action, context).await,
        Action::Defrag => defrag::run(context).await,
        Action::Doctor => doctor::run(context).await,
        Action::HashKv => hashkv::run(context),
        Action::Migrate if context.args() == ["check"] => migrate::check(context).await,
        Action::Migrate if context.args() == ["finalize"] => migrate::finalize(context).await,
        Action::Migrate => migrate::run(context),
        Action::Promote => standby::promote(context).await,
        Action::StandbyStatus => standby::status(context).await,
        Action::StandbyAttach => standby::attach(context).await,
        Action::StandbyDetach => standby::detach(context).await,
        Action::StandbyRejoin => standby::rejoin(context).await,
        Action::ExportApply => history::export::apply(context).await,
        Action::ExportDelete => standby::delete_export(context).await,
        Action::ExportSave => standby::save_export(context).await,
        Action::ExportShow => history::export::show(context).await,
        Action::SnapshotSave => snapshot::save(context).await,
        Action::SnapshotStatus => snapshot::status(context),
        Action::SnapshotRestore => snapshot::restore(context),
        Action::MoveLeader => move_leader::run(context).await,
        Action::Lock => lock::run(context).await,
        Action::Elect => elect::run(context).await,
        Action::DowngradeValidate => downgrade::validate(context).await,
        Action::DowngradeEnable => downgrade::enable(context).await,
        Action::DowngradeCancel => downgrade::cancel(context).await,
        Action::AuthEnable => auth::enable(context).await,
        Action::AuthDisable => auth::disable(context).await,
        Action::AuthStatus => auth::status(context).await,
        Action::UserAdd => user::add(context).await,
        Action::UserDelete => user::delete(context).await,
        Action::UserGet => user::get(context).await,
        Action::UserList => user::list(context).await,
        Action::UserPasswd => user::passwd(context).await,
        Action::UserGrantRole => user::grant_role(context).await,
        Action::UserRevokeRole => user::revoke_role(context).await,
        Action::RoleAdd => role::add(context).await,
        Action::RoleDelete => role::delete(context).await,
        Action::RoleGet => role::get(context).await,
        Action::RoleList => role::list(context).await,
        Action::RoleGrantPermission => role::grant_permission(context).await,
        Action::RoleRevokePermission => role::revoke_permission(context).await,
        Action::Benchmark(action) => benchmark::run(action, context).await,
        Action::ImportV2 => import_v2::run(context).await,
        Action::MakeMirror => make_mirror::run(context).await,
        Action::CheckPerf => check::perf(context).await,
        Action::CheckDatascale => check::datascale(context).await,
        // These commands use no cluster, and are handled before a context exists.
        Action::Version | Action::Options | Action::Completion | Action::Dump => Ok(()),
    }
}

/// Writes to standard output and flushes, so that nothing is left in a buffer when the process exits.
pub fn write(bytes: &[u8]) -> std::io::Result<()> {
    let mut out = std::io::stdout().lock();
    match out.write_all(bytes).and_then(|()| out.flush()) {
        // A reader that closes the pipe early (`| head`) is not a failure.
        Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => Ok(()),
        done => done,
    }
}

impl Context {
    pub fn new(settings: Settings, parsed: Parsed, environment: Environment) -> Context {
        Context { settings, parsed, environment }
    }

    pub fn args(&self) -> &[Bytes] {
        &self.parsed.args
    }

    pub fn style(&self) -> Style {
        Style { hex: self.settings.hex, values_only: false }
    }

    /// Connects and makes a call within the command timeout. `call` is retried if a member rejected it without starting
    /// it.
    pub async fn call<T>(&self, call: impl AsyncFnMut(Client) -> Result<T, Status>) -> Result<T, Error> {
        self.call_with(&self.settings.client, call).await
    }

    /// Like [`Context::call`], for reads: they are retried while no member can respond.
    pub async fn read<T>(&self, read: impl AsyncFnMut(Client) -> Result<T, Status>) -> Result<T, Error> {
        let options = &self.settings.client;
        let deadline = Instant::now() + self.settings.command_timeout;
        let client = connect(options, deadline).await?;
        Ok(timeout_at(deadline, read_any(client, options, read)).await.map_err(|_| Error::DeadlineExceeded)??)
    }

    /// As [`Context::call`], with other endpoints.
    pub async fn call_with<T>(
        &self,
        options: &Options,
        call: impl AsyncFnMut(Client) -> Result<T, Status>,
    ) -> Result<T, Error> {
        let deadline = Instant::now() + self.settings.command_timeout;
        let client = connect(options, deadline).await?;
        Ok(timeout_at(deadline, call_any(client, options, call)).await.map_err(|_| Error::DeadlineExceeded)??)
    }

    /// A client for a command that makes many calls. The command timeout applies to each.
    pub(crate) fn failover(&self) -> Failover {
        Failover::new(self.settings.client.clone(), self.settings.command_timeout)
    }

    /// Prints a response in the requested format.
    pub fn print(&self, response: &impl Render) -> Result<(), Error> {
        Ok(write(&render(response, self.settings.format, self.style())?)?)
    }
}

/// Connects by `deadline`, or prints the reason for the failure to standard error.
pub async fn connect(options: &Options, deadline: Instant) -> Result<Client, Error> {
    let mut reason = None;
    let result = Client::connect_until(options, deadline, |why| reason = Some(why.to_owned())).await;
    if let (Err(_), Some(reason)) = (&result, reason) {
        eprintln!("Cannot connect to {reason}: is the server up, and are --endpoints and the TLS flags right?");
    }
    Ok(result?)
}

/// An argument as text. Invalid UTF-8 becomes replacement characters, which then fail to parse.
pub fn text(arg: &Bytes) -> String {
    String::from_utf8_lossy(arg).into_owned()
}
