//! Tests of the issued certificates: issuer, names and renewal time.

use super::*;
use crate::kubernetes::platform::Platform;
use crate::plan::fixture;

#[test]
fn leaf_is_signed_by_its_ca_and_names_only_this_cluster() {
    let desired = fixture::desired(3);
    let now: Timestamp = "2026-01-01T00:00:00Z".parse().unwrap();
    let peers = authority(&desired, Plane::Peers, now).unwrap();
    let pair = leaf(&desired, LeafKind::Peer, &peers, now).unwrap();
    let block = Pem::iter_from_buffer(pair.certificate.as_bytes()).next().unwrap().unwrap();
    let certificate = block.parse_x509().unwrap();
    let issuer = Pem::iter_from_buffer(peers.certificate.as_bytes()).next().unwrap().unwrap();
    let issuer = issuer.parse_x509().unwrap();
    assert_eq!(certificate.issuer(), issuer.subject());
    let names = certificate.subject_alternative_name().unwrap().unwrap();
    let names: Vec<String> = names.value.general_names.iter().map(ToString::to_string).collect();
    assert!(names.iter().all(|name| name.contains("main-peers.team.svc")), "{names:?}");
}

#[test]
fn leaf_is_backdated_and_renewed_thirty_days_before_it_expires() {
    let now: Timestamp = "2026-01-01T00:00:00Z".parse().unwrap();
    let admin = authority(&fixture::desired(1), Plane::Admin, now).unwrap();
    let life = life(operator_client(&admin, now).unwrap().certificate.as_bytes()).unwrap();
    assert_eq!(life.not_after, "2026-04-01T00:00:00Z".parse().unwrap());
    assert_eq!(life.renew_at, "2026-03-02T00:00:00Z".parse().unwrap());
}

#[test]
fn leaf_names_use_the_cluster_domain() {
    let (usual, now) = (fixture::desired(3), "2026-01-01T00:00:00Z".parse().unwrap());
    let platform = Platform { domain: "k8s.example.org".to_owned(), ..Platform::default() };
    let other = Desired { platform, ..usual.clone() };
    for (kind, full) in [
        (LeafKind::Peer, "*.main-peers.team.svc.k8s.example.org"),
        (LeafKind::Admin, "*.main-peers.team.svc.k8s.example.org"),
        (LeafKind::Server, "main.team.svc.k8s.example.org"),
    ] {
        let wanted = names(&other, kind);
        assert!(wanted.iter().any(|name| name == full), "{wanted:?}");
        assert!(wanted.iter().all(|name| !name.contains("cluster.local")), "{wanted:?}");
        let authority = authority(&usual, kind.plane(), now).unwrap();
        let made_for = |desired: &Desired| leaf(desired, kind, &authority, now).unwrap().certificate;
        assert_eq!(lacks(made_for(&other).as_bytes(), &wanted), None);
        let lacked = lacks(made_for(&usual).as_bytes(), &wanted);
        assert!(lacked.is_some_and(|name| name.ends_with(".k8s.example.org")), "{lacked:?}");
    }
    assert!(names(&other, LeafKind::Client).is_empty());
}

#[test]
fn server_certificate_includes_the_additional_server_names() {
    let (inside, now) = (fixture::desired(3), "2026-01-01T00:00:00Z".parse().unwrap());
    let authority = authority(&inside, Plane::Clients, now).unwrap();
    let before = leaf(&inside, LeafKind::Server, &authority, now).unwrap();
    assert_eq!(worn(&inside, LeafKind::Server, &before, now), None);
    for name in ["etcd.example.org", "*.example.org", "192.0.2.7", "2001:db8::7"] {
        let outside = Desired { server_names: vec![name.to_owned()], ..inside.clone() };
        assert_eq!(worn(&outside, LeafKind::Server, &before, now), Some(format!("it lacks the name {name}")));
        let renewed = leaf(&outside, LeafKind::Server, &authority, now).unwrap();
        assert_eq!(worn(&outside, LeafKind::Server, &renewed, now), None);
        assert_eq!(names(&outside, LeafKind::Peer), names(&inside, LeafKind::Peer), "members do not need it");
    }
}

#[test]
fn the_key_of_the_client_ca_is_sec1_with_its_curve() {
    let ca = authority(&fixture::desired(1), Plane::Clients, Timestamp::now()).unwrap();
    let block = Pem::iter_from_buffer(ca.key.as_bytes()).next().unwrap().unwrap();
    let (_, key) = x509_parser::der_parser::parse_der(&block.contents).unwrap();
    assert_eq!((block.label.as_str(), key.as_sequence().unwrap().len()), ("EC PRIVATE KEY", 4));
    assert_eq!(spent(&ca, Timestamp::now()), None);
}
