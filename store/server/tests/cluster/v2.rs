//! The v2 API together with the rest of the store. `e2e/tests/programs/v2` compares its responses with etcd's.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use quorate_api::etcdserverpb as pb;
use quorate_api::etcdserverpb::watch_request::RequestUnion;
use quorate_core::standby::Phase;
use quorate_testkit::{Member, binary, http};
use serde_json::Value;

use crate::formats::unpack;
use crate::users::{add_users, log_in, with};

pub async fn cluster(dir: &Path, count: usize) -> Vec<Member> {
    let enable = |member: Member| {
        member.with_flag("--enable-v2").with_flag("--bcrypt-cost=4").with_flag("--election-timeout=2000")
    };
    let mut members: Vec<Member> = Member::static_cluster(dir, count).into_iter().map(enable).collect();
    members.iter_mut().for_each(Member::start);
    for member in &members {
        member.put("v3", "v").await;
    }
    members
}

fn call_as(member: &Member, headers: &[&str], method: &str, rest: &str) -> (u16, Value) {
    let response = http(member.client, &format!("{method} /v2/keys{rest}"), headers, "");
    (response.status, serde_json::from_str(&response.text()).unwrap())
}

/// The body of a request that must succeed.
fn call(member: &Member, method: &str, rest: &str) -> Value {
    let (status, body) = call_as(member, &[], method, rest);
    assert!(status < 300, "{method} {rest}: {body}");
    body
}

fn keys(listing: &Value) -> Vec<&str> {
    listing["node"]["nodes"].as_array().into_iter().flatten().map(|node| node["key"].as_str().unwrap()).collect()
}

fn ctl(member: &Member, arguments: &[&str]) -> String {
    let output = Command::new(binary("quoratectl"))
        .arg(format!("--endpoints=127.0.0.1:{}", member.client))
        .args(arguments)
        .output()
        .unwrap();
    assert!(output.status.success(), "{arguments:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[tokio::test]
async fn v3_clients_neither_see_nor_delete_v2_keys_but_a_snapshot_and_a_standby_have_them() {
    let dir = tempfile::tempdir().unwrap();
    let source = cluster(&dir.path().join("source"), 1).await.remove(0);
    let create =
        pb::WatchCreateRequest { key: "\0".into(), range_end: "\0".into(), start_revision: 3, ..Default::default() };
    let request = tokio_stream::once(pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) });
    let mut events = pb::watch_client::WatchClient::new(source.channel()).watch(request).await.unwrap().into_inner();
    let flags = [format!("--standby-source=http://127.0.0.1:{}", source.client), "--enable-v2".to_owned()];
    let mut standby = Member::with_flags(dir.path(), "standby", &flags);
    standby.start();
    crate::standby::following(&standby).await;
    assert_eq!(call_as(&standby, &[], "PUT", "/lock?prevExist=false").0, 500, "the source might be etcd");
    call(&source, "PUT", "/dir/first?value=1");

    assert_eq!(ctl(&source, &["get", "", "--from-key", "--keys-only"]), "v3\n\n");
    assert_eq!(ctl(&source, &["del", "", "--from-key"]), "1\n");
    assert!(events.message().await.unwrap().unwrap().created);
    assert_eq!(events.message().await.unwrap().unwrap().events[0].kv.as_ref().unwrap().key, "v3");

    standby.put("forwarded", "v").await;
    call(&standby, "PUT", "/dir/forwarded?value=3&ttl=1000");
    let expected = ["/dir/first", "/dir/forwarded"];
    assert_eq!(keys(&call(&standby, "GET", "/dir?quorum=true")), expected);

    let mut copy =
        Member::with_flags(dir.path(), "copy", &["--enable-v2".to_owned(), "--force-new-cluster".to_owned()]);
    let mut backup = Command::new(binary("quoratectl"));
    backup
        .env("ETCDCTL_API", "2")
        .args([&format!("--endpoints=127.0.0.1:{}", source.client), "backup", "--data-dir"])
        .arg(source.data_dir());
    let output = backup.arg("--backup-dir").arg(copy.data_dir()).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    copy.start();
    copy.put("v3", "v").await;
    assert_eq!(keys(&call(&copy, "GET", "/dir")), expected);
}

#[tokio::test]
async fn concurrent_writers_on_all_members_lose_no_increment_and_get_ordered_keys() {
    const EACH: usize = 15;
    let dir = tempfile::tempdir().unwrap();
    let members = cluster(dir.path(), 3).await;
    call(&members[0], "PUT", "/counter?value=0");
    let work = |member: &Member| {
        let mut written = Vec::new();
        for _ in 0..EACH {
            let node = call(member, "POST", "/queue/a?value=v")["node"].take();
            written.push((node["createdIndex"].as_i64().unwrap(), node["key"].as_str().unwrap().to_owned()));
            call(member, "PUT", "/hot?value=v");
            let increment = || {
                let count: usize =
                    call(member, "GET", "/counter?quorum=true")["node"]["value"].as_str().unwrap().parse().unwrap();
                call_as(member, &[], "PUT", &format!("/counter?prevValue={count}&value={}", count + 1)).0
            };
            assert_eq!(std::iter::repeat_with(increment).find(|status| *status != 412), Some(200));
        }
        written
    };
    let written: BTreeSet<(i64, String)> = std::thread::scope(|scope| {
        let writers: Vec<_> = members.iter().chain(&members).map(|member| scope.spawn(move || work(member))).collect();
        writers.into_iter().flat_map(|writer| writer.join().unwrap()).collect()
    });

    assert_eq!(call(&members[1], "GET", "/counter?quorum=true")["node"]["value"], (6 * EACH).to_string());
    let by_index: Vec<&str> = written.iter().map(|(_, key)| key.as_str()).collect();
    assert_eq!(
        (keys(&call(&members[2], "GET", "/queue/a?quorum=true&sorted=true")), by_index.len()),
        (by_index, 6 * EACH)
    );
}

#[tokio::test]
async fn a_directory_expires_after_the_leader_has_died_and_waits_reach_back_to_the_compaction() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = cluster(dir.path(), 3).await;
    let is_leader = |member: &Member| member.get("/v2/stats/leader").0 == 200;
    let mut leader = members.remove(members.iter().position(is_leader).unwrap());
    let first = call(&members[0], "PUT", "/dir/key?value=v")["node"]["modifiedIndex"].as_i64().unwrap();
    call(&members[0], "PUT", "/kept?value=v&ttl=1000");
    let mut waiting =
        http(members[1].client, &format!("GET /v2/keys/dir/key?wait=true&waitIndex={}", first + 1), &[], "");
    call(&members[0], "PUT", "/dir?dir=true&prevExist=true&ttl=1");
    leader.kill();

    let expired: Value = serde_json::from_str(&waiting.line()).unwrap();
    assert_eq!((&expired["action"], &expired["node"]["key"]), (&"expire".into(), &"/dir".into()));
    assert_eq!(keys(&call(&members[0], "GET", "/?quorum=true")), ["/kept"]);

    let replay = |index: i64| call_as(&members[0], &[], "GET", &format!("/dir/key?wait=true&waitIndex={index}")).1;
    assert_eq!(replay(first)["node"]["value"], "v");
    members[0].kv().compact(pb::CompactionRequest { revision: first, physical: true }).await.unwrap();
    assert_eq!((&replay(first)["errorCode"], &replay(first + 1)), (&401.into(), &expired));
}

#[tokio::test]
async fn a_wait_continues_past_a_compaction_unless_it_may_have_missed_an_event_or_a_restore() {
    let dir = tempfile::tempdir().unwrap();
    let member = cluster(dir.path(), 1).await.remove(0);
    member.until(|state| state.feature_level == quorate_core::feature::KNOWN).await;
    // Error 401 has the status 400.
    let status = |member: &Member, query: &str, index: i64| {
        http(member.client, &format!("GET /v2/keys{query}&wait=true&waitIndex={index}"), &[], "").status
    };
    let compact = async || {
        member.put("v3", "v").await;
        let revision = call(&member, "PUT", "/busy")["node"]["modifiedIndex"].as_i64().unwrap();
        member.kv().compact(pb::CompactionRequest { revision, physical: true }).await.unwrap();
    };
    call(&member, "PUT", "/dir/other");
    let index = call(&member, "PUT", "/dir/quiet?value=1")["node"]["modifiedIndex"].as_i64().unwrap() + 1;
    let statuses = || {
        ["/dir/quiet?", "/missing?", "/dir?recursive=true", "/busy?", "/?recursive=true"]
            .map(|query| status(&member, query, index))
    };

    compact().await;
    assert_eq!(statuses(), [200, 200, 200, 400, 400]);
    call(&member, "DELETE", "/dir/other");
    compact().await;
    assert_eq!(statuses(), [200, 400, 400, 400, 400]);

    let snapshot = dir.path().join("snapshot.db");
    ctl(&member, &["snapshot", "save", snapshot.to_str().unwrap()]);
    let written = call(&member, "PUT", "/dir/quiet?value=2");
    assert_eq!(call(&member, "GET", &format!("/dir/quiet?wait=true&waitIndex={index}")), written);

    let mut restored = Member::with_flags(dir.path(), "restored", &["--enable-v2".to_owned()]);
    let mut restore = Command::new(binary("quorate"));
    restore.args(["snapshot", "restore", "--bump-revision=1000", "--mark-compacted", "--name=restored"]).arg(snapshot);
    restore.arg(format!("--initial-cluster=restored={}", restored.peer_url()));
    restore.arg(format!("--initial-advertise-peer-urls={}", restored.peer_url()));
    let output = restore.arg("--data-dir").arg(restored.data_dir()).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    restored.start();
    restored.until(|state| state.feature_level == quorate_core::feature::KNOWN).await;
    restored.put("v3", "v").await;
    assert_eq!(status(&restored, "/dir/quiet?", written["node"]["modifiedIndex"].as_i64().unwrap() + 1), 400);
}

#[tokio::test]
async fn a_url_may_have_unescaped_quotes_and_the_statistics_count_appends() {
    let dir = tempfile::tempdir().unwrap();
    let members = cluster(dir.path(), 3).await;
    call(&members[0], "PUT", r#"/<a>?value={"a":"<`>"}"#);
    for member in &members {
        assert_eq!(call(member, "GET", "/%3Ca%3E?quorum=true")["node"]["value"], r#"{"a":"<`>"}"#);
    }

    let stats = |member: &Member, name: &str| -> Value {
        serde_json::from_str(&member.get(&format!("/v2/stats/{name}")).1).unwrap()
    };
    for member in &members {
        let own = stats(member, "self");
        let is_leader = own["state"] == "StateLeader";
        let count = &own[if is_leader { "sendAppendRequestCnt" } else { "recvAppendRequestCnt" }];
        assert!(count.as_u64().unwrap() > 0, "{own}");
        let leader = stats(member, "leader");
        let followers = leader["followers"].as_object().cloned().unwrap_or_default();
        assert_eq!(followers.len(), if is_leader { 2 } else { 0 }, "{leader}");
        for follower in followers.values() {
            assert!(follower["counts"]["success"].as_u64().unwrap() > 0, "{leader}");
            assert_eq!(follower["latency"].as_object().unwrap().len(), 5, "{leader}");
        }
    }
}

#[tokio::test]
async fn a_listing_spans_pages_and_skips_hidden_nodes_and_the_contents_of_subdirectories() {
    let dir = tempfile::tempdir().unwrap();
    let member = cluster(dir.path(), 1).await.remove(0);
    std::thread::scope(|scope| {
        for name in ["a", "_hidden", "c"] {
            let member = &member;
            scope.spawn(move || (0..270).for_each(|number| _ = call(member, "PUT", &format!("/{name}/{number}"))));
        }
    });
    call(&member, "PUT", "/a-b");

    assert_eq!(keys(&call(&member, "GET", "/")), ["/a", "/a-b", "/c"]);
    assert_eq!(keys(&call(&member, "GET", "/_hidden")).len(), 270);
    let all = call(&member, "GET", "/?recursive=true");
    let sizes: Vec<usize> = all["node"]["nodes"]
        .as_array()
        .unwrap()
        .iter()
        .map(|node| node["nodes"].as_array().map_or(0, Vec::len))
        .collect();
    assert_eq!(sizes, [270, 0, 270]);
}

#[tokio::test]
async fn a_directory_above_the_memory_budget_neither_blocks_the_listing_of_its_parent_nor_its_watchers() {
    let dir = tempfile::tempdir().unwrap();
    let flags = ["--enable-v2".to_owned(), format!("--memory-budget-bytes={}", 16 << 20)];
    let mut member = Member::with_flags(dir.path(), "member", &flags);
    member.start();
    member.put("v3", "v").await;
    let (headers, form) =
        (["Content-Type: application/x-www-form-urlencoded"], format!("value={}", "v".repeat(100_000)));
    for number in 0..200 {
        assert_eq!(http(member.client, &format!("PUT /v2/keys/top/large/{number}"), &headers, &form).status, 201);
    }
    let small: Vec<String> = (10..60).map(|number| format!("/top/{number}")).collect();
    small.iter().for_each(|path| _ = call(&member, "PUT", path));

    assert_eq!(keys(&call(&member, "GET", "/")), ["/top"]);
    assert_eq!(keys(&call(&member, "GET", "/top")).len(), small.len() + 1);
    let deleted = call(&member, "DELETE", "/top/large?recursive=true");
    let index = &deleted["node"]["modifiedIndex"];
    assert_eq!(call(&member, "GET", &format!("/?wait=true&recursive=true&waitIndex={index}")), deleted);
}

#[tokio::test]
async fn a_standby_rejects_the_writes_and_quorum_reads_of_a_user_that_its_source_has_revoked() {
    // `u:u`.
    const USER: &[&str] = &["Authorization: Basic dTp1"];
    let dir = tempfile::tempdir().unwrap();
    let source = cluster(&dir.path().join("source"), 1).await.remove(0);
    source.until(|state| state.feature_level == quorate_core::feature::KNOWN).await;
    call(&source, "PUT", "/key?value=v");
    add_users(&source).await;
    let root = |command: &str| ctl(&source, &format!("--user=root:root {command}").split(' ').collect::<Vec<_>>());
    let from = format!("--standby-source={}", source.client_url());
    let flags = [&from, "--standby-user=root:root", "--enable-v2"].map(str::to_owned);
    let mut standby = Member::with_flags(dir.path(), "standby", &flags);
    standby.start();
    standby.until(|state| state.standby.as_ref().is_some_and(|standby| standby.phase() == Phase::Following)).await;
    standby.listens().await;
    for (method, rest) in [("PUT", "/key?value=w"), ("GET", "/key?quorum=true")] {
        root("user grant-role u root");
        standby.until(|_| call_as(&standby, USER, method, rest).0 == 200).await;
        root("user revoke-role u root");
        assert_eq!(call_as(&standby, USER, method, rest).0, 401, "{method}");
    }
}

#[tokio::test]
async fn basic_authentication_applies_the_roles_of_v3_users_to_v2_paths() {
    // `u:u`, `u:wrong` and `root:root`.
    const USER: &[&str] = &["Authorization: Basic dTp1"];
    const WRONG_PASSWORD: &[&str] = &["Authorization: Basic dTp3cm9uZw=="];
    const ROOT: &[&str] = &["Authorization: Basic cm9vdDpyb290"];
    let dir = tempfile::tempdir().unwrap();
    let member = cluster(dir.path(), 1).await.remove(0);
    member.until(|state| state.feature_level == quorate_core::feature::KNOWN).await;
    call(&member, "PUT", "/secret/key?value=v");
    let mut anonymous = http(member.client, "GET /v2/keys/app/key?wait=true", &[], "");
    add_users(&member).await;
    let root = |command: &str| ctl(&member, &format!("--user=root:root {command}").split(' ').collect::<Vec<_>>());
    for command in [
        "role add app",
        "role grant-permission app readwrite /app/ --prefix",
        "role grant-permission app readwrite /secret",
        "user grant-role u app",
    ] {
        root(command);
    }
    let mut permitted = http(member.client, "GET /v2/keys/app?wait=true&recursive=true&stream=true", USER, "");

    for (headers, method, rest, expected) in [
        (USER, "PUT", "/app/key?value=v", 201),
        (USER, "POST", "/app?value=v", 201),
        (USER, "GET", "/app", 200),
        (WRONG_PASSWORD, "GET", "/app", 401),
        (&[], "GET", "/app/key", 401),
        (USER, "GET", "/", 401),
        (USER, "GET", "/app/%2E%2E/secret/key", 401),
        // A permission for a key does not cover a directory with its name.
        (USER, "GET", "/secret", 401),
        (USER, "DELETE", "/secret?recursive=true", 401),
        (USER, "PUT", "/secret?prevExist=true&ttl=1", 401),
        (ROOT, "GET", "/secret/key", 200),
    ] {
        assert_eq!(call_as(&member, headers, method, rest).0, expected, "{headers:?} {method} {rest}");
    }
    assert_eq!(http(member.client, "DELETE /v2/members/1", USER, "").status, 401);
    assert_eq!(http(member.client, "DELETE /v2/members/1", ROOT, "").status, 404);
    root("role grant-permission app readwrite v --from-key");
    let (token, stored) = (log_in(&member, "u").await, || bytes::Bytes::from_static(quorate_v2::layout::PREFIX));
    let range = |key| with(&token, pb::RangeRequest { key, range_end: "\0".into(), ..Default::default() });
    assert_eq!(member.kv().range(range("v".into())).await.unwrap().into_inner().count, 1);
    let mut unhidden = range("v".into());
    unhidden.metadata_mut().insert(quorate_v2::layout::ALL_KEYS, "true".parse().unwrap());
    let lock = with(&token, quorate_api::v3lockpb::LockRequest { name: stored(), lease: 0 });
    for denied in [
        member.kv().range(unhidden).await.unwrap_err(),
        member.kv().range(range(stored())).await.unwrap_err(),
        member.kv().put(with(&token, pb::PutRequest { key: stored(), ..Default::default() })).await.unwrap_err(),
        quorate_api::v3lockpb::lock_client::LockClient::new(member.channel()).lock(lock).await.unwrap_err(),
    ] {
        assert_eq!(denied.message(), "etcdserver: permission denied");
    }
    assert_eq!(anonymous.line(), "");
    assert!(permitted.line().contains("/app/key") && permitted.line().contains("create"));
    root("user revoke-role u app");
    call_as(&member, ROOT, "PUT", "/app/key?value=later");
    assert_eq!(permitted.line(), "");
}

#[tokio::test]
async fn the_v2_keys_of_a_converted_directory_are_imported_from_its_kept_files() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = Member::with_flags(
        dir.path(),
        "m1",
        &["--v2-deprecation=write-only-drop-data".to_owned(), "--enable-v2".to_owned()],
    );
    unpack("etcd-3.4/data.tar.gz", &member.data_dir());
    member.start();
    member.put("new", "v").await;

    let printed = ctl(&member, &["import-v2", "--from-data-dir", member.data_dir().to_str().unwrap()]);

    assert_eq!(printed, "Imported 1 keys and 0 directories; 0 had expired\n");
    assert_eq!(keys(&call(&member, "GET", "/")), ["/old"]);
}

#[tokio::test]
async fn members_bootstrap_at_a_discovery_url_and_a_surplus_one_stays_a_proxy() {
    let dir = tempfile::tempdir().unwrap();
    let registry = cluster(&dir.path().join("registry"), 1).await.remove(0);
    let flags =
        [format!("--discovery=http://127.0.0.1:{}/v2/keys/discovery/token", registry.client), "--enable-v2".to_owned()];
    let [mut early, mut a, mut b, mut surplus, mut strict] =
        ["early", "a", "b", "surplus", "strict"].map(|name| Member::with_flags(dir.path(), name, &flags));
    early.start();
    assert_eq!(early.until_exit().await, Some(1));
    assert!(early.log().contains("size key not found"), "{}", early.log());
    call(&registry, "PUT", "/discovery/token/_config/size?value=2");
    [&mut a, &mut b].into_iter().for_each(Member::start);
    for member in [&a, &b] {
        member.put("v3", "v").await;
    }

    strict = strict.with_flag("--discovery-fallback=exit");
    strict.start();
    assert_eq!(strict.until_exit().await, Some(1));
    assert!(strict.log().contains("cluster is full"), "{}", strict.log());
    surplus.start();
    surplus.listens().await;
    call(&surplus, "PUT", "/key?value=1");
    call(&b, "GET", "/key?quorum=true");
    assert_eq!(surplus.terminate(), Some(0));

    a.kill();
    std::fs::remove_dir_all(a.data_dir()).unwrap();
    a.start();
    assert_eq!(a.until_exit().await, Some(1));
    assert!(a.log().contains("has registered at this URL before"), "{}", a.log());

    drop(registry);
    surplus = surplus.with_flag("--proxy=readonly");
    surplus.start();
    surplus.listens().await;
    assert_eq!(http(surplus.client, "PUT /v2/keys/key", &[], "value=2").status, 501);
    for _ in 0..3 {
        assert_eq!(call(&surplus, "GET", "/key?wait=true&waitIndex=1")["node"]["value"], "1");
    }
}
