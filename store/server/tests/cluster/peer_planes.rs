//! Tests of less common peer transports: Unix sockets, and certificates from a CA in the system trust store.

use quorate_testkit::Member;

use crate::reload_tls::{Files, ca, leaf};

async fn replicate(members: &mut [Member]) {
    members.iter_mut().for_each(Member::start);
    let revision = members[0].put("k", "v").await.header.unwrap().revision;
    for member in members.iter() {
        member.until(|state| state.revision >= revision).await;
    }
}

#[tokio::test]
async fn members_on_one_machine_talk_over_socket_files() {
    let dir = tempfile::tempdir().unwrap();
    let urls = ["a", "b", "c"].map(|name| format!("unix://{}/{name}.peer", dir.path().display()));
    let list: Vec<String> = ["a", "b", "c"].iter().zip(&urls).map(|(name, url)| format!("{name}={url}")).collect();
    let flags = |url: &String| {
        vec![
            format!("--listen-peer-urls={url}"),
            format!("--initial-advertise-peer-urls={url}"),
            format!("--initial-cluster={}", list.join(",")),
        ]
    };
    let mut members: Vec<Member> = ["a", "b", "c"]
        .iter()
        .zip(&urls)
        .map(|(name, url)| Member::with_flags(dir.path(), name, &flags(url)))
        .collect();
    replicate(&mut members).await;
    // A dead process leaves its file behind.
    members[2].kill();
    members[2].start();
    members[2].until(|state| state.leader_id != 0).await;
}

#[tokio::test]
async fn without_a_configured_ca_members_use_the_system_trust_store() {
    let dir = tempfile::tempdir().unwrap();
    let issuer = ca();
    let trusted = dir.path().join("machine.pem");
    std::fs::write(&trusted, issuer.pem()).unwrap();
    let files = Files::new(dir.path(), "peer");
    let (certificate, key) = leaf(&issuer);
    files.write(&certificate, &key);
    let mut flags = crate::reload_tls::plane("peer-", &files, &trusted);
    flags.retain(|flag| !flag.starts_with("--peer-trusted-ca-file"));
    let members = Member::static_cluster_with_peer_tls(dir.path(), 3, &flags);
    let mut members: Vec<Member> =
        members.into_iter().map(|member| member.with_environment("SSL_CERT_FILE", &trusted)).collect();
    replicate(&mut members).await;
    assert!(members[0].log().contains("--peer-trusted-ca-file is not set"), "{}", members[0].log());
}
