//! Runs the same v2 commands with etcdctl on etcd, and with quoratectl on Quorate.

use std::process::{Command, Stdio};

use quorate_fixtures::trial::built;
use quorate_testkit::{Member, binary};

use super::both;

const COMMANDS: &str = "\
set a/b 1; set a/b; set; get; get a; get nope; -o extended get a/b; -o json get a/b; -o extended set a/b 3; -o extended rm a/b; -o json ls a; \
-o extended ls a; mk h 1; mk h 2; -o x get h; mk --in-order q v; mkdir m; mkdir m; setdir m; setdir m2; -o json mkdir m3; updatedir m --ttl 100; \
update h 2; update nope 2; rm h; rm m; rm --dir m; rm --dir q; -o json rm -r m2; -o json rmdir m3; set k v; rmdir k; ls -p --sort -r; \
ls -recursive -sort /q; set k v; ls k; set k --swap-with-value zz w; set k --swap-with-value v w; set --swap-with-index 1 k x; \
rm --with-value zz k; rm --with-value w k; set -- neg -x; set neg -1; get -q neg; watch --after-index 3 -r /; watch --after-index 4 a/b; \
-o extended watch --after-index 3 -r /q; exec-watch a; member remove zz; member add x; member update a; bogus; --no-sync get neg";

fn run(binary: &std::path::Path, member: &Member, command: &str) -> (Option<i32>, String, String) {
    let mut ctl = Command::new(binary);
    ctl.env("ETCDCTL_API", "2").arg(format!("--endpoints=http://127.0.0.1:{}", member.client)).args(command.split(' '));
    let output = ctl.stdin(Stdio::null()).output().unwrap();
    let is_id =
        |word: &str| word.len() > 10 && word.bytes().all(|byte| byte.is_ascii_hexdigit()) && !word.starts_with("0000");
    let text = |bytes| {
        let text = String::from_utf8(bytes)
            .unwrap()
            .replace(&member.client.to_string(), "CLIENT")
            .replace(&member.peer.to_string(), "PEER");
        text.split_inclusive([' ', ':'])
            .map(|word| if is_id(word.trim_end_matches([' ', ':'])) { "ID " } else { word })
            .collect()
    };
    (output.status.code(), text(output.stdout), text(output.stderr))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_v2_commands_have_etcdctls_output_and_exit_codes() {
    let dir = tempfile::tempdir().unwrap();
    let [etcd, quorate] = both(dir.path(), &[]).await;
    for command in COMMANDS.split("; ").chain(["member list", "cluster-health"]) {
        let expected = run(&built("etcd-v2/usr/bin/etcdctl"), &etcd, command);
        assert_eq!(run(&binary("quoratectl"), &quorate, command), expected, "{command}");
    }
}
