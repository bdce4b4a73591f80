//! Tests of the flags for discovery and peer connections.

use std::net::IpAddr;

use super::*;

fn warnings(config: &Config) -> Vec<String> {
    config.warnings.iter().map(Warning::to_string).collect()
}

#[test]
fn conflicting_bootstrap_flags_are_rejected_with_etcds_messages() {
    let conflict = "multiple discovery or bootstrap flags are set. Choose one of \"initial-cluster\", \"discovery-endpoints\" or \"discovery-srv\"";
    let half = "both --discovery-token and --discovery-endpoints must be set";
    for (flags, text) in [
        (&["--initial-cluster=default=http://localhost:2380", "--discovery-srv=d"][..], conflict),
        (&["--discovery-endpoints=a:1", "--discovery-srv=d"], conflict),
        (&["--discovery-endpoints=a:1"], half),
        (&["--discovery-token=t"], half),
    ] {
        assert_eq!(serve(flags, &[]).unwrap_err().to_string(), text, "{flags:?}");
    }
    let config = serve(&["--discovery-endpoints=a:1,https://b:2", "--discovery-token=t"], &[]).unwrap();
    let BootstrapMode::Register(registry) = &config.founding else { panic!("{:?}", config.founding) };
    assert_eq!((registry.token.as_str(), registry.endpoints.len()), ("t", 2));
    assert_eq!(config.check_bootstrap(), Ok(()));
    let config = serve(&["--discovery-srv=d", "--initial-cluster-state=existing"], &[]).unwrap();
    assert!(matches!(config.founding, BootstrapMode::Dns(cluster) if cluster.exists && cluster.domain == "d"));
}

#[test]
fn peers_are_dialled_from_the_first_advertised_address_that_others_reach_if_its_gate_is_on() {
    let urls = "--initial-advertise-peer-urls=http://127.0.0.1:2380,http://m1.test:2380,http://192.0.2.7:2380";
    let address = |gate: &str| serve(&["--name=a", urls, gate], &[]).unwrap().peer_local_address;
    assert_eq!(address("--feature-gates=SetMemberLocalAddr=true"), Some(IpAddr::from([192, 0, 2, 7])));
    assert_eq!(address("--feature-gates=SetMemberLocalAddr=false"), None);
    let config = serve(&["--name=a", "--feature-gates=SetMemberLocalAddr=true"], &[]).unwrap();
    let on: Vec<&str> = config.gates.iter().filter(|gate| gate.is_on).map(|gate| gate.name).collect();
    assert_eq!(on, ["FastLeaseKeepAlive", "SetMemberLocalAddr", "TxnModeWriteWithSharedBuffer"]);
    assert_eq!(config.warnings, []);
}

#[test]
fn peer_socket_files_and_system_cas_are_accepted_with_a_warning() {
    let files = ["--name=a", "--listen-peer-urls=unix:///run/a", "--initial-advertise-peer-urls=unix:///run/a"];
    let found = warnings(&serve(&files, &[]).unwrap());
    assert!(found.len() == 1 && found[0].contains("unix:///run/a"), "{found:?}");
    let secure = ["--name=a", "--listen-peer-urls=https://127.0.0.1:1", "--peer-cert-file=c", "--peer-key-file=k"];
    let with = |more: &[&str]| serve(&[&secure, more].concat(), &[]);
    // A machine without system CAs cannot verify peers.
    if tls::machines_ca().is_some() {
        let config = with(&[]).unwrap();
        assert_eq!(config.peer_tls.as_ref().unwrap().machines_ca, Some(tls::Callers::Anyone));
        assert!(warnings(&config)[0].contains("any connection to the peer listener"), "{:?}", config.warnings);
        let config = with(&["--peer-client-cert-auth"]).unwrap();
        assert_eq!(config.peer_tls.unwrap().machines_ca, Some(tls::Callers::WithCertificate));
    } else {
        assert!(matches!(with(&[]), Err(Error::PeerCaMissing(_))));
    }
    let error = with(&["--peer-cert-allowed-cn=a"]).unwrap_err().to_string();
    assert!(error.starts_with("--peer-cert-allowed-cn is given but --peer-trusted-ca-file is not"), "{error}");
}
