//! The commands of `ETCDCTL_API=2`, with the output and exit codes of etcdctl 3.4. They use the v2 API over HTTP.

mod backup;
pub(crate) mod client;
mod cluster;
mod keys;
mod print;

use bytes::Bytes;

use crate::client::discovery::Discovery;
use crate::client::{Options, tls};
use crate::command::{text, write};
use crate::flags::{self, Flag, Kind, Parsed, flag};
use crate::settings::{self, Environment, PREFIXES};
use client::{Client, Failure};

const fn short(name: &'static str, short: char, kind: Kind, help: &'static str) -> Flag {
    Flag { name, short: Some(short), kind, help }
}

const ENDPOINTS: Flag =
    flag("endpoints", Kind::Text("http://127.0.0.1:2379,http://127.0.0.1:4001"), "the members' client URLs");
const ENDPOINT: Flag = flag("endpoint", Kind::Text(""), "former name of --endpoints");
const PEERS: Flag = short("peers", 'C', Kind::Text(""), "former name of --endpoints");
const DISCOVERY_SRV: Flag = short("discovery-srv", 'D', Kind::Text(""), "domain whose SRV records name the endpoints");
const INSECURE_DISCOVERY: Flag =
    flag("insecure-discovery", Kind::Bool(false), "also use the SRV records of endpoints without TLS");
const CERT_FILE: Flag = flag("cert-file", Kind::Text(""), "client certificate");
const KEY_FILE: Flag = flag("key-file", Kind::Text(""), "private key of --cert-file");
const CA_FILE: Flag = flag("ca-file", Kind::Text(""), "CAs of the members' certificates");
const USERNAME: Flag = short("username", 'u', Kind::Text(""), "username[:password] (prompts if no password is given)");
const TIMEOUT: Flag = flag("timeout", Kind::Duration(2), "timeout for connecting to one endpoint");
const TOTAL_TIMEOUT: Flag = flag("total-timeout", Kind::Duration(5), "timeout for each request, except for a watch");
const NO_SYNC: Flag =
    flag("no-sync", Kind::Bool(false), "use the given endpoints instead of the URLs that the members advertise");
const OUTPUT: Flag = short("output", 'o', Kind::Text("simple"), "output format (simple, extended or json)");
const DEBUG: Flag = flag("debug", Kind::Bool(false), "print a curl command for each request to standard error");
const VERSION: Flag = short("version", 'v', Kind::Bool(false), "print the version");

/// Those that may also come from the environment are first.
const GLOBAL: &[Flag] = &[
    ENDPOINTS,
    ENDPOINT,
    PEERS,
    DISCOVERY_SRV,
    INSECURE_DISCOVERY,
    CERT_FILE,
    KEY_FILE,
    CA_FILE,
    USERNAME,
    TIMEOUT,
    TOTAL_TIMEOUT,
    NO_SYNC,
    OUTPUT,
    DEBUG,
    VERSION,
];
const FROM_ENVIRONMENT: usize = 9;

/// The name, the arguments, the summary and the flags of each command.
const COMMANDS: &[(&str, &str, &str, &[Flag])] = &[
    ("backup", "", "Creates a data directory from a running member", backup::FLAGS),
    ("cluster-health", "", "Checks the health of each member", &[keys::FOREVER]),
    (
        "exec-watch",
        "<key> -- <command> [args...]",
        "Runs a command for each change",
        &[keys::AFTER_INDEX, keys::RECURSIVE],
    ),
    ("get", "<key>", "Prints the value of a key", &[keys::SORT, keys::QUORUM]),
    ("ls", "[key]", "Lists a directory", &[keys::SORT, keys::QUORUM, keys::RECURSIVE, keys::SLASH]),
    ("member", "list | add <name> <peerURL> | remove <ID> | update <ID> <peerURLs>", "Manages the members", &[]),
    ("mk", "<key> <value>", "Creates a key", &[keys::TTL, keys::IN_ORDER]),
    ("mkdir", "<key>", "Creates a directory", &[keys::TTL]),
    ("rm", "<key>", "Removes a key or a directory", &[keys::DIR, keys::RECURSIVE, keys::WITH_VALUE, keys::WITH_INDEX]),
    ("rmdir", "<key>", "Removes an empty directory or a key", &[]),
    ("set", "<key> <value>", "Sets the value of a key", &[keys::TTL, keys::SWAP_WITH_VALUE, keys::SWAP_WITH_INDEX]),
    ("setdir", "<key>", "Creates a directory, or replaces a key with one", &[keys::TTL]),
    ("update", "<key> <value>", "Changes an existing key", &[keys::TTL]),
    ("updatedir", "<key>", "Changes the TTL of a directory", &[keys::TTL]),
    ("watch", "<key>", "Waits for a change", &[keys::FOREVER, keys::AFTER_INDEX, keys::RECURSIVE]),
];

/// Why a command failed. The text is printed as it is.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("Error:  {0}")]
    Arguments(String),
    /// The members could not be listed.
    #[error("Error:  {0}")]
    Connection(Failure),
    #[error("No help topic for '{0}'")]
    UnknownCommand(String),
    #[error("Error:  {0}")]
    Request(#[from] Failure),
    #[error("cluster is {0}")]
    Unhealthy(&'static str),
    #[error("{0}")]
    Other(String),
}

impl Error {
    pub fn exit_code(&self) -> u8 {
        match self {
            Error::Arguments(_) | Error::Other(_) => 1,
            Error::Connection(_) => 2,
            Error::UnknownCommand(_) => 3,
            Error::Request(_) => 4,
            Error::Unhealthy(_) => 5,
        }
    }

    /// Whether the text has already been printed to standard output.
    pub fn is_silent(&self) -> bool {
        matches!(self, Error::Unhealthy(_))
    }

    fn other(error: impl ToString) -> Error {
        Error::Other(error.to_string())
    }
}

fn print_line(text: impl AsRef<str>) -> Result<(), Error> {
    write(text.as_ref().as_bytes()).map_err(Error::other)
}

fn variable<'e>(environment: &'e Environment, name: &str) -> Option<&'e String> {
    let suffix = name.to_uppercase().replace('-', "_");
    PREFIXES.iter().find_map(|prefix| environment.get(&format!("{prefix}{suffix}")).filter(|value| !value.is_empty()))
}

/// Whether the environment selects these commands.
pub fn is_selected(environment: &Environment) -> bool {
    variable(environment, "api").is_some_and(|api| api == "2")
}

/// Rewrites Go's `-name` as `--name`, and finds the command. Returns its name, and the other arguments.
fn split(args: &[Bytes]) -> (Option<String>, Vec<Bytes>) {
    let all = || GLOBAL.iter().chain(COMMANDS.iter().flat_map(|command| command.3));
    let (mut name, mut rest, mut positional, mut args) = (None, Vec::new(), Vec::new(), args.iter());
    while let Some(arg) = args.next() {
        let word = text(arg);
        let (given, value) = word.split_once('=').map_or((&*word, None), |(given, value)| (given, Some(value)));
        let bare = given.trim_start_matches('-');
        match all().find(|flag| {
            given.starts_with('-') && (flag.name == bare || flag.short.is_some_and(|short| bare.chars().eq([short])))
        }) {
            _ if word == "--" => positional.extend(args.by_ref().cloned()),
            Some(flag) => {
                rest.push(
                    format!("--{}{}", flag.name, value.map_or(String::new(), |value| format!("={value}"))).into(),
                );
                if value.is_none() && !matches!(flag.kind, Kind::Bool(_)) {
                    rest.extend(args.next().cloned());
                }
            }
            None if name.is_none() && !word.starts_with('-') => name = Some(word),
            // A negative number is a value.
            None if word.starts_with('-') && !bare.starts_with(|first: char| first.is_ascii_digit()) && word != "-" => {
                rest.push(arg.clone())
            }
            None => positional.push(arg.clone()),
        }
    }
    (name, rest.into_iter().chain(["--".into()]).chain(positional).collect())
}

fn overview() -> String {
    let commands: String = COMMANDS.iter().map(|(name, _, about, _)| format!("  {name:16}{about}\n")).collect();
    format!(
        "Usage:\n  ETCDCTL_API=2 quoratectl [flags] <command>\n\nCommands:\n{commands}\nFlags:\n{}",
        flags::usage(GLOBAL, None)
    )
}

/// Runs the command in `args`, which exclude the binary's name.
pub fn run(args: &[Bytes], environment: &Environment) -> Result<(), Error> {
    let (name, rest) = split(args);
    let Some(name) = name.filter(|name| !["help", "h"].contains(&name.as_str())) else {
        let is_version = flags::parse(&[GLOBAL], &rest).map_err(Error::other)?.bool(&VERSION);
        return print_line(if is_version {
            format!("quoratectl version: {}\nAPI version: 2\n", env!("CARGO_PKG_VERSION"))
        } else {
            overview()
        });
    };
    if ["user", "role", "auth"].contains(&name.as_str()) {
        return Err(Error::Arguments(format!(
            "both APIs have the same users: run `quoratectl {name}` without ETCDCTL_API=2"
        )));
    }
    let &(name, arguments, about, own) =
        COMMANDS.iter().find(|command| command.0 == name).ok_or(Error::UnknownCommand(name))?;
    let mut parsed = flags::parse(&[GLOBAL, own], &rest).map_err(Error::other)?;
    if parsed.help {
        return print_line(format!(
            "{about}\n\nUsage:\n  quoratectl {name} [flags] {arguments}\n\nFlags:\n{}",
            flags::usage(own, Some(name))
        ));
    }
    let has_endpoints = [ENDPOINTS, ENDPOINT, PEERS].iter().any(|flag| parsed.given(flag));
    for flag in GLOBAL[..FROM_ENVIRONMENT].iter().skip(if has_endpoints { 3 } else { 0 }) {
        if let Some(value) = variable(environment, flag.name).filter(|_| !parsed.given(flag)) {
            parsed.set(flag, value.clone()).map_err(Error::other)?;
        }
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(Error::other)?;
    runtime.block_on(async {
        let mut client = connect(&parsed).await?;
        if name == "backup" {
            return backup::run(&client, &parsed).await;
        }
        if name == "cluster-health" {
            return cluster::health(&client, parsed.bool(&keys::FOREVER)).await;
        }
        if !parsed.bool(&NO_SYNC) {
            client.sync().await.map_err(Error::Connection)?;
        }
        if name == "member" {
            cluster::member(&client, &parsed.args).await
        } else {
            keys::run(name, &client, &parsed).await
        }
    })
}

async fn connect(parsed: &Parsed) -> Result<Client, Error> {
    let given = [ENDPOINTS, ENDPOINT, PEERS].into_iter().find(|flag| parsed.given(flag)).unwrap_or(ENDPOINTS);
    let with_scheme = |url: &str| if url.contains("://") { url.to_owned() } else { format!("http://{url}") };
    let mut options = Options::new(parsed.text(&given).split(',').map(with_scheme));
    if parsed.given(&DISCOVERY_SRV) {
        let (domain, insecure) = (parsed.text(&DISCOVERY_SRV).to_owned(), parsed.bool(&INSECURE_DISCOVERY));
        options.endpoints =
            Discovery { domain, service_suffix: String::new(), insecure }.find().await.map_err(Error::other)?.endpoints;
    }
    let files = settings::tls_files(parsed.text(&CERT_FILE), parsed.text(&KEY_FILE), parsed.text(&CA_FILE))
        .map_err(Error::other)?;
    options.tls = Some(files).filter(|files| *files != tls::Options::default());
    options.dial_timeout = parsed.duration(&TIMEOUT);
    let mut client =
        Client::new(options, parsed.text(&USERNAME), parsed.duration(&TOTAL_TIMEOUT)).map_err(Error::other)?;
    client.prints_requests = parsed.bool(&DEBUG);
    Ok(client)
}
