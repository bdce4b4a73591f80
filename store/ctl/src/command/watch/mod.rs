//! `watch`: prints changes as they happen, and runs a command for each. All watches of one invocation share one stream.
//! If it breaks, a new stream resumes after the last revision seen, so that no event is missed or repeated.

mod exec;
mod target;

use std::collections::BTreeMap;
use std::io::BufRead;
use std::time::Duration;

use bytes::Bytes;
use quorate_api::etcdserverpb::watch_request::RequestUnion;
use quorate_api::etcdserverpb::{WatchProgressRequest, WatchRequest, WatchResponse};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::{Context, connect};
use crate::Error;
use crate::client::events::{end_reason, require_leader};
use crate::client::{Client, is_transient, reconnect};
use crate::flags;
use crate::render::watch::is_progress;
use crate::txn::operation::arguments;
use target::Target;
pub use target::{DETAILS, FLAGS};

/// Delay before a broken stream is reopened. Retries continue until the user interrupts them: a watch outlives any
/// outage.
const REOPEN_PAUSE: Duration = Duration::from_millis(200);
/// Capacity of the request queue, which is ample for interactive input.
const REQUESTS_MAX: usize = 16;

pub async fn run(context: &Context) -> Result<(), Error> {
    context.settings.format.ensure_not_table()?;
    let interactive = context.parsed.bool(&target::INTERACTIVE);
    let mut watch = Watch { context, targets: BTreeMap::new(), next_id: 1, lines: None, interrupted: false };
    if interactive {
        watch.lines = Some(lines_of_stdin());
    } else {
        watch.add(Target::new(&context.parsed, &context.environment)?);
    }
    let client = connect(&context.settings.client, Instant::now() + context.settings.command_timeout).await?;
    watch.follow(client).await
}

/// Reads lines on a dedicated thread, because a blocking read cannot be awaited together with a stream.
fn lines_of_stdin() -> mpsc::Receiver<String> {
    let (sender, lines) = mpsc::channel(1);
    std::thread::spawn(move || {
        for line in std::io::stdin().lock().lines().map_while(Result::ok) {
            if sender.blocking_send(line).is_err() {
                break;
            }
        }
    });
    lines
}

struct Watch<'a> {
    context: &'a Context,
    /// By watch id.
    targets: BTreeMap<i64, Target>,
    next_id: i64,
    /// Commands of an interactive watch.
    lines: Option<mpsc::Receiver<String>>,
    /// No response has arrived since the stream broke.
    interrupted: bool,
}

/// What a line of an interactive watch asks for.
enum Line {
    Watch(Box<Target>),
    Progress,
    /// An invalid line, which has already been reported.
    Invalid,
}

impl Watch<'_> {
    fn add(&mut self, target: Target) -> WatchRequest {
        let id = self.next_id;
        self.next_id += 1;
        let request = target.create(id);
        self.targets.insert(id, target);
        request
    }

    async fn follow(&mut self, mut client: Client) -> Result<(), Error> {
        let mut options = self.context.settings.client.clone();
        loop {
            while self.targets.is_empty() {
                if let Line::Watch(target) = self.next_line().await? {
                    self.add(*target);
                }
            }
            let error = match self.follow_stream(&client).await {
                Err(Error::Rpc(status)) if is_transient(&status) => Error::Rpc(status),
                done => return done,
            };
            // Report once for each outage, which may be long.
            if !std::mem::replace(&mut self.interrupted, true) {
                eprintln!("Watch interrupted ({error}), trying again");
            }
            tokio::time::sleep(REOPEN_PAUSE).await;
            reconnect(&mut client, &mut options).await;
        }
    }

    async fn follow_stream(&mut self, client: &Client) -> Result<(), Error> {
        let ended = || Status::unavailable("the stream of events ended");
        // The server may send its response headers only after the first watch request, so queue that first.
        let first: Vec<WatchRequest> = self.targets.iter().map(|(id, target)| target.create(*id)).collect();
        let (requests, queue) = mpsc::channel(REQUESTS_MAX);
        let mut service = client.watch();
        let stream = tokio_stream::iter(first).chain(ReceiverStream::new(queue));
        let mut responses = service.watch(require_leader(stream)).await?.into_inner();
        loop {
            tokio::select! {
                response = responses.message() => self.handle(response?.ok_or_else(ended)?).await?,
                line = self.next_line() => {
                    let request = match line? {
                        Line::Watch(target) => self.add(*target),
                        Line::Progress => WatchRequest {
                            request_union: Some(RequestUnion::ProgressRequest(WatchProgressRequest {})),
                        },
                        Line::Invalid => continue,
                    };
                    requests.send(request).await.map_err(|_| ended())?;
                }
            }
        }
    }

    async fn handle(&mut self, response: WatchResponse) -> Result<(), Error> {
        self.interrupted = false;
        if response.canceled {
            return self.canceled(&response);
        }
        let revision = response.header.as_ref().map_or(0, |header| header.revision);
        if let Some(target) = self.targets.get_mut(&response.watch_id) {
            target.seen(&response, revision);
        }
        if response.created || (is_progress(&response) && revision == 0) {
            return Ok(());
        }
        self.context.print(&response)?;
        if let Some(target) = self.targets.get(&response.watch_id) {
            for event in &response.events {
                exec::run(&target.command, revision, event).await?;
            }
        }
        Ok(())
    }

    fn canceled(&mut self, response: &WatchResponse) -> Result<(), Error> {
        use crate::render::Format;
        if self.context.settings.format != Format::Simple {
            self.context.print(response)?;
        }
        eprintln!("watch was canceled ({})", end_reason(response));
        self.targets.remove(&response.watch_id);
        if self.lines.is_some() { Ok(()) } else { Err(Error::WatchCanceled) }
    }

    /// The next line of standard input. Never returns if the watch is not interactive.
    async fn next_line(&mut self) -> Result<Line, Error> {
        let Some(lines) = &mut self.lines else { return std::future::pending().await };
        let line = lines.recv().await.ok_or(Error::WatchInputEnded)?;
        let reject = |reason: &str| {
            eprintln!("Invalid command {line} ({reason})");
            Ok(Line::Invalid)
        };
        let arguments: Vec<Bytes> = arguments(&line).map_err(Error::Txn)?;
        match arguments.split_first().map(|(name, arguments)| (name.as_ref(), arguments)) {
            None => {
                eprintln!("Invalid command: {line} (watch and progress supported)");
                Ok(Line::Invalid)
            }
            Some((b"progress", _)) => Ok(Line::Progress),
            Some((b"watch", arguments)) => {
                let parsed = flags::parse(&[FLAGS], arguments).map_err(Error::FlagInLine)?;
                match Target::new(&parsed, &self.context.environment) {
                    Ok(target) => Ok(Line::Watch(Box::new(target))),
                    Err(_) if arguments.is_empty() => reject("command type or key is not provided"),
                    Err(error) => reject(&error.to_string()),
                }
            }
            Some(_) => reject("only support watch"),
        }
    }
}
