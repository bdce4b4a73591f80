//! Tests with real in-memory handshakes and generated certificates.

use super::*;

use std::path::Path;

use prometheus::core::Collector;
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, CertifiedIssuer, CustomExtension,
    DistinguishedName, DnType, DnValue, ExtendedKeyUsagePurpose, IsCa, KeyIdMethod, KeyPair, RevokedCertParams,
    SerialNumber, date_time_ymd,
};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use crate::config::tls::{CIPHER_SUITES, Pair};

/// A change of a certificate's parameters.
type Change<'a> = &'a dyn Fn(&mut CertificateParams);

type Ca = CertifiedIssuer<'static, KeyPair>;

fn ca(name: &str) -> Ca {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.distinguished_name.push(DnType::CommonName, name);
    CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
}

/// Writes certificate and key for `localhost` with this common name.
fn leaf(dir: &Path, file: &str, common_name: &str, ca: &Ca) -> Pair {
    changed_leaf(dir, file, ca, &|params| params.distinguished_name.push(DnType::CommonName, common_name))
}

/// Like `leaf`, with changed parameters.
fn changed_leaf(dir: &Path, file: &str, ca: &Ca, change: &dyn Fn(&mut CertificateParams)) -> Pair {
    let key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::new(vec!["localhost".to_owned()]).unwrap();
    change(&mut params);
    let pair = Pair { certificate: dir.join(format!("{file}.crt")), key: dir.join(format!("{file}.key")) };
    std::fs::write(&pair.certificate, params.signed_by(&key, ca).unwrap().pem()).unwrap();
    std::fs::write(&pair.key, key.serialize_pem()).unwrap();
    pair
}

fn files(dir: &Path, name: &str, common_name: &str, signer: &Ca, trusted: Option<&Ca>) -> Files {
    let server = leaf(dir, name, common_name, signer);
    let trusted_ca = trusted.map(|ca| {
        let path = dir.join(format!("{name}-ca.crt"));
        std::fs::write(&path, ca.pem()).unwrap();
        path
    });
    Files {
        client: server.clone(),
        server,
        trusted_ca,
        revoked: None,
        allowed_common_names: Vec::new(),
        allowed_hostnames: Vec::new(),
        protocol: Protocol { min: Version::Tls12, max: Version::Tls13, cipher_suites: Vec::new() },
        self_signed: None,
        machines_ca: None,
    }
}

/// The certificate that the server presented and the cipher suite, or the error of either side.
async fn handshake(server: &Plane, client: &Plane) -> Result<(Vec<u8>, String), String> {
    use tokio::io::AsyncReadExt;
    let (a, b) = tokio::io::duplex(1 << 16);
    let name = "localhost".try_into().unwrap();
    let accept = async {
        let mut stream = TlsAcceptor::from(server.server.clone()).accept(a).await?;
        tokio::io::AsyncWriteExt::write_all(&mut stream, b"!").await
    };
    let connect = async {
        let mut stream = TlsConnector::from(client.client.clone()).connect(name, b).await?;
        // With TLS 1.3, a client learns only here that its certificate was rejected.
        stream.read_u8().await?;
        let (_, session) = stream.get_ref();
        let suite = format!("{:?}", session.negotiated_cipher_suite().map(|suite| suite.suite()));
        Ok::<_, std::io::Error>((session.peer_certificates().unwrap()[0].to_vec(), suite))
    };
    let (accepted, connected) = tokio::join!(accept, connect);
    match (accepted, connected) {
        (Ok(()), Ok(found)) => Ok(found),
        (Err(error), _) | (_, Err(error)) => Err(error.to_string()),
    }
}

#[test]
fn the_earliest_expiring_certificate_of_a_plane_is_exported() {
    let dir = tempfile::tempdir().unwrap();
    let ca = ca("ours");
    let key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::new(vec!["localhost".to_owned()]).unwrap();
    (params.not_before, params.not_after) = (date_time_ymd(2026, 1, 1), date_time_ymd(2027, 1, 1));
    let client = Pair { certificate: dir.path().join("client.crt"), key: dir.path().join("client.key") };
    std::fs::write(&client.certificate, params.signed_by(&key, &ca).unwrap().pem()).unwrap();
    std::fs::write(&client.key, key.serialize_pem()).unwrap();
    let files = Files { client, ..files(dir.path(), "server", "s", &ca, None) };
    let lives = CertificateExpiry::new(vec![("peer", Plane::load(&files, &[]).unwrap())]);
    let values: Vec<f64> =
        lives.collect().iter().map(|family| family.get_metric()[0].get_gauge().get_value()).collect();
    assert_eq!(values, [1_767_225_600.0, 1_798_761_600.0]);
}

#[tokio::test]
async fn both_sides_must_present_a_certificate_of_the_ca() {
    let dir = tempfile::tempdir().unwrap();
    let (ours, theirs) = (ca("ours"), ca("theirs"));
    let load = |name: &str, signer: &Ca, trusted: &Ca| {
        Plane::load(&files(dir.path(), name, name, signer, Some(trusted)), &["h2"]).unwrap()
    };
    let a = load("a", &ours, &ours);
    let b = load("b", &ours, &ours);
    let stranger = load("stranger", &theirs, &ours);
    assert!(handshake(&a, &b).await.is_ok());
    let error = handshake(&a, &stranger).await.unwrap_err();
    assert!(error.contains("UnknownIssuer"), "{error}");
    let error = handshake(&stranger, &a).await.unwrap_err();
    assert!(error.contains("UnknownCA") || error.contains("UnknownIssuer"), "{error}");
    assert_eq!(a.ca_sha256(), b.ca_sha256());
    assert_eq!(a.ca_sha256().len(), 64);
}

/// A certificate for `localhost` that is its own CA, as `openssl req -x509` generates, and its files.
fn own_ca(dir: &Path, serial: u64) -> (Ca, Pair) {
    let mut params = CertificateParams::new(vec!["localhost".to_owned()]).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.serial_number = Some(SerialNumber::from(serial));
    let ca = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
    let pair = Pair { certificate: dir.join("own.crt"), key: dir.join("own.key") };
    std::fs::write(&pair.certificate, ca.pem()).unwrap();
    std::fs::write(&pair.key, ca.key().serialize_pem()).unwrap();
    (ca, pair)
}

/// Writes a CRL from this CA that revokes one serial number.
fn revocation(dir: &Path, ca: &Ca, serial: u64) -> PathBuf {
    let (this_update, next_update) = (date_time_ymd(2026, 1, 1), date_time_ymd(2096, 1, 1));
    let revoked = RevokedCertParams {
        serial_number: SerialNumber::from(serial),
        revocation_time: this_update,
        reason_code: None,
        invalidity_date: None,
    };
    let list = CertificateRevocationListParams {
        this_update,
        next_update,
        crl_number: SerialNumber::from(1),
        issuing_distribution_point: None,
        revoked_certs: vec![revoked],
        key_identifier_method: KeyIdMethod::Sha256,
    };
    let path = dir.join("revoked.crl");
    std::fs::write(&path, list.signed_by(ca).unwrap().pem().unwrap()).unwrap();
    path
}

/// Whether two sides that present this pair, and trust this CA, accept each other.
async fn accept_each_other(dir: &Path, pair: &Pair, trusted_ca: &Path, revoked: PathBuf) -> bool {
    let files = Files {
        server: pair.clone(),
        client: pair.clone(),
        trusted_ca: Some(trusted_ca.to_owned()),
        revoked: Some(revoked),
        ..files(dir, "other", "other", &ca("other"), None)
    };
    let plane = Plane::load(&files, &["h2"]).unwrap();
    handshake(&plane, &plane).await.is_ok()
}

#[tokio::test]
async fn a_certificate_that_is_its_own_ca_is_rejected_when_revoked() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let (ca, own) = own_ca(dir, 7);
    for (serial, is_accepted) in [(8, true), (7, false)] {
        let revoked = revocation(dir, &ca, serial);
        let is_found = accept_each_other(dir, &own, &own.certificate, revoked).await;
        assert_eq!(is_found, is_accepted, "number {serial} is revoked");
    }
}

#[tokio::test]
async fn a_certificate_from_a_revoked_intermediate_ca_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let ours = ca("ours");
    let trusted = dir.join("ours.crt");
    std::fs::write(&trusted, ours.pem()).unwrap();
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.serial_number = Some(SerialNumber::from(7));
    params.distinguished_name.push(DnType::CommonName, "between");
    let between = CertifiedIssuer::signed_by(params, KeyPair::generate().unwrap(), &ours).unwrap();
    let pair = leaf(dir, "leaf", "a", &between);
    let chain = std::fs::read_to_string(&pair.certificate).unwrap() + &between.pem();
    std::fs::write(&pair.certificate, chain).unwrap();
    for (issuer, serial, is_accepted) in [(&ours, 8, true), (&between, 7, true), (&ours, 7, false)] {
        let revoked = revocation(dir, issuer, serial);
        assert_eq!(accept_each_other(dir, &pair, &trusted, revoked).await, is_accepted, "number {serial} is revoked");
    }
}

/// Go writes the attributes of a name in its own order, and with a different string type than OpenSSL.
#[tokio::test]
async fn a_crl_matches_its_ca_regardless_of_name_encoding() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let named = |parts: [(DnType, DnValue); 2]| {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name = DistinguishedName::new();
        parts.into_iter().for_each(|(kind, text)| params.distinguished_name.push(kind, text));
        CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
    };
    let printable = |text: &str| DnValue::PrintableString(text.try_into().unwrap());
    let ours = named([(DnType::OrganizationName, "us".into()), (DnType::CommonName, "ours".into())]);
    let same = named([(DnType::CommonName, printable("ours")), (DnType::OrganizationName, printable("us"))]);
    let other = named([(DnType::CommonName, printable("other")), (DnType::OrganizationName, printable("us"))]);
    let trusted = dir.join("ours.crt");
    std::fs::write(&trusted, ours.pem()).unwrap();
    let pair = changed_leaf(dir, "leaf", &ours, &|params| params.serial_number = Some(SerialNumber::from(7)));
    for (issuer, is_accepted) in [(&other, true), (&same, false)] {
        let revoked = revocation(dir, issuer, 7);
        assert_eq!(accept_each_other(dir, &pair, &trusted, revoked).await, is_accepted);
    }
}

#[tokio::test]
async fn a_certificate_that_is_the_ca_itself_is_accepted_where_it_is_trusted() {
    let dir = tempfile::tempdir().unwrap();
    let (_, own) = own_ca(dir.path(), 1);
    let ours = ca("ours");
    let strict = files(dir.path(), "other", "other", &ours, Some(&ours));
    let trusting = Files { trusted_ca: Some(own.certificate.clone()), ..strict.clone() };
    let shown = Files { server: own.clone(), client: own, ..trusting };
    let plane = Plane::load(&shown, &["h2"]).unwrap();
    handshake(&plane, &plane).await.unwrap();
    // An untrusted one is rejected, whichever side presents it.
    let strict = Plane::load(&strict, &["h2"]).unwrap();
    assert!(handshake(&strict, &plane).await.is_err());
    assert!(handshake(&plane, &strict).await.is_err());
}

/// Covers the output of `openssl req -x509 -CA`, "any usage", and critical policies.
#[tokio::test]
async fn certificates_that_go_accepts_are_accepted_and_otherwise_fully_checked() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let (ours, theirs) = (ca("ours"), ca("theirs"));
    // anyPolicy, in DER.
    let any_policy = vec![0x30, 8, 0x30, 6, 6, 4, 0x55, 0x1d, 32, 0];
    let mut policies = CustomExtension::from_oid_content(&[2, 5, 29, 32], any_policy);
    policies.set_criticality(true);
    let authority = |params: &mut CertificateParams| params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let any_usage = |params: &mut CertificateParams| params.extended_key_usages = vec![ExtendedKeyUsagePurpose::Any];
    let with_policies = |params: &mut CertificateParams| params.custom_extensions.push(policies.clone());
    let odd: [(&str, Change); 3] = [("authority", &authority), ("any-usage", &any_usage), ("policies", &with_policies)];
    let plane = |pair: &Pair, trusted: &Ca, version: Version| {
        let protocol = Protocol { min: version, max: version, cipher_suites: Vec::new() };
        let files = files(dir, "other", "other", &ours, Some(trusted));
        Plane::load(&Files { server: pair.clone(), client: pair.clone(), protocol, ..files }, &["h2"]).unwrap()
    };
    for (name, change) in odd {
        let pair = changed_leaf(dir, name, &ours, change);
        for version in [Version::Tls12, Version::Tls13] {
            let plane = plane(&pair, &ours, version);
            handshake(&plane, &plane).await.unwrap_or_else(|error| panic!("{name}, {version:?}: {error}"));
        }
        let strict = plane(&leaf(dir, "their-own", "a", &theirs), &theirs, Version::Tls13);
        let shown = plane(&pair, &theirs, Version::Tls13);
        for rejected in [handshake(&strict, &shown).await, handshake(&shown, &strict).await] {
            assert!(rejected.is_err(), "{name} of another CA");
        }
        let wrong: [(&str, Change); 3] = [
            ("expired", &|params| params.not_after = date_time_ymd(2020, 1, 1)),
            ("for another host", &|params| params.subject_alt_names.clear()),
            ("for another usage", &|params| params.extended_key_usages = vec![ExtendedKeyUsagePurpose::CodeSigning]),
        ];
        for (fault, spoil) in wrong {
            let pair = changed_leaf(dir, "wrong", &ours, &|params| {
                change(params);
                spoil(params);
            });
            let plane = plane(&pair, &ours, Version::Tls13);
            assert!(handshake(&plane, &plane).await.is_err(), "{name}, {fault}");
        }
    }
}

/// `openssl x509 -req` generates these when no extensions are given, up to OpenSSL 3.3.
#[tokio::test]
async fn a_client_may_present_a_version_1_certificate() {
    let old = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/x509v1"));
    let dir = tempfile::tempdir().unwrap();
    let ours = ca("ours");
    let pair = Pair { certificate: old.join("old.crt"), key: old.join("old.key") };
    let server = files(dir.path(), "server", "s", &ours, Some(&ours));
    let client = Files { client: pair.clone(), ..server.clone() };
    let client = Plane::load(&client, &["h2"]).unwrap();
    let trusting = Files { trusted_ca: Some(old.join("ca.crt")), ..server.clone() };
    handshake(&Plane::load(&trusting, &["h2"]).unwrap(), &client).await.unwrap();
    assert!(handshake(&Plane::load(&server, &["h2"]).unwrap(), &client).await.is_err(), "another CA signed it");
    // As a server's certificate it contains no name.
    let both = Plane::load(&Files { server: pair.clone(), client: pair, ..trusting }, &["h2"]).unwrap();
    let error = handshake(&both, &both).await.unwrap_err();
    assert!(error.contains("BadCertificate"), "{error}");
}

#[test]
fn a_short_rsa_key_is_rejected_with_a_remedy() {
    let dir = tempfile::tempdir().unwrap();
    openssl(dir.path(), "req -x509 -newkey rsa:1024 -nodes -subj /CN=a -keyout a.key -out a.crt");
    let pair = Pair { certificate: dir.path().join("a.crt"), key: dir.path().join("a.key") };
    let files = files(dir.path(), "other", "other", &ca("other"), None);
    let error = Plane::load(&Files { server: pair, ..files }, &[]).err().unwrap().to_string();
    assert!(error.contains("a.crt") && error.contains("1024 bits") && error.contains("rsa:2048"), "{error}");
}

fn openssl(dir: &Path, arguments: &str) {
    let done = std::process::Command::new("openssl").args(arguments.split(' ')).current_dir(dir).output();
    let done = done.expect("openssl comes with ca-certificates");
    assert!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
}

/// A pair whose key is on the curve P-521, signed by a CA with such a key, as OpenSSL makes them.
fn on_p521(dir: &Path) -> Files {
    let openssl = |arguments: &str| openssl(dir, arguments);
    let new_key = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-521 -nodes";
    openssl(&format!("{new_key} -sha256 -subj /CN=ca -keyout ca.key -out ca.crt"));
    let names = "-addext subjectAltName=DNS:localhost -addext basicConstraints=critical,CA:false";
    openssl(&format!("{new_key} -sha512 -subj /CN=a -CA ca.crt -CAkey ca.key {names} -keyout a.key -out a.crt"));
    openssl("ec -in a.key -out a-sec1.key");
    let pair = |key: &str| Pair { certificate: dir.join("a.crt"), key: dir.join(key) };
    Files {
        server: pair("a.key"),
        client: pair("a-sec1.key"),
        trusted_ca: Some(dir.join("ca.crt")),
        ..files(dir, "other", "other", &ca("other"), None)
    }
}

#[tokio::test]
async fn p521_keys_are_accepted() {
    let dir = tempfile::tempdir().unwrap();
    let files = on_p521(dir.path());
    for version in [Version::Tls12, Version::Tls13] {
        let protocol = Protocol { min: version, max: version, cipher_suites: Vec::new() };
        let plane = Plane::load(&Files { protocol, ..files.clone() }, &["h2"]).unwrap();
        handshake(&plane, &plane).await.unwrap();
    }
    // A certificate with a different key.
    let wrong = Pair { key: dir.path().join("ca.key"), ..files.server.clone() };
    let error = Plane::load(&Files { server: wrong, ..files }, &[]).err().unwrap();
    assert!(matches!(error, Error::Pair { .. }), "{error}");
}

#[tokio::test]
async fn without_a_ca_any_client_is_accepted() {
    let dir = tempfile::tempdir().unwrap();
    let (ours, theirs) = (ca("ours"), ca("theirs"));
    let server = Plane::load(&files(dir.path(), "server", "s", &ours, None), &["h2"]).unwrap();
    let client = Plane::load(&files(dir.path(), "client", "c", &theirs, Some(&ours)), &["h2"]).unwrap();
    assert!(handshake(&server, &client).await.is_ok());
    assert_eq!(server.ca_sha256(), "");
}

#[tokio::test]
async fn only_allowed_names_are_accepted() {
    let dir = tempfile::tempdir().unwrap();
    let ours = ca("ours");
    let client = Plane::load(&files(dir.path(), "client", "alice", &ours, Some(&ours)), &[]).unwrap();
    for (common_names, hostnames, admitted) in [
        (&["alice", "bob"][..], &[][..], true),
        (&["bob"], &[], false),
        (&[], &["localhost"], true),
        (&[], &["example.com", "127.0.0.1"], false),
    ] {
        let mut files = files(dir.path(), "server", "alice", &ours, Some(&ours));
        files.allowed_common_names = common_names.iter().map(|name| (*name).to_owned()).collect();
        files.allowed_hostnames = hostnames.iter().map(|name| (*name).to_owned()).collect();
        let server = Plane::load(&files, &[]).unwrap();
        assert_eq!(handshake(&server, &client).await.is_ok(), admitted, "{common_names:?} {hostnames:?}");
    }
}

#[tokio::test]
async fn the_configured_versions_and_cipher_suites_are_used() {
    let dir = tempfile::tempdir().unwrap();
    let ours = ca("ours");
    let mut files = files(dir.path(), "a", "a", &ours, Some(&ours));
    files.protocol.max = Version::Tls12;
    for suite in CIPHER_SUITES.into_iter().filter(|suite| suite.0.contains("ECDSA")) {
        files.protocol.cipher_suites = vec![suite];
        let plane = Plane::load(&files, &[]).unwrap();
        let (_, found) = handshake(&plane, &plane).await.unwrap();
        assert_eq!(found, format!("Some({})", suite.0));
    }
}

#[tokio::test]
async fn reloaded_files_are_used_by_the_next_connection_and_bad_ones_are_not() {
    let dir = tempfile::tempdir().unwrap();
    let ours = ca("ours");
    let client = Plane::load(&files(dir.path(), "client", "c", &ours, Some(&ours)), &[]).unwrap();
    let first = files(dir.path(), "server", "s", &ours, Some(&ours));
    let server = Plane::load(&first, &[]).unwrap();
    let (before, _) = handshake(&server, &client).await.unwrap();
    leaf(dir.path(), "server", "s", &ours);
    server.reload().unwrap();
    let (after, _) = handshake(&server, &client).await.unwrap();
    assert_ne!(before, after);

    let other = leaf(dir.path(), "other", "s", &ours);
    std::fs::copy(&other.key, &first.server.key).unwrap();
    let error = server.reload().unwrap_err().to_string();
    assert!(error.contains("do not match") && error.contains("server.key"), "{error}");
    assert_eq!(handshake(&server, &client).await.unwrap().0, after);
}

#[test]
fn unusable_files_are_named_with_a_remedy() {
    let dir = tempfile::tempdir().unwrap();
    let ours = ca("ours");
    let good = files(dir.path(), "a", "a", &ours, Some(&ours));
    let text = dir.path().join("text");
    std::fs::write(&text, "hello").unwrap();
    let absent = dir.path().join("absent");
    for (change, expected) in [
        (
            Files { server: Pair { certificate: absent.clone(), ..good.server.clone() }, ..good.clone() },
            "cannot read certificate",
        ),
        (
            Files { server: Pair { certificate: text.clone(), ..good.server.clone() }, ..good.clone() },
            "contains no certificate",
        ),
        (Files { server: Pair { key: text.clone(), ..good.server.clone() }, ..good.clone() }, "is not PEM"),
        (Files { trusted_ca: Some(text.clone()), ..good.clone() }, "contains no CA"),
        (Files { trusted_ca: Some(absent.clone()), ..good.clone() }, "cannot read CA"),
        (Files { revoked: Some(absent), ..good.clone() }, "cannot read revocation list"),
        (Files { revoked: Some(text), ..good.clone() }, "text cannot be used"),
    ] {
        let Err(error) = Plane::load(&change, &[]) else { panic!("accepted; expected {expected}") };
        assert!(error.to_string().contains(expected), "{error}");
    }
}

#[tokio::test]
async fn a_revocation_takes_effect_while_another_file_is_unusable() {
    let dir = tempfile::tempdir().unwrap();
    let (ca, own) = own_ca(dir.path(), 7);
    let (trusted_ca, revoked) = (Some(own.certificate.clone()), Some(revocation(dir.path(), &ca, 8)));
    let files = Files {
        server: own.clone(),
        client: own,
        trusted_ca,
        revoked,
        ..files(dir.path(), "other", "other", &ca, None)
    };
    let plane = Plane::load(&files, &["h2"]).unwrap();
    handshake(&plane, &plane).await.unwrap();
    std::fs::remove_file(&files.server.key).unwrap();
    revocation(dir.path(), &ca, 7);
    assert!(plane.reload().is_err() && handshake(&plane, &plane).await.is_err());
}
