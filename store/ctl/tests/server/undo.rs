//! Tests `undo` against real members, from their history and from backups.

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, Stdio};

use nix::sys::signal::Signal;

use super::destination::{TestDestination, revision};
use super::history::{RETAINED, add_users, fails, log, retaining, run, until, until_ready};
use super::side::{Side, quoratectl};

fn state(server: &Side) -> String {
    run(server, &["get / --prefix"]).split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Starts an undo, and returns it when it has made its plan and waits for the confirmation.
fn planned(server: &Side, command: &str) -> (Child, impl Iterator<Item = String> + use<>) {
    let mut undo = server.command(&command.split(' ').collect::<Vec<_>>()).stdin(Stdio::piped()).spawn().unwrap();
    let mut output = BufReader::new(undo.stderr.take().unwrap()).lines().map(Result::unwrap);
    assert!(output.any(|line| line.starts_with("Plan to return")));
    (undo, output)
}

/// Confirms an undo, and returns the commands that it prints to resume it and to undo it.
fn confirm(undo: &mut Child, output: &mut impl Iterator<Item = String>) -> [String; 2] {
    undo.stdin.take().unwrap().write_all(b"yes\n").unwrap();
    let mut commands = output.filter_map(|line| Some(line.strip_prefix("  quoratectl ")?.replace("''", "")));
    [(); 2].map(|()| commands.next().unwrap())
}

#[test]
fn a_compacted_deletion_is_reverted_as_ordinary_events_and_keeps_a_later_change() {
    let server = retaining(&[]);
    run(&server, &["put /b 1", "put /a 2", "put /c 3", "del / --prefix", "put /c newer", "compaction 6 --physical"]);
    let mut watch = server.start_command(&quoratectl(), &["watch", "/", "--prefix", "--rev=7"]);
    assert!(fails(&server, "undo --revision=5", 1).contains("nothing was changed"));
    let plan = run(&server, &["undo --revision=5 --dry-run"]);
    assert!(plan.starts_with("create  /a\ncreate  /b\nskip    /c  [it has a later change (revision 6, "), "{plan}");
    assert_eq!(revision(&server), "6");
    assert!(fails(&server, "undo --revision=5 --yes", 1).contains("1 key skipped"));
    assert_eq!([(); 6].map(|()| watch.line()), ["PUT", "/b", "1", "PUT", "/a", "2"], "in the order of their creation");
    assert_eq!((state(&server), revision(&server)), ("/a 2 /b 1 /c newer".to_owned(), "7".to_owned()));
    run(&server, &["undo --revision=5 --yes --force", "undo --revision=5 --yes"]);
    assert_eq!((state(&server), revision(&server)), ("/a 2 /b 1 /c 3".to_owned(), "8".to_owned()));
    watch.end(Signal::SIGKILL);
}

#[test]
fn a_change_after_the_plan_is_kept_and_the_undo_is_undone_without_the_changes_of_others() {
    let server = retaining(&[]);
    run(&server, &["put /a 1", "put /b 1", "put /a 2", "del /b", "put /c 2", "put /d 2"]);
    let (mut undo, mut output) = planned(&server, "undo / --prefix --to=3 --force");
    run(&server, &["put /d racing", "put /e other"]);
    let [_, revert] = confirm(&mut undo, &mut output);
    assert_eq!(undo.wait().unwrap().code(), Some(1));
    assert_eq!(state(&server), "/a 1 /b 1 /d racing /e other");
    run(&server, &[&format!("{revert} --yes")]);
    assert_eq!(state(&server), "/a 2 /c 2 /d racing /e other");
}

#[test]
fn an_undo_survives_a_restart_of_the_member_and_resumes_after_it_was_killed() {
    const KEYS: usize = 400;
    // With this limit, the undo takes many transactions.
    let (mut server, small) = (retaining(&["--max-txn-ops=1000"]), [RETAINED, "--max-txn-ops=1"]);
    let puts: String = (0..KEYS).map(|number| format!("put /k{number:03} old\n")).collect();
    server.run(&["txn"], &format!("\n{puts}\n\n"));
    run(&server, &["del / --prefix"]);
    let restored = |server: &Side| state(server).matches("old").count();
    let (mut undo, mut output) = planned(&server, "undo / --prefix --to=2");
    server.restart_with(&small, |_| {});
    let [resume, _] = confirm(&mut undo, &mut output);
    until_ready(&server);
    until("the undo writes", || restored(&server) > 0);
    undo.kill().and_then(|()| undo.wait()).unwrap();
    run(&server, &["put /k000 newer"]);
    assert!(fails(&server, &format!("{resume} --yes"), 1).contains("1 key skipped"));
    assert_eq!((restored(&server), run(&server, &["get /k000"])), (KEYS - 1, "/k000\nnewer\n".to_owned()));
}

#[test]
fn a_plan_is_not_applied_to_a_cluster_that_has_replaced_its_own() {
    let mut server = retaining(&[]);
    run(&server, &["put /a good", "put /a bad"]);
    let (mut undo, mut output) = planned(&server, "undo --revision=3");
    server.restart_with(&["--initial-cluster-token=other"], |data| std::fs::remove_dir_all(data).unwrap());
    until_ready(&server);
    run(&server, &["put /a other", "put /a precious"]);
    undo.stdin.take().unwrap().write_all(b"yes\n").unwrap();
    assert!(output.any(|line| line.contains("another cluster")) && !undo.wait().unwrap().success());
    assert_eq!(state(&server), "/a precious");
}

#[test]
fn a_key_keeps_its_lease_or_is_restored_as_requested_if_that_is_gone() {
    let server = retaining(&[]);
    let [kept, lost] = [(); 2].map(|()| run(&server, &["lease grant 600"]).split(' ').nth(1).unwrap().to_owned());
    run(
        &server,
        &[
            &format!("put /kept 1 --lease={kept}"),
            &format!("put /x 1 --lease={lost}"),
            &format!("put /y 1 --lease={lost}"),
        ],
    );
    run(&server, &["del / --prefix", &format!("lease revoke {lost}")]);
    assert!(fails(&server, "undo --revision=5 -y", 1).contains("is gone"));
    assert!(run(&server, &[&format!("lease timetolive {kept} --keys")]).contains("[/kept]"));
    run(&server, &["undo /x --revision=5 -y --lost-lease=detach", "undo --revision=5 -y --lost-lease=1h"]);
    let lease = |key: &str| {
        serde_json::from_str::<serde_json::Value>(&run(&server, &[&format!("get {key} -w=json")])).unwrap()["kvs"][0]["lease"].as_i64()
    };
    assert_eq!(lease("/x"), None);
    assert!(run(&server, &[&format!("lease timetolive {:x}", lease("/y").unwrap())]).contains("TTL(3600s)"));

    // The value is already as it was.
    run(&server, &[&format!("put /x 1 --lease={kept}"), "undo /x --to=4 -y --lost-lease=detach"]);
    assert_eq!(lease("/x"), None);
    let [first, second] = [(); 2].map(|()| {
        run(&server, &["undo /x --to=4 -y --lost-lease=1h"]);
        lease("/x").unwrap()
    });
    assert_eq!(first, second);
}

#[test]
fn a_plan_is_not_applied_after_a_recovery() {
    use std::io::{BufRead, BufReader, Write};

    let mut server = retaining(&[]);
    run(&server, &["put a 1", "put a 2"]);
    let mut undo = server.command(&["undo", "--revision=3"]).stdin(std::process::Stdio::piped()).spawn().unwrap();
    BufReader::new(undo.stderr.as_mut().unwrap()).read_until(b']', &mut Vec::new()).unwrap();
    server.restart_with(&["--force-new-cluster"], |_| {});
    undo.stdin.take().unwrap().write_all(b"yes\n").unwrap();
    let error = String::from_utf8(undo.wait_with_output().unwrap().stderr).unwrap();
    assert!(error.contains("another cluster or timeline"), "{error}");
}

#[test]
fn an_undo_completes_although_its_messages_cannot_be_written() {
    let server = retaining(&[]);
    run(&server, &["put a 1", "put a 2"]);
    let full = std::fs::File::options().write(true).open("/dev/full").unwrap();
    assert!(server.command(&["undo", "--revision=3", "-y"]).stderr(full).output().unwrap().status.success());
    assert_eq!(run(&server, &["get a"]), "a\n1\n");
}

#[test]
fn only_the_changes_of_one_author_are_undone_and_only_with_permission_to_write() {
    let server = retaining(&[]);
    add_users(&server);
    let writes = [
        "root:r put /app/a 1",
        "app:a put /app/a bad",
        "app:a put /app/b bad",
        "root:r put /app/b good",
        "root:r put /app/c good",
    ];
    writes.iter().for_each(|write| drop(run(&server, &[&format!("--user={write}")])));
    assert!(fails(&server, "--user=app:a undo /app/ --prefix --to=1 --author=app -y", 1).contains("skip    /app/b"));
    assert_eq!(run(&server, &["--user=app:a get /app/ --prefix --print-value-only"]), "1\ngood\ngood\n");
    assert!(log(&server, "--user=root:r --cause=undo")[0].starts_with("7 app@127.0.0.1(undo:"));
    run(&server, &["--user=root:r role grant-permission app read /app/ --prefix"]);
    run(&server, &["--user=root:r role grant-permission app readwrite /app/a /app/c"]);
    let denied = fails(&server, "--user=app:a undo /app/ --prefix --to=1 -y", 1);
    assert!(denied.contains("permission denied: the user may not write /app/c"), "{denied}");
    assert_eq!(run(&server, &["--user=app:a get /app/ --prefix --print-value-only"]), "1\ngood\ngood\n");
    for command in
        ["undo --to=1", "undo /a --to=1 --author=", "undo /a --to=soon", "undo /a", "undo /a --to=1 --revision=2"]
    {
        fails(&server, &format!("--user=root:r {command} -y"), 128);
    }
}

#[test]
fn a_mistake_older_than_the_history_is_undone_from_a_backup() {
    let (server, destination) = (Side::quorate(), TestDestination::dir());
    let object = |deleting: &str| format!(r#"put /object {{"apiVersion":"v1","metadata":{{{deleting}}}}}"#);
    run(
        &server,
        &[
            "put /a 1",
            "put /b 1",
            "put outside 1",
            &object(""),
            &object(r#""deletionTimestamp":"now""#),
            "del / --prefix",
        ],
    );
    let plan = run(&server, &["undo /object --revision=7 --dry-run"]);
    assert!(plan.contains("as of revision 5, the last without a deletionTimestamp"), "{plan}");
    let name = destination.make(&server, &[])["name"].as_str().unwrap().to_owned();
    run(&server, &["put /b newer", "put /c newer", "del outside", "compaction 10 --physical"]);
    assert!(fails(&server, "undo / --prefix --revision=7 -y", 1).contains("no longer in this member's history"));
    let from_backup = format!("undo / --prefix -y --from-backup={}", destination.url);
    assert!(fails(&server, &format!("{from_backup} --revision=7"), 1).contains("skip    /b"));
    assert_eq!(state(&server), r#"/a 1 /b newer /c newer /object {"apiVersion":"v1","metadata":{}}"#);
    run(&server, &[&format!("{from_backup} --backup-name={name}")]);
    assert_eq!((state(&server), run(&server, &["get outside"])), (String::new(), String::new()));
    let other = retaining(&["--initial-cluster-token=other"]);
    assert!(fails(&other, &format!("{from_backup} --to=6"), 1).contains("--allow-other-cluster"));
    let reversed = format!("{from_backup} --to=6 --until=4 --allow-other-cluster");
    assert!(fails(&other, &reversed, 128).contains("must not be before"));
    run(&other, &[&format!("{from_backup} --to=4 --allow-other-cluster")]);
    assert_eq!(state(&other), "/a 1 /b 1");
    // Revision 12 is neither in the history nor in the backup, as when an undo is resumed after a compaction.
    run(&server, &["put /b later", "put /c later", "compaction 14 --physical"]);
    assert!(fails(&server, &format!("{from_backup} --to=4 --until=12"), 1).contains("skip    /b"));
    assert_eq!(state(&server), "/a 1 /b later /c later");
}

#[test]
fn the_backup_of_another_cluster_with_the_same_id_is_rejected() {
    let (mut server, destination) = (retaining(&[]), TestDestination::dir());
    run(&server, &["put /a first"]);
    destination.make(&server, &[]);
    server.restart_after(|data| std::fs::remove_dir_all(data).unwrap());
    until_ready(&server);
    run(&server, &["put /a second", "put /b second"]);
    let undo = format!("undo / --prefix -y --to=2 --from-backup={}", destination.url);
    assert!(fails(&server, &undo, 1).contains("the same ID as the endpoints' cluster but none of its disks"));
    assert_eq!(state(&server), "/a second /b second");
    run(&server, &[&format!("{undo} --allow-other-cluster")]);
    assert_eq!(state(&server), "/a first");
}

#[test]
fn a_restored_cluster_is_another_cluster_than_that_of_its_backup() {
    let (server, destination) = (retaining(&[]), TestDestination::dir());
    run(&server, &["put /a first"]);
    destination.make(&server, &[]);
    let restored = destination.restore(&server, &[]);
    until_ready(&restored);
    run(&restored, &["put /a second"]);
    let undo = format!("undo / --prefix -y --to=2 --from-backup={}", destination.url);
    assert!(fails(&restored, &undo, 1).contains("--allow-other-cluster"));
    run(&restored, &[&format!("{undo} --allow-other-cluster")]);
    assert_eq!(state(&restored), "/a first");
}

#[test]
fn owners_are_restored_first_and_a_recreated_object_is_skipped_with_its_dependents() {
    let server = retaining(&[]);
    let put = |key: &str, metadata: &str| format!(r#"put /r/{key} {{"apiVersion":"v1","metadata":{{{metadata}}}}}"#);
    let adopted = put("adopted", r#""uid":"1","ownerReferences":[{"uid":"2"}]"#);
    run(&server, &[&adopted, &put("owner", r#""uid":"2""#), &put("twice", r#""uid":"3""#), "del /r/ --prefix"]);
    run(&server, &[&put("twice", r#""uid":"4""#), &put("volume", r#""finalizers":["protection"]"#)]);
    run(&server, &[&put("replicas", r#""uid":"5","ownerReferences":[{"uid":"4"}]"#)]);
    run(&server, &[&put("pod", r#""uid":"6","ownerReferences":[{"uid":"5"}]"#)]);
    let plan = fails(&server, "undo /r/ --prefix --to=4 --force -y", 1);
    assert!(
        plan.contains("skip    /r/twice  [it was recreated") && plan.contains("/r/volume  [its finalizers"),
        "{plan}"
    );
    assert!(plan.contains("skip    /r/pod  [its owner is skipped]"), "{plan}");
    let written: Vec<_> =
        log(&server, "--cause=undo").iter().map(|line| line.rsplit(' ').next().unwrap().to_owned()).collect();
    assert_eq!(written, ["/r/owner", "/r/adopted", "/r/volume"]);
}

#[test]
fn a_later_write_is_kept_even_if_it_has_the_same_value_or_deletes_the_key_again() {
    let server = retaining(&[]);
    run(&server, &["put /a good", "put /b good", "put /a bad", "del /b", "put /a bad", "put /b again", "del /b"]);
    assert!(fails(&server, "undo / --prefix --to=3 --until=5 -y", 1).contains("2 keys skipped"));
}

#[test]
fn a_namespace_is_restored_alone_and_an_object_that_still_exists_keeps_its_deletion_timestamp() {
    let server = retaining(&[]);
    let put = |key: &str, metadata: &str| format!(r#"put /r/{key} {{"apiVersion":"v1","metadata":{{{metadata}}}}}"#);
    let (owned, deleting) =
        (r#""namespace":"shop","ownerReferences":[{"kind":"Job","name":"j"}]"#, r#""deletionTimestamp":"now""#);
    for (key, metadata) in
        [("namespaces/shop", ""), ("jobs/shop/a", owned), ("jobs/other/a", ""), ("x.io/shop/global", "")]
    {
        run(&server, &[&put(key, metadata)]);
    }
    run(&server, &[&put("pods/shop/a", owned).replace(r#""v1","#, r#""v1","kind":"Pod","#)]);
    let plan =
        run(&server, &["del /r/ --prefix", "undo /r/ --prefix --revision=7 --kubernetes-namespace=shop --dry-run"]);
    assert_eq!(
        plan,
        "create  /r/jobs/shop/a  [Kubernetes deletes it again unless its owner Job j exists]\ncreate  /r/namespaces/shop\n"
    );
    run(
        &server,
        &[&put("c", ""), &put("c", deleting), &put("c", &format!(r#"{deleting},"a":1"#)), "undo --revision=10 -y"],
    );
    assert!(run(&server, &["get /r/c"]).ends_with("\"now\"}}\n"));
}

#[test]
fn a_future_time_and_a_selection_without_a_match_are_errors() {
    let server = retaining(&[]);
    run(&server, &["put /c/a 1", "put /c/a 2"]);
    for (command, cause) in [
        ("undo /c/a --to=2999-01-01", "in the future"),
        ("log --since=2999-01-01", "in the future"),
        ("diff --from=2999-01-01", "in the future"),
        ("undo /c/ --to=2", "--prefix"),
        ("undo /c/a --to=3 --until=3", "did not change"),
        ("undo /d/ --prefix --to=2", "no such key"),
        ("undo /d /c --to=2", "range end"),
        ("undo /c/a --to=2 --author=nobody", "this author"),
        ("undo /c/ --prefix --to=2 --kubernetes-namespace=Shop", "this namespace"),
        ("log --cause=lease-expiry --author=a", "no author"),
    ] {
        assert!(fails(&server, command, 1).contains(cause), "{command}");
    }
    run(&server, &["undo /c/a --to=2 --until=2999-01-01 --yes"; 2]);
    assert_eq!(state(&server), "/c/a 1");
}

#[test]
fn an_object_that_is_deleted_again_is_restored_again_and_then_reported() {
    let server = retaining(&[]);
    let object = |uid: &str, owner: &str| {
        format!(
            r#"put /{uid} {{"apiVersion":"v1","metadata":{{"uid":"{uid}","ownerReferences":[{{"uid":"x"}},{{"uid":"{owner}"}}]}}}}"#
        )
    };
    run(&server, &[&object("child", "parent"), &object("parent", "top"), &object("top", "x"), "del / --prefix"]);
    let (mut undo, mut output) = planned(&server, "undo --revision=5");
    confirm(&mut undo, &mut output);
    for _ in 0..3 {
        until("the object is restored", || run(&server, &["del /child"]) == "1\n");
    }
    let done = undo.wait_with_output().unwrap();
    assert!(!done.status.success() && String::from_utf8_lossy(&done.stdout).contains("deleted it again"), "{done:?}");
    assert!(matches!(&log(&server, "--revision=7")[..], [only] if only.ends_with("/child")));
}

#[test]
fn a_recreated_encrypted_object_is_skipped_and_a_namespace_is_found_under_any_prefix() {
    let server = retaining(&[]);
    let secret = "put /two/segments/secrets/shop/db k8s:enc:aescbc:v1:key:";
    run(
        &server,
        &["put /two/segments/namespaces/shop v", &format!("{secret}old"), "del / --prefix", &format!("{secret}new")],
    );
    let plan = run(&server, &["undo /two/ --prefix --kubernetes-namespace=shop --to=3 --dry-run"]);
    assert!(plan.starts_with("create  /two/segments/namespaces/shop\nskip") && plan.contains("recreated"), "{plan}");
}

#[test]
fn an_object_without_its_namespace_or_crd_is_skipped() {
    let server = retaining(&[]);
    for key in ["namespaces/default", "configmaps/default/a", "configmaps/gone/a", "example.com/apps/default/a"] {
        run(&server, &[&format!(r#"put /registry/{key} {{"apiVersion":"v1","metadata":{{"uid":"{key}"}}}}"#)]);
    }
    let plan = run(&server, &["del /registry/c /registry/f", "undo --revision=6 --dry-run"]);
    assert!(
        plan.starts_with("create")
            && plan.contains("namespaces/gone is missing")
            && plan.contains("/apps.example.com is missing"),
        "{plan}"
    );
}

#[test]
fn a_missing_owner_and_a_deletion_that_is_still_cascading_fail_the_undo() {
    let server = retaining(&[]);
    let put = |name: &str, owners: &str| {
        format!(r#"put /r/{name} {{"apiVersion":"v1","metadata":{{"uid":"{name}","ownerReferences":[{owners}]}}}}"#)
    };
    let owner = r#"{"uid":"top","kind":"Top","name":"top"}"#;
    run(&server, &["put /r/namespaces/default v", &put("top", ""), &put("a", owner), &put("b", owner), "del /r/a"]);
    assert!(run(&server, &["undo /r/a --to=5 --dry-run"]).starts_with("create"));
    assert!(run(&server, &["del /r/top", "undo /r/a --to=5 --dry-run"]).contains("its owner Top top is missing"));
    let (mut undo, mut output) = planned(&server, "undo /r/ --prefix --to=5");
    run(&server, &["del /r/b"]);
    confirm(&mut undo, &mut output);
    let done = undo.wait_with_output().unwrap();
    assert!(!done.status.success() && String::from_utf8_lossy(&done.stdout).contains("skip    /r/b"), "{done:?}");
}

#[test]
fn an_object_that_a_controller_reverts_fails_the_undo_but_a_new_status_does_not() {
    let server = retaining(&[]);
    let put = |name: &str, spec: u8, status: u8| {
        format!(r#"put /{name} {{"apiVersion":"v1","metadata":{{"uid":"{name}"}},"spec":{spec},"status":{status}}}"#)
    };
    let secret = "put /secret k8s:enc:aescbc:v1:key:";
    run(&server, &[&put("kept", 1, 1), &put("reverted", 1, 1), secret]);
    run(&server, &[&put("kept", 2, 1), &put("reverted", 2, 1), "del /secret", &put("added", 1, 1)]);
    let (mut undo, mut output) = planned(&server, "undo / --prefix --to=4");
    confirm(&mut undo, &mut output);
    until("the undo writes", || revision(&server) == "9");
    run(&server, &[&put("kept", 1, 2), &put("reverted", 2, 1), &format!("{secret}new"), &put("added", 1, 1)]);
    let done = undo.wait_with_output().unwrap();
    let output = String::from_utf8(done.stdout).unwrap();
    let skipped: Vec<_> =
        output.lines().filter_map(|line| line.strip_prefix("skip")?.split_whitespace().next()).collect();
    assert_eq!((skipped, done.status.code()), (vec!["/added", "/reverted", "/secret"], Some(1)));
}

#[test]
fn owners_under_other_keys_are_found_and_a_regenerated_root_ca_counts_as_restored() {
    let server = retaining(&[]);
    let put = |key: &str, kind: &str, metadata: &str| {
        format!(r#"put /r/{key} {{"apiVersion":"v1","kind":"{kind}","metadata":{{{metadata}}}}}"#)
    };
    let root_ca =
        |uid: u8| put("configmaps/default/ca", "ConfigMap", &format!(r#""name":"kube-root-ca.crt","uid":"{uid}""#));
    run(&server, &["put /r/namespaces/default v", &root_ca(1)]);
    for (resource, kind) in [("minions", "Node"), ("services/specs/default", "Service"), ("x.io/tops", "Top")] {
        let owned = format!(r#""uid":"of{kind}","ownerReferences":[{{"uid":"{kind}","kind":"{kind}","name":"a.b"}}]"#);
        run(&server, &[&put(&format!("{resource}/a.b"), kind, &format!(r#""uid":"{kind}""#))]);
        run(&server, &[&put(&format!("configmaps/default/{kind}"), "ConfigMap", &owned)]);
    }
    let plan = run(&server, &["del /r/configmaps/ --prefix", &root_ca(2), "undo /r/ --prefix --to=9 --dry-run"]);
    assert_eq!(plan.lines().map(|line| &line[..6]).collect::<Vec<_>>(), ["create"; 3], "{plan}");
}

#[test]
fn a_reverted_label_fails_the_undo_but_a_compaction_during_its_check_does_not() {
    let server = Side::quorate();
    let put = |name: &str, label: &str| {
        format!(r#"put /{name} {{"apiVersion":"v1","metadata":{{"uid":"{name}","labels":{{"a":"{label}"}}}}}}"#)
    };
    run(&server, &[&put("kept", "good"), &put("reverted", "good"), &put("kept", "bad"), &put("reverted", "bad")]);
    let (mut undo, mut output) = planned(&server, "undo / --prefix --to=3");
    confirm(&mut undo, &mut output);
    until("the undo writes", || revision(&server) == "6");
    run(&server, &[&put("reverted", "bad"), "compaction 7 --physical"]);
    assert!(output.any(|line| line.contains("1 key skipped")) && !undo.wait().unwrap().success());
}
