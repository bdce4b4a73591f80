//! Sends the same generated requests to etcd and to Quorate, and compares the responses and the events. Then imports etcd's keys.

use std::process::Command;

use quorate_testkit::{HttpResponse, Member, binary, http};
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::Value;

use super::both;

const ROUNDS: usize = 150;
/// Fewer events than the buffer of an etcd watcher holds.
const REQUESTS_IN_A_ROUND: usize = 60;

/// Each parameter with its probability in percent, and its values. `INDEX` stands for a recent index.
const PARAMETERS: [(&str, u32, &[&str]); 12] = [
    ("value", 60, &["", "1", "1", "2", "2", "%3C%C3%A9+%26"]),
    ("dir", 20, &["true", "true", "1", "false"]),
    ("recursive", 25, &["true", "true", "T", "false"]),
    ("sorted", 10, &["true"]),
    ("quorum", 10, &["true"]),
    ("ttl", 25, &["1000", "5000", "5000", ""]),
    ("prevExist", 20, &["true", "true", "false"]),
    ("prevValue", 12, &["1", "2"]),
    ("prevIndex", 10, &["INDEX", "INDEX", "0"]),
    ("refresh", 12, &["true", "true", "false"]),
    ("noValueOnSuccess", 5, &["true", "false"]),
    ("unknown", 2, &["x"]),
];
const INVALID: [&str; 12] = [
    "dir=yes",
    "recursive=",
    "ttl=-1",
    "ttl=1.5",
    "prevIndex=x",
    "waitIndex=-1",
    "prevValue=",
    "prevExist=2",
    "refresh=x",
    "value=%zz",
    "a;b",
    "stream=no",
];

fn path(random: &mut ChaCha8Rng) -> String {
    let depth = *[0, 1, 1, 1, 1, 2, 2, 2, 2, 2, 3, 3].choose(random).unwrap();
    (0..depth).map(|_| *["/a", "/a", "/a-b", "/_h", "/%C3%A9%20+"].choose(random).unwrap()).collect()
}

/// The request line and the body.
fn request(random: &mut ChaCha8Rng, index: i64) -> (String, String) {
    let method =
        *["GET", "GET", "PUT", "PUT", "PUT", "PUT", "PUT", "PUT", "DELETE", "DELETE", "DELETE", "POST", "HEAD"]
            .choose(random)
            .unwrap();
    let (mut query, mut body) = (Vec::new(), Vec::new());
    for (name, percent, values) in PARAMETERS {
        if random.random_ratio(percent, 100) {
            let value =
                values.choose(random).unwrap().replace("INDEX", &(index - random.random_range(0..3)).to_string());
            if random.random_bool(0.5) { &mut query } else { &mut body }.push(format!("{name}={value}"));
        }
    }
    query.extend(random.random_bool(0.03).then(|| INVALID.choose(random).unwrap().to_string()));
    (format!("{method} /v2/keys{}?{}", path(random), query.join("&")), body.join("&"))
}

/// Removes what depends on the time, and the order of a listing, which is random in etcd.
fn normalize(value: &mut Value, keeps_indexes: bool) {
    let Some(object) = value.as_object_mut() else { return };
    if object.remove("expiration").is_some() {
        object["ttl"] = ((object["ttl"].as_i64().unwrap() + 900) / 1000).into();
    }
    object.retain(|name, _| keeps_indexes || !name.ends_with("Index"));
    object.values_mut().for_each(|value| normalize(value, keeps_indexes));
    if let Some(nodes) = object.get_mut("nodes").and_then(Value::as_array_mut) {
        nodes.iter_mut().for_each(|node| normalize(node, keeps_indexes));
        nodes.sort_by_key(|node| node["key"].to_string());
    }
}

fn parse(text: &str, keeps_indexes: bool) -> Value {
    let mut value = serde_json::from_str(text).unwrap_or_else(|_| text.into());
    normalize(&mut value, keeps_indexes);
    value
}

fn outcome(response: HttpResponse) -> (u16, Vec<Option<String>>, Value) {
    let mut headers =
        ["content-type", "x-etcd-index", "allow"].map(|name| response.header(name).map(str::to_owned)).to_vec();
    headers.extend(
        ["x-etcd-cluster-id", "x-raft-index", "x-raft-term"].map(|name| response.header(name).map(|_| name.to_owned())),
    );
    (response.status, headers, parse(&response.text(), true))
}

/// The events of a stream, up to the one with this value.
fn events(mut stream: HttpResponse, last: &str) -> Vec<Value> {
    let mut events: Vec<Value> = Vec::new();
    while events.last().is_none_or(|event| event["node"]["value"] != last) {
        let line = stream.line();
        assert!(!line.is_empty(), "the stream has ended after {events:?}");
        events.push(parse(&line, true));
    }
    events
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn generated_requests_get_etcds_responses_and_events_and_its_keys_are_imported() {
    let seed = std::env::var("QUORATE_SEED").map_or_else(|_| rand::random(), |seed| seed.parse().unwrap());
    println!("QUORATE_SEED={seed}");
    let (mut random, dir) = (ChaCha8Rng::seed_from_u64(seed), tempfile::tempdir().unwrap());
    // The keys are then partly in a snapshot, and partly in the log.
    let members = both(dir.path(), &["--snapshot-count=1500"]).await;
    let compare = |request: &str, body: &str| {
        let [expected, actual] = members.each_ref().map(|member| outcome(http(member.client, request, &[], body)));
        assert_eq!(actual, expected, "{request} {body}");
        expected.1[1].as_ref().map_or(0, |index| index.parse::<i64>().unwrap())
    };
    for request in [
        "PATCH /v2/keys/a",
        "GET /v2/keysx",
        "PUT /v2/keys/a?wait=true",
        "GET /v2/members/x",
        "DELETE /v2/members/abc",
        "POST /v2/members",
        "PUT /v2/stats/self",
    ] {
        compare(request, "");
    }
    let mut index = compare("GET /v2/keys", "");
    for round in 0..ROUNDS {
        let (watched, is_recursive) = (path(&mut random), random.random_bool(0.6));
        let wait =
            format!("GET /v2/keys{watched}?wait=true&stream=true&recursive={}", is_recursive || watched.is_empty());
        let (streams, first) = (members.each_ref().map(|member| http(member.client, &wait, &[], "")), index + 1);
        for _ in 0..REQUESTS_IN_A_ROUND {
            let (request, body) = request(&mut random, index);
            index = index.max(compare(&request, &body));
        }
        compare("GET /v2/keys?recursive=true", "");
        // This event ends the comparison of the streams.
        let (last, key) = (format!("end-{round}"), if watched.is_empty() { "/end" } else { &watched });
        compare(&format!("DELETE /v2/keys/{}?recursive=true", key.split('/').nth(1).unwrap()), "");
        index = compare(&format!("PUT /v2/keys{key}"), &format!("value={last}"));
        let [mut expected, live] = streams.map(|stream| events(stream, &last));
        // etcd sends the deletion of the watched directory twice.
        expected.dedup();
        assert_eq!(live, expected, "{wait}");
        assert_eq!(
            events(http(members[1].client, &format!("{wait}&waitIndex={first}"), &[], ""), &last),
            expected,
            "{wait} from {first}"
        );
    }
    let [etcd, _] = members;
    import(etcd, dir.path()).await;
}

async fn import(mut etcd: Member, dir: &std::path::Path) {
    // Membership changes and expiries advance etcd's index too, which the name of the next in-order key shows.
    let json = ["Content-Type: application/json"];
    assert_eq!(
        http(etcd.client, "POST /v2/members", &json, &format!(r#"{{"peerURLs":["{}"]}}"#, etcd.peer_url())).status,
        409
    );
    let learner =
        quorate_api::etcdserverpb::MemberAddRequest { peer_ur_ls: vec!["http://127.0.0.1:1".into()], is_learner: true };
    let id = etcd.cluster().member_add(learner).await.unwrap().into_inner().member.unwrap().id;
    etcd.cluster().member_remove(quorate_api::etcdserverpb::MemberRemoveRequest { id }).await.unwrap();
    let mut expiry = http(etcd.client, "GET /v2/keys/short?wait=true&stream=true", &[], "");
    http(etcd.client, "PUT /v2/keys/short", &[], "ttl=0");
    assert!(expiry.line().contains("set") && expiry.line().contains("expire"));
    for request in ["POST /v2/keys/queue", "PUT /v2/keys/_hidden/key"] {
        assert_eq!(http(etcd.client, request, &[], "value=v&ttl=1000").status, 201);
    }
    let listings = |member: &Member| {
        ["/", "/_hidden"].map(|path| {
            parse(&http(member.client, &format!("GET /v2/keys{path}?recursive=true"), &[], "").text(), false)
        })
    };
    let expected = listings(&etcd);
    for (name, flags) in [
        ("running", format!("--from=http://127.0.0.1:{} --hidden=/_hidden", etcd.client)),
        ("killed", format!("--from-data-dir={}", etcd.data_dir().display())),
    ] {
        let mut target = Member::static_cluster(&dir.join(name), 1).remove(0).with_flag("--enable-v2");
        target.start();
        target.put("v3", "v").await;
        let mut command = Command::new(binary("quoratectl"));
        command.args(["import-v2", &format!("--endpoints=127.0.0.1:{}", target.client)]).args(flags.split(' '));
        let output = command.output().unwrap();
        assert!(output.status.success(), "{output:?}");
        assert_eq!(listings(&target), expected, "{name}");
        assert!(
            !command.output().unwrap().status.success() && command.arg("--merge").output().unwrap().status.success()
        );
        http(target.client, "POST /v2/keys/queue", &[], "value=later");
        assert_eq!(parse(&target.get("/v2/keys/queue").1, false)["node"]["nodes"][1]["value"], "later");
        etcd.kill();
    }
}
