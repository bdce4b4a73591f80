//! Patroni keeps a PostgreSQL of three nodes available with its state in three members: it outlives the loss of the member that leads,
//! replaces a dead primary, and takes both back. No row that was acknowledged is lost.

use std::collections::BTreeSet;
use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use quorate_e2e::crash::ELECTION;
use quorate_e2e::crash::cluster::Cluster;
use quorate_e2e::kubernetes::{run, workspace_program};
use quorate_fixtures::trial::{built, endpoints, three_members};
use quorate_harness::tie;
use serde_json::Value;
use tokio::time::sleep;

const NODES: u16 = 3;
/// Of the key that the primary holds, in seconds; Patroni takes no less.
const TTL: u64 = 20;
/// How long the primary retries renewing its key, in seconds: more than an election takes on a busy machine. With the
/// two seconds between two rounds, twice this is the most that fits into the key's TTL.
const RETRY: u64 = 9;
/// Initialising, copying and replacing databases on a busy machine.
const LIMIT: Duration = Duration::from_secs(300);
const LOOK_EVERY: Duration = Duration::from_millis(200);
/// The user `nobody`.
const NOBODY: u32 = 65534;

/// One machine with Patroni and PostgreSQL: its processes are killed with it.
struct Node {
    name: String,
    host: String,
    number: u16,
    dir: PathBuf,
    init: Option<Child>,
}

impl Node {
    fn start(&mut self) {
        let log = fs::File::options().create(true).append(true).open(self.dir.join("log")).unwrap();
        // PostgreSQL refuses to run as root. In a user namespace root is mapped to `nobody`, and still reaches its own
        // files.
        let mut command = Command::new("unshare");
        command.args(["--user", "--pid", "--fork", "--mount-proc", "--kill-child"]);
        command.arg(format!("--map-user={NOBODY}")).arg(format!("--map-group={NOBODY}"));
        command.arg(built("patroni/bin/patroni")).arg(self.dir.join("patroni.yml"));
        command.stdin(Stdio::null()).stdout(log.try_clone().unwrap()).stderr(log);
        self.init = Some(tie(&mut command).spawn().unwrap());
    }

    fn kill(&mut self) {
        if let Some(mut init) = self.init.take() {
            init.kill().unwrap();
            init.wait().unwrap();
        }
    }

    fn postgres_port(&self) -> u16 {
        5430 + self.number
    }

    fn patroni_port(&self) -> u16 {
        8000 + self.number
    }

    fn log(&self) -> String {
        fs::read_to_string(self.dir.join("log")).unwrap_or_default()
    }

    /// The view that this node's Patroni has of all nodes.
    fn view(&self) -> Option<Vec<Value>> {
        let mut stream = TcpStream::connect((self.host.as_str(), self.patroni_port())).ok()?;
        stream.set_read_timeout(Some(Duration::from_secs(5))).ok()?;
        stream.write_all(b"GET /cluster HTTP/1.0\r\n\r\n").ok()?;
        let mut response = String::new();
        stream.read_to_string(&mut response).ok()?;
        let view: Value = serde_json::from_str(response.split_once("\r\n\r\n")?.1).ok()?;
        Some(view["members"].as_array()?.clone())
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.kill();
    }
}

/// A PostgreSQL of [`NODES`] nodes; its store goes last.
struct Database {
    nodes: Vec<Node>,
    _dir: tempfile::TempDir,
    programs: PathBuf,
    store: Cluster,
}

impl Database {
    /// `login` is the section of Patroni's configuration for the store's API, and the lines with its credentials.
    fn start(store: Cluster, login: (&str, &str)) -> Database {
        let installed =
            fs::read_dir("/usr/lib/postgresql").expect("PostgreSQL is missing: run `scripts/setup.sh --for long`");
        let programs = installed.map(|version| version.unwrap().path().join("bin")).max().unwrap();
        let dir = tempfile::tempdir().unwrap();
        let host = endpoints(&store)[0].split(':').next().unwrap().to_owned();
        let mut nodes = Vec::new();
        for number in 1..=NODES {
            let name = format!("pg{number}");
            let path = dir.path().join(&name);
            fs::create_dir(&path).unwrap();
            let mut node = Node { name, host: host.clone(), number, dir: path, init: None };
            let settings = settings(&node, &programs, &endpoints(&store).join(","), login);
            fs::write(node.dir.join("patroni.yml"), settings).unwrap();
            node.start();
            nodes.push(node);
        }
        Database { nodes, _dir: dir, programs, store }
    }

    /// The primary, once all living nodes agree that it is one and the others follow it without a gap.
    async fn settled(&self) -> String {
        let living: Vec<&Node> = self.nodes.iter().filter(|node| node.init.is_some()).collect();
        let started = Instant::now();
        while started.elapsed() < LIMIT {
            let primaries: Option<BTreeSet<String>> =
                living.iter().map(|node| primary(&node.view()?, living.len())).collect();
            if let Some(primaries) = primaries
                && primaries.len() == 1
                && living.iter().any(|node| primaries.contains(&node.name))
            {
                return primaries.into_iter().next().unwrap();
            }
            sleep(LOOK_EVERY).await;
        }
        let logs: Vec<String> = self.nodes.iter().map(|node| format!("-- {}\n{}", node.name, node.log())).collect();
        panic!("PostgreSQL did not settle within {LIMIT:?}\n{}", logs.join("\n"));
    }

    fn node(&mut self, name: &str) -> &mut Node {
        self.nodes.iter_mut().find(|node| node.name == name).unwrap()
    }

    /// `psql` at whichever node takes writes.
    fn sql(&self) -> Sql {
        let hosts: Vec<String> =
            self.nodes.iter().map(|node| format!("{}:{}", node.host, node.postgres_port())).collect();
        let url = format!(
            "postgresql://postgres@{}/postgres?target_session_attrs=read-write&connect_timeout=2",
            hosts.join(",")
        );
        Sql { program: self.programs.join("psql"), url }
    }
}

/// The name of the primary in a node's view, when this many nodes run, all but the primary follow it, and one of them has all that is
/// acknowledged: no other may replace it.
fn primary(view: &[Value], nodes: usize) -> Option<String> {
    let following = view.iter().filter(|node| node["state"] == "streaming").count();
    let replaceable = view.iter().any(|node| node["role"] == "sync_standby");
    let primary = view.iter().find(|node| node["role"] == "leader" && node["state"] == "running")?;
    (replaceable && following == nodes - 1).then(|| primary["name"].as_str().unwrap().to_owned())
}

fn settings(node: &Node, programs: &Path, store: &str, (api, login): (&str, &str)) -> String {
    let (host, name, dir, programs) = (&node.host, &node.name, node.dir.display(), programs.display());
    let (patroni, postgres) = (node.patroni_port(), node.postgres_port());
    // Without fsync, as only processes are killed here. A write is acknowledged only when another node has it too
    // (synchronous_mode).
    format!(
        "scope: trial
name: {name}
restapi: {{listen: '{host}:{patroni}', connect_address: '{host}:{patroni}'}}
{api}:
  hosts: {store}
{login}
bootstrap:
  dcs:
    ttl: {TTL}
    loop_wait: 2
    retry_timeout: {RETRY}
    synchronous_mode: true
    postgresql: {{use_pg_rewind: true, parameters: {{fsync: 'off'}}}}
  initdb: [{{encoding: UTF8}}, {{auth-host: trust}}, {{auth-local: trust}}]
postgresql:
  listen: '{host}:{postgres}'
  connect_address: '{host}:{postgres}'
  data_dir: {dir}/data
  bin_dir: {programs}
  pgpass: {dir}/pgpass
  authentication: {{superuser: {{username: postgres}}, replication: {{username: replicator}}}}
  parameters: {{unix_socket_directories: {dir}}}
  pg_hba: [host all all 127.0.0.0/8 trust, host replication all 127.0.0.0/8 trust]
"
    )
}

struct Sql {
    program: PathBuf,
    url: String,
}

impl Sql {
    fn run(&self, statement: &str) -> Result<String, String> {
        let mut command = Command::new(&self.program);
        command.args(["--no-psqlrc", "--no-align", "--tuples-only", "--set=ON_ERROR_STOP=1"]);
        let output = command.args(["--dbname", &self.url, "--command", statement]).output().unwrap();
        if output.status.success() {
            Ok(String::from_utf8(output.stdout).unwrap())
        } else {
            Err(String::from_utf8_lossy(&output.stderr).into_owned())
        }
    }
}

/// Writes rows until `stop`; the numbers of those that were acknowledged.
fn write(sql: &Sql, stop: &AtomicBool) -> Vec<u64> {
    let mut acknowledged = Vec::new();
    for number in 0.. {
        if stop.load(Ordering::Relaxed) {
            break;
        }
        // One that fails may be there or not, and is not written again.
        if sql.run(&format!("INSERT INTO rows VALUES ({number})")).is_ok() {
            acknowledged.push(number);
        }
    }
    acknowledged
}

async fn outlives_the_loss_of_a_member_and_of_its_primary(store: Cluster, login: (&str, &str)) {
    let mut database = Database::start(store, login);
    let first = database.settled().await;
    let sql = database.sql();
    sql.run("CREATE TABLE rows (number bigint)").unwrap();
    let stop = Arc::new(AtomicBool::new(false));
    let writer = thread::spawn({
        let (sql, stop) = (database.sql(), Arc::clone(&stop));
        move || write(&sql, &stop)
    });

    // The primary has to renew its key at another member, or it would end with it.
    database.store.members[0].kill();
    let killed = Instant::now();
    while killed.elapsed() < Duration::from_secs(TTL + 5) {
        let views = database.nodes.iter().filter_map(Node::view);
        for leader in views.flatten().filter(|node| node["role"] == "leader") {
            assert_eq!(leader["name"], first.as_str(), "a member was lost, not the primary");
        }
        sleep(LOOK_EVERY).await;
    }
    assert_eq!(database.settled().await, first);

    database.node(&first).kill();
    let second = database.settled().await;
    assert_ne!(second, first);
    let rows = || sql.run("SELECT count(*) FROM rows").unwrap().trim().parse::<u64>().unwrap();
    let (started, before) = (Instant::now(), rows());
    while rows() == before {
        assert!(started.elapsed() < LIMIT, "{second} takes no writes");
    }

    // Both come back.
    database.store.members[0].start().unwrap();
    database.node(&first).start();
    assert_eq!(database.settled().await, second);
    stop.store(true, Ordering::Relaxed);
    let acknowledged = writer.join().unwrap();
    let kept = sql.run("SELECT number FROM rows").unwrap();
    let kept: BTreeSet<u64> = kept.lines().map(|number| number.parse().unwrap()).collect();
    let lost: Vec<&u64> = acknowledged.iter().filter(|number| !kept.contains(number)).collect();
    assert!(lost.is_empty(), "{lost:?} of {} rows are lost", acknowledged.len());
    println!("{} rows were acknowledged, none is lost", acknowledged.len());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn patroni_outlives_the_loss_of_a_member_and_replaces_a_dead_primary() {
    outlives_the_loss_of_a_member_and_of_its_primary(three_members(ELECTION).await, ("etcd3", "")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn patroni_does_so_too_with_the_v2_api() {
    outlives_the_loss_of_a_member_and_of_its_primary(three_members(ELECTION).await, ("etcd", "")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn patroni_does_so_too_as_a_user_who_may_touch_only_its_own_keys() {
    let store = three_members(ELECTION).await;
    let endpoint = endpoints(&store)[0];
    for command in [
        "user add root:secret",
        "user grant-role root root",
        "user add patroni:secret",
        "role add patroni",
        "role grant-permission --prefix=true patroni readwrite /service/trial/",
        "user grant-role patroni patroni",
        "auth enable",
    ] {
        let mut quoratectl = Command::new(workspace_program("quoratectl").unwrap());
        run(quoratectl.env_clear().arg(format!("--endpoints={endpoint}")).args(command.split(' '))).unwrap();
    }
    outlives_the_loss_of_a_member_and_of_its_primary(store, ("etcd3", "  username: patroni\n  password: secret")).await;
}
