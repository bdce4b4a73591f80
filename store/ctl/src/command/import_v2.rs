//! `import-v2`: copies the v2 keys and directories of an etcd, with their expiration times.

use std::collections::BTreeMap;
use std::process::{Command, Stdio};
use std::time::Duration;

use futures::{StreamExt, TryStreamExt};
use quorate_api::Error as ApiError;
use quorate_api::etcdserverpb as pb;
use quorate_bolt::Progress;
use quorate_v2::{Backend, Code, Method, Node, Path, Write, json};

use super::snapshot::{SERVER, server_program};
use super::{Context, connect, write};
use crate::client::{Client, Options, tls};
use crate::flags::{Flag, Kind, flag};
use crate::{Error, go, settings, v2};

pub(crate) const DETAILS: &str = "\
Stop the v2 clients first. Nodes keep their expiration times, and get new indexes.
A running etcd does not list hidden nodes, whose names start with an underscore: name them in --hidden, or use --from-data-dir.
--from-data-dir runs `quorate export-v2`, so the server binary must be next to this one or in the PATH.";

const FROM: Flag = flag("from", Kind::List(""), "client URLs of a running etcd with --enable-v2");
const FROM_CACERT: Flag = flag("from-cacert", Kind::Text(""), "verify the certificates of --from using this CA bundle");
const FROM_CERT: Flag = flag("from-cert", Kind::Text(""), "client certificate for --from");
const FROM_KEY: Flag = flag("from-key", Kind::Text(""), "private key of --from-cert");
const FROM_USER: Flag = flag("from-user", Kind::Text(""), "username[:password] of a v2 user of --from");
const HIDDEN: Flag = flag("hidden", Kind::List(""), "paths of hidden nodes to copy from --from");
const FROM_DATA_DIR: Flag = flag(
    "from-data-dir",
    Kind::Text(""),
    "data directory of a stopped etcd, or of a member that was converted from one",
);
const FROM_WAL_DIR: Flag = flag("from-wal-dir", Kind::Text(""), "that etcd's --wal-dir");
const MERGE: Flag = flag(
    "merge",
    Kind::Bool(false),
    "import although the cluster has v2 keys, and overwrite those with the same paths",
);

pub(crate) const FLAGS: &[Flag] =
    &[FROM, FROM_CACERT, FROM_CERT, FROM_KEY, FROM_USER, HIDDEN, FROM_DATA_DIR, FROM_WAL_DIR, MERGE];

/// etcd sends all keys in one response.
const LISTING_TIMEOUT: Duration = Duration::from_secs(600);
/// The writes in flight. They share syncs of the WAL.
const CONCURRENT_WRITES: usize = 64;

struct Target {
    client: Client,
    timeout: Duration,
}

impl Backend for Target {
    async fn txn(&self, request: pb::TxnRequest) -> Result<pb::TxnResponse, ApiError> {
        let response =
            tokio::time::timeout(self.timeout, self.client.kv().txn(request)).await.map_err(|_| ApiError::Timeout)?;
        response.map(tonic::Response::into_inner).map_err(|status| ApiError::from_message(status.message()))
    }

    fn now_ns(&self) -> i64 {
        i64::try_from(jiff::Timestamp::now().as_nanosecond()).unwrap_or(i64::MAX)
    }
}

fn failed(error: impl ToString) -> Error {
    Error::ImportV2(error.to_string())
}

async fn listed(context: &Context) -> Result<Vec<Node>, Error> {
    let parsed = &context.parsed;
    let mut options = Options::new(parsed.text(&FROM).split(','));
    let files = settings::tls_files(parsed.text(&FROM_CERT), parsed.text(&FROM_KEY), parsed.text(&FROM_CACERT))?;
    options.tls = Some(files).filter(|files| *files != tls::Options::default());
    let source = v2::client::Client::new(options, parsed.text(&FROM_USER), LISTING_TIMEOUT)?;
    let auth = source.send(http::Method::GET, "/v2/auth/enable", None).await.map_err(failed)?;
    if serde_json::from_slice::<serde_json::Value>(auth.body()).is_ok_and(|auth| auth["enabled"] == true) {
        eprintln!("{}", quorate_v2::AUTH_NOT_IMPORTED);
    }
    let (form, mut nodes) = ([("recursive", "true".into()), ("quorum", "true".into())], Vec::new());
    for path in ["/"].into_iter().chain(parsed.text(&HIDDEN).split(',').filter(|path| !path.is_empty())) {
        let (listing, _) = source.keys(http::Method::GET, path.as_bytes(), &form).await.map_err(failed)?;
        nodes.extend(listing.node.unwrap_or_default().flatten());
    }
    Ok(nodes)
}

fn exported(context: &Context) -> Result<Vec<Node>, Error> {
    let mut export = Command::new(server_program().ok_or(Error::NoServer(SERVER))?);
    export.arg("export-v2").arg(context.parsed.text(&FROM_DATA_DIR));
    export
        .args(context.parsed.given(&FROM_WAL_DIR).then(|| format!("--wal-dir={}", context.parsed.text(&FROM_WAL_DIR))));
    let output = export.stderr(Stdio::inherit()).output()?;
    go::process::outcome(SERVER.as_bytes(), Ok(output.status)).map_err(|_| Error::Reported)?;
    let nodes = serde_json::Deserializer::from_slice(&output.stdout).into_iter::<json::Node>();
    Ok(nodes.collect::<Result<Vec<_>, _>>().map_err(failed)?.into_iter().flat_map(json::Node::flatten).collect())
}

pub(crate) async fn run(context: &Context) -> Result<(), Error> {
    let nodes = match (context.parsed.given(&FROM), context.parsed.given(&FROM_DATA_DIR), context.args()) {
        (true, false, []) => listed(context).await?,
        (false, true, []) => exported(context)?,
        _ => return Err(Error::Arguments("import-v2 expects either --from or --from-data-dir, and no arguments")),
    };
    let nodes: BTreeMap<Path, Node> =
        nodes.into_iter().filter(|node| !node.path.is_root()).map(|node| (node.path.clone(), node)).collect();
    if let Some(path) = nodes.keys().find(|path| path.depth() > quorate_v2::DEPTH_MAX) {
        return Err(failed(format!("{path} has more than {} levels; nothing was imported", quorate_v2::DEPTH_MAX)));
    }
    let timeout = context.settings.command_timeout;
    let target =
        Target { client: connect(&context.settings.client, tokio::time::Instant::now() + timeout).await?, timeout };
    if !context.parsed.bool(&MERGE) && !quorate_v2::is_empty(&target).await.map_err(failed)? {
        return Err(failed("the cluster already has v2 data; pass --merge to add to it"));
    }
    let copied = copy(&target, &nodes).await.map_err(|error| {
        failed(format!("{error}; the import is incomplete. Remove the cause, and run the command again with --merge"))
    })?;
    let dirs = copied.iter().filter(|node| node.is_dir()).count();
    let (keys, expired) = (copied.len() - dirs, nodes.len() - copied.len());
    Ok(write(format!("Imported {keys} keys and {dirs} directories; {expired} had expired\n").as_bytes())?)
}

/// Returns the nodes that had not expired.
async fn copy<'n>(target: &Target, nodes: &'n BTreeMap<Path, Node>) -> Result<Vec<&'n Node>, quorate_v2::Error> {
    // Writing into an expired directory would create it again, without a TTL.
    let is_live = |node: &&Node| {
        let mut lineage = node.path.parents().filter_map(|parent| nodes.get(&parent)).chain([*node]);
        lineage.all(|node| node.expires_ns.is_none_or(|expires_ns| expires_ns > target.now_ns()))
    };
    let bytes = |node: &Node| (node.path.as_bytes().len() + node.value.as_ref().map_or(0, |value| value.len())) as u64;
    let (mut progress, mut copied_bytes, mut copied) =
        (Progress::new("importing", nodes.values().map(bytes).sum()), 0, Vec::new());
    for depth in 1..=quorate_v2::DEPTH_MAX {
        let level = nodes.values().filter(|node| node.path.depth() == depth).filter(is_live);
        let mut written =
            futures::stream::iter(level).map(|node| copy_node(target, node)).buffer_unordered(CONCURRENT_WRITES);
        while let Some(node) = written.try_next().await? {
            copied_bytes += bytes(node);
            progress.at(copied_bytes);
            copied.push(node);
        }
    }
    let mut sequences = BTreeMap::new();
    for (dir, number) in copied.iter().filter_map(|node| node.path.split_in_order()) {
        sequences.entry(dir).and_modify(|highest| *highest = number.max(*highest)).or_insert(number);
    }
    for (dir, number) in sequences {
        quorate_v2::raise_sequence(target, &dir, number).await?;
    }
    Ok(copied)
}

async fn copy_node<'n>(target: &Target, node: &'n Node) -> Result<&'n Node, quorate_v2::Error> {
    let value = node.value.clone().unwrap_or_default();
    let set =
        Write { value, dir: node.is_dir(), expires_ns: node.expires_ns, ..Write::new(Method::Put, node.path.clone()) };
    let written = match quorate_v2::write(target, &set).await {
        Err(error) if error.code == Code::NotFile && node.is_dir() => {
            quorate_v2::write(target, &Write { prev_exist: Some(true), ..set }).await
        }
        written => written,
    };
    written.map_err(|error| quorate_v2::Error { cause: format!("writing {}: {}", node.path, error.cause), ..error })?;
    Ok(node)
}
