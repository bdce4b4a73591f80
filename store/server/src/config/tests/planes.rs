//! Which TLS flags can be combined, and what happens to those without effect.

use super::*;

#[test]
fn contradictory_tls_flags_are_rejected_on_tls_listeners() {
    let clients = ["--listen-client-urls=https://127.0.0.1:1", "--advertise-client-urls=https://127.0.0.1:1"];
    let peers = ["--listen-peer-urls=https://127.0.0.1:2", "--initial-advertise-peer-urls=https://127.0.0.1:2"];
    for (listeners, flags, text) in [
        (&clients, &["--cert-file=a"][..], "--cert-file is given but --key-file is not: set both"),
        (
            &clients,
            &["--client-cert-auth", "--cert-file=c", "--key-file=k"],
            "--client-cert-auth is given but --trusted-ca-file is not: set it, or leave --client-cert-auth out",
        ),
        (
            &clients,
            &["--cert-file=c", "--key-file=k", "--client-cert-allowed-hostname=a"],
            "--client-cert-allowed-hostname is given but --trusted-ca-file is not: set it, or leave --client-cert-allowed-hostname out",
        ),
        (
            &peers,
            &["--peer-client-cert-auth", "--peer-trusted-ca-file=ca"],
            "TLS key/cert (--peer-cert-file, --peer-key-file) must be provided for peer url https://127.0.0.1:2 with HTTPS scheme",
        ),
    ] {
        let error = serve(&[&listeners[..], flags].concat(), &[]).unwrap_err();
        assert_eq!((error.to_string().as_str(), error.exit_code()), (text, 1), "{flags:?}");
    }
}

#[test]
fn tls_flags_for_plaintext_listeners_are_ignored_with_a_warning_as_in_etcd() {
    let unused = "while key and cert files are present; ignoring key and cert files";
    for (flags, expected) in [
        (&["--cert-file=x"][..], &[unused][..]),
        (&["--cert-file=/nope", "--key-file=/nope"], &[unused]),
        (&["--client-cert-auth", "--trusted-ca-file=ca"], &[unused, "while --client-cert-auth is enabled"]),
        (&["--peer-client-cert-auth=true"], &["while --peer-client-cert-auth is enabled"]),
        (&["--peer-cert-allowed-cn=a"], &[unused]),
    ] {
        let config = serve(&[&["--name=a"], flags].concat(), &[]).unwrap();
        assert!(config.client_tls.is_none() && config.peer_tls.is_none(), "no file is read");
        let warnings: Vec<String> = config.warnings.iter().map(Warning::to_string).collect();
        assert_eq!(warnings.len(), expected.len(), "{flags:?}: {warnings:?}");
        assert!(warnings.iter().zip(expected).all(|(warning, part)| warning.contains(part)), "{flags:?}: {warnings:?}");
    }
}

#[test]
fn unsupported_cipher_suites_are_ignored_while_others_stay() {
    let suites = |names: &str| {
        let config = serve(&["--name=a", &format!("--cipher-suites={names}")], &[])?;
        Ok::<_, Error>(config.warnings.iter().map(Warning::to_string).collect::<Vec<_>>())
    };
    let good = "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256";
    assert_eq!(suites(&format!("{good},TLS_AES_128_GCM_SHA256")), Ok(vec![]));
    assert_eq!(suites("TLS_AES_128_GCM_SHA256"), Ok(vec![]), "then TLS 1.2 is not spoken");
    let warned = suites(&format!("{good},TLS_RSA_WITH_AES_128_GCM_SHA256")).unwrap();
    assert!(warned.len() == 1 && warned[0].contains("TLS_RSA_WITH_AES_128_GCM_SHA256 ignored"), "{warned:?}");
    for rejected in ["TLS_RSA_WITH_AES_128_GCM_SHA256", &format!("{good},TLS_FOO")] {
        assert!(matches!(suites(rejected), Err(Error::CipherSuite { .. })), "{rejected}");
    }
}
