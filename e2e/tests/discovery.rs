//! Tests `--discovery-srv` of `quoratectl` with a real DNS server. It must find the same as etcd's own `etcdctl`, and print the same if
//! there is nothing to find. DNS server, members and clients have their own network, with its own resolver settings.
#![allow(clippy::unwrap_used)] // clippy's allow-unwrap-in-tests does not reach files in tests/

use std::fs;
use std::io::{BufRead, BufReader, Read};
use std::path::{Path, PathBuf};
use std::process::{ChildStdout, Stdio};
use std::time::{Duration, Instant};

use quorate_e2e::authority::Authority;
use quorate_e2e::crash::namespace::Namespace;
use quorate_e2e::kubernetes::{Tools, run, workspace_program};
use quorate_harness::tie;
use quorate_testkit::Process;

/// A start takes well under a second; a machine that is busy with other tests may need longer.
const READY_TIMEOUT: Duration = Duration::from_secs(300);

/// Timeout for commands that set none. Both clients default to five seconds.
const COMMAND_TIMEOUT: &str = "--command-timeout=120s";

/// The first of two members is dead; `blue` is another cluster of the same domain.
const ZONE: &str = "
$ORIGIN example.test.
@                             60 IN SOA ns admin 1 7200 3600 1209600 60
@                             60 IN NS  ns
ns                            60 IN A   127.0.0.1
m1                            60 IN A   127.0.0.1
m2                            60 IN A   127.0.0.1
_etcd-client._tcp             60 IN SRV 1 0 1    m1
_etcd-client._tcp             60 IN SRV 2 0 2379 m2
_etcd-client-blue._tcp        60 IN SRV 1 0 2479 m1
_etcd-client-ssl._tcp.secure  60 IN SRV 1 0 3379 m1
_etcd-client._tcp.secure      60 IN SRV 1 0 2379 m2
_etcd-client-ssl._tcp.other   60 IN SRV 1 0 3379 m2
_etcd-client._tcp.short       60 IN SRV 1 0 2379 m2
";

/// The resolver also looks for names without a final dot below this domain.
const RESOLVER: &str = "nameserver 127.0.0.1\nsearch example.test\noptions timeout:10\n";

struct Site {
    /// This is dropped first, because processes in the namespace keep its mounts.
    running: Vec<Process>,
    /// Kept open, because the DNS server exits when its output has no reader.
    dns_output: Option<BufReader<ChildStdout>>,
    namespace: Namespace,
    dir: tempfile::TempDir,
    etcdctl: PathBuf,
    quoratectl: PathBuf,
}

/// The output of a command that must be the same for both clients.
#[derive(Debug, Clone, PartialEq, Eq)]
struct CommandOutput {
    code: Option<i32>,
    out: String,
    err: String,
}

fn command_output(code: i32, out: &str, err: &str) -> CommandOutput {
    CommandOutput { code: Some(code), out: out.into(), err: err.into() }
}

impl Site {
    /// A DNS server that knows [`ZONE`], and three clusters of one member: one without TLS, another for `blue`, one with TLS.
    fn start() -> Site {
        let tools = Tools::find().unwrap();
        let mut site = Site {
            running: Vec::new(),
            dns_output: None,
            namespace: Namespace::create_with_network().unwrap(),
            dir: tempfile::tempdir().unwrap(),
            etcdctl: tools.program("etcdctl").unwrap(),
            quoratectl: workspace_program("quoratectl").unwrap(),
        };
        let resolver = site.write("resolv.conf", RESOLVER);
        run(site.namespace.command("mount").arg("--bind").arg(resolver).arg("/etc/resolv.conf")).unwrap();
        let zone = site.write("zone", ZONE);
        let settings =
            site.write("Corefile", &format!("example.test:53 {{\n  file {}\n  errors\n}}\n", zone.display()));
        site.start_dns(&tools.program("coredns").unwrap(), &settings);

        let authority = Authority::new("clients").unwrap();
        let names = ["m1.example.test", "other.example.test", "127.0.0.1"].map(str::to_owned);
        let issued = authority.issue("member", None, names.into()).unwrap();
        site.write("ca", &authority.certificate());
        let cert = format!("--cert-file={}", site.write("cert", &issued.certificate).display());
        let key = format!("--key-file={}", site.write("key", &issued.key).display());
        site.start_member("plain", "http://127.0.0.1:2379", &[]);
        site.start_member("blue", "http://127.0.0.1:2479", &[]);
        site.start_member("secure", "https://127.0.0.1:3379", &[&cert, &key]);
        for (name, flags) in [
            ("plain", &["--endpoints=127.0.0.1:2379"][..]),
            ("blue", &["--endpoints=127.0.0.1:2479"]),
            ("secure", &["--endpoints=https://127.0.0.1:3379", "--insecure-skip-tls-verify"]),
        ] {
            // Each cluster stores its own name.
            site.await_done(&[flags, &["put", "name", name]].concat());
        }
        site
    }

    fn write(&self, name: &str, text: &str) -> PathBuf {
        let path = self.dir.path().join(name);
        fs::write(&path, text).unwrap();
        path
    }

    /// Starts the DNS server and waits until it prints its version. Then it listens.
    fn start_dns(&mut self, program: &Path, settings: &Path) {
        let mut command = self.namespace.command(program);
        let mut server = Process::spawn(tie(command.arg("-conf").arg(settings).stdout(Stdio::piped())));
        let mut output = BufReader::new(server.stdout.take().unwrap());
        let listens = output.by_ref().lines().any(|line| line.unwrap().starts_with("CoreDNS-"));
        assert!(listens, "the DNS server did not start");
        self.dns_output = Some(output);
        self.running.push(server);
    }

    fn start_member(&mut self, name: &str, url: &str, flags: &[&str]) {
        let peer = "http://127.0.0.1:1";
        let mut command = self.namespace.command(workspace_program("quorate").unwrap());
        command.arg(format!("--name={name}")).arg("--data-dir").arg(self.dir.path().join(name));
        command.args(["--listen-client-urls", url, "--advertise-client-urls", url]);
        command.args(["--listen-peer-urls=http://127.0.0.1:0", "--initial-advertise-peer-urls", peer]);
        command.arg(format!("--initial-cluster={name}={peer}")).args(flags);
        self.running.push(Process::spawn(tie(command.stdout(Stdio::null()).stderr(Stdio::null()))));
    }

    fn await_done(&self, arguments: &[&str]) {
        let deadline = Instant::now() + READY_TIMEOUT;
        let arguments = [&["--command-timeout=5s"], arguments].concat();
        loop {
            let output = self.client(&self.quoratectl, &[], &arguments);
            if output.code == Some(0) {
                return;
            }
            assert!(Instant::now() < deadline, "{arguments:?}: {output:?}");
        }
    }

    fn client(&self, program: &Path, environment: &[(&str, &str)], arguments: &[&str]) -> CommandOutput {
        let ca = self.dir.path().join("ca").display().to_string();
        let mut command = self.namespace.command(program);
        if !arguments.iter().any(|argument| argument.starts_with("--command-timeout")) {
            command.arg(COMMAND_TIMEOUT);
        }
        command.args(arguments.iter().map(|argument| argument.replace("CA", &ca)));
        // The developer's own settings must not reach the clients.
        for (name, _) in std::env::vars() {
            if name.starts_with("ETCDCTL_") || name.starts_with("QUORATECTL_") {
                command.env_remove(name);
            }
        }
        let output = command.envs(environment.iter().copied()).stdin(Stdio::null()).output().unwrap();
        let text = |bytes: Vec<u8>| blank(&String::from_utf8(bytes).unwrap());
        CommandOutput { code: output.status.code(), out: text(output.stdout), err: text(output.stderr) }
    }

    /// Runs both clients and checks that their output is the same. Returns that output.
    fn both(&self, environment: &[(&str, &str)], arguments: &[&str]) -> CommandOutput {
        let theirs = self.client(&self.etcdctl, environment, arguments);
        let ours = self.client(&self.quoratectl, environment, arguments);
        assert_eq!(ours, theirs, "quoratectl (left) and etcdctl (right) with {environment:?} {arguments:?}");
        ours
    }

    /// Checks that both clients fail. Each may print its own reason on standard error.
    fn neither(&self, arguments: &[&str]) {
        for client in [&self.etcdctl, &self.quoratectl] {
            let output = self.client(client, &[], arguments);
            assert_eq!((output.code, output.out.as_str()), (Some(1), ""), "{}: {}", client.display(), output.err);
        }
    }
}

/// Removes the parts that always differ: durations, and the log of etcd's client.
fn blank(text: &str) -> String {
    let lines = text.lines().filter(|line| !line.starts_with("{\"level\""));
    let lines = lines.map(|line| match line.split_once("took = ") {
        Some((before, _)) => format!("{before}took = TIME\n"),
        None => format!("{line}\n"),
    });
    lines.collect()
}

const PLAIN: &str = "name\nplain\n";
const SECURE: &str = "name\nsecure\n";

#[test]
fn endpoints_are_found_by_srv_records_as_etcdctl_finds_them() {
    let site = Site::start();

    // The first discovered member is dead, and the discovered endpoints replace --endpoints.
    assert_eq!(site.both(&[], &["-d", "example.test", "put", "place", "here"]), command_output(0, "OK\n", ""));
    let elsewhere = ["--discovery-srv=example.test", "--endpoints=127.0.0.1:1", "get", "name"];
    assert_eq!(site.both(&[], &elsewhere), command_output(0, PLAIN, ""));
    assert_eq!(site.both(&[("ETCDCTL_DISCOVERY_SRV", "example.test")], &["get", "name"]), command_output(0, PLAIN, ""));
    let blue = ["-d", "example.test", "--discovery-srv-name=blue", "get", "name"];
    assert_eq!(site.both(&[], &blue), command_output(0, "name\nblue\n", ""));
    // Only the domain in the resolver's settings has this name.
    assert_eq!(site.both(&[], &["-d", "short", "get", "name"]), command_output(0, PLAIN, ""));

    // The commands about endpoints ask those of --endpoints, or the members that those of DNS know.
    let healthy =
        |url: &str| command_output(0, &format!("{url} is healthy: successfully committed proposal: took = TIME\n"), "");
    let blue = ["-d", "example.test", "--discovery-srv-name=blue", "endpoint", "health"];
    assert_eq!(site.both(&[], &blue), healthy("127.0.0.1:2379"));
    assert_eq!(site.both(&[], &[&blue[..], &["--cluster"]].concat()), healthy("http://127.0.0.1:2479"));
}

#[test]
fn tls_and_insecure_discovery_are_as_etcdctls() {
    let site = Site::start();
    let ignored = |port| format!("ignoring discovered insecure endpoint \"http://m2.example.test.:{port}\"\n");
    let get = ["--cacert=CA", "get", "name"];

    // Members without TLS do not count.
    let secure = ["--discovery-srv=secure.example.test", "--insecure-discovery=false"];
    assert_eq!(site.both(&[], &[&secure[..], &get].concat()), command_output(0, SECURE, &ignored(2379)));
    let environment = [("ETCDCTL_DISCOVERY_SRV", "secure.example.test"), ("ETCDCTL_INSECURE_DISCOVERY", "false")];
    assert_eq!(site.both(&environment, &get), command_output(0, SECURE, &ignored(2379)));
    // With this flag they count, but those with TLS come first.
    assert_eq!(site.both(&[], &[&["-d", "secure.example.test"], &get[..]].concat()), command_output(0, SECURE, ""));
    // The same member under a name that its certificate does not have. The certificate has the name of the domain, but that does not help.
    for insecure in ["--insecure-discovery", "--insecure-discovery=false"] {
        site.neither(&[&["-d", "other.example.test", insecure, "--command-timeout=1s"], &get[..]].concat());
    }

    // None of the found members can be used, so --endpoints stays in effect, with TLS.
    let plain = ["-d", "example.test", "--insecure-discovery=false"];
    let both = format!("ignoring discovered insecure endpoint \"http://m1.example.test.:1\"\n{}", ignored(2379));
    let fallback = [&plain[..], &["--endpoints=127.0.0.1:3379"], &get].concat();
    assert_eq!(site.both(&[], &fallback), command_output(0, SECURE, &both));
    site.neither(&[&plain[..], &["--command-timeout=1s"], &get].concat());
}

#[test]
fn a_domain_without_records_fails_with_etcdctls_message() {
    let site = Site::start();
    let rejected = |domain: &str, reason: &str| {
        let lookup = |service: &str| format!("lookup _{service}._tcp.{domain}{reason}");
        command_output(
            1,
            "",
            &format!("Error: dns lookup errors: {} and {}\n", lookup("etcd-client-ssl"), lookup("etcd-client")),
        )
    };
    for (domain, reason) in [
        ("nobody.example.test", " on 127.0.0.1:53: no such host"),
        // This name exists, but with other kinds of records.
        ("m1.example.test", " on 127.0.0.1:53: no such host"),
        // The server does not serve this zone.
        ("elsewhere.invalid.", " on 127.0.0.1:53: server misbehaving"),
        ("elsewhere.invalid", " on 127.0.0.1:53: no such host"),
        ("no name", ": no such host"),
    ] {
        for flags in [&["get", "name"][..], &["--insecure-discovery=false", "endpoint", "status"]] {
            assert_eq!(site.both(&[], &[&["-d", domain], flags].concat()), rejected(domain, reason));
        }
    }
    let red = site.both(&[], &["-d", "example.test", "--discovery-srv-name=red", "get", "name"]);
    let lookup = |service: &str| format!("lookup _{service}-red._tcp.example.test on 127.0.0.1:53: no such host");
    let both = format!("Error: dns lookup errors: {} and {}\n", lookup("etcd-client-ssl"), lookup("etcd-client"));
    assert_eq!(red, command_output(1, "", &both));
}
