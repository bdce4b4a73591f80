//! A differential test of TLS: Quorate and etcd get the same certificate chains, keys and server names from OpenSSL.

use std::io::Write;
use std::process::{Command, Stdio};

use quorate_testkit::Server;
use tempfile::TempDir;

const CA: &str = "basicConstraints=critical,CA:TRUE";
const LEAF: &str = "subjectAltName=DNS:*.etcd,IP:127.0.0.1,URI:spiffe://a.etcd/m0,email:m0@a.etcd";
const P256: &str = "EC -pkeyopt ec_paramgen_curve:P-256";

/// One property of a certificate: a name, its extensions, and options of `openssl x509`. `+` stands for the usual extensions.
const VARIANTS: [(&str, &str, &str); 30] = [
    ("plain", "+", ""),
    ("version-1", "", ""),
    ("ca", CA, ""),
    ("not-ca", "basicConstraints=CA:FALSE", ""),
    ("no-constraints", "subjectKeyIdentifier=hash", ""),
    ("path-0", "basicConstraints=CA:TRUE,pathlen:0", ""),
    ("path-1", "basicConstraints=CA:TRUE,pathlen:1", ""),
    ("signs-data", "+\nkeyUsage=critical,digitalSignature", ""),
    ("signs-both", "+\nkeyUsage=critical,digitalSignature,keyCertSign", ""),
    ("for-servers", "+\nextendedKeyUsage=serverAuth", ""),
    ("for-clients", "+\nextendedKeyUsage=clientAuth", ""),
    ("for-any", "+\nextendedKeyUsage=anyExtendedKeyUsage", ""),
    ("permits", "+\nnameConstraints=critical,permitted;DNS:etcd", ""),
    ("permits-other", "+\nnameConstraints=critical,permitted;DNS:example", ""),
    ("excludes", "+\nnameConstraints=critical,excluded;IP:127.0.0.0/255.0.0.0", ""),
    (
        "permits-all",
        "+\nnameConstraints=critical,permitted;URI:.etcd,permitted;email:A.etcd,permitted;IP:127.0.0.0/255.0.0.0",
        "",
    ),
    ("permits-suffix", "+\nnameConstraints=permitted;DNS:tcd", ""),
    ("permits-other-uri", "+\nnameConstraints=permitted;URI:.a.etcd", ""),
    ("excludes-email", "+\nnameConstraints=excluded;email:m0@a.etcd", ""),
    ("excludes-host", "+\nnameConstraints=excluded;DNS:m1.etcd", ""),
    ("directory", "+\nnameConstraints=permitted;dirName:name\n[name]\nO=other", ""),
    ("directory-critical", "+\nnameConstraints=critical,permitted;dirName:name\n[name]\nO=other", ""),
    ("inhibits", "+\ninhibitAnyPolicy=critical,0", ""),
    ("requires-policy", "+\npolicyConstraints=critical,requireExplicitPolicy:1", ""),
    ("policy", "+\ncertificatePolicies=critical,1.2.3.4", ""),
    ("unknown", "+\n1.2.3.4=ASN1:NULL", ""),
    ("unknown-critical", "+\n1.2.3.4=critical,ASN1:NULL", ""),
    ("expired", "+", "-days -1"),
    ("sha512", "+", "-sha512"),
    ("sha1", "+", "-sha1"),
];

/// A directory with `NAME.key` and `NAME.crt` for each certificate, and the CA file `trusted`.
struct Pki(TempDir);

impl Pki {
    fn new() -> Pki {
        Pki(tempfile::tempdir().unwrap())
    }

    fn path(&self, file: &str) -> String {
        self.0.path().join(file).display().to_string()
    }

    fn command(&self, arguments: &str) -> Command {
        let mut command = Command::new("openssl");
        command.args(arguments.split_whitespace()).current_dir(self.0.path());
        command
    }

    fn openssl(&self, arguments: &str) {
        let output = self.command(arguments).output().unwrap();
        assert!(output.status.success(), "openssl {arguments}: {}", String::from_utf8_lossy(&output.stderr));
    }

    fn key(&self, name: &str, algorithm: &str) {
        self.openssl(&format!("genpkey -out {name}.key -algorithm {algorithm}"));
    }

    /// Without an issuer the certificate is self-signed and trusted. The key is P-256 unless it exists.
    fn issue(&self, name: &str, issuer: Option<&str>, extensions: &str, options: &str) {
        if !std::fs::exists(self.path(&format!("{name}.key"))).unwrap() {
            self.key(name, P256);
        }
        std::fs::write(self.path("extensions"), extensions).unwrap();
        let extensions = if extensions.is_empty() { "" } else { "-extfile extensions" };
        let signer =
            issuer.map_or(format!("-key {name}.key"), |issuer| format!("-CA {issuer}.crt -CAkey {issuer}.key"));
        self.openssl(&format!("req -new -key {name}.key -subj /CN={name} -out request"));
        self.openssl(&format!("x509 -req -in request {signer} {extensions} {options} -out {name}.crt"));
        if issuer.is_none() {
            let mut trusted = std::fs::File::options().create(true).append(true).open(self.path("trusted")).unwrap();
            trusted.write_all(&std::fs::read(self.path(&format!("{name}.crt"))).unwrap()).unwrap();
        }
    }

    /// Quorate and etcd with this certificate.
    fn serve(&self, name: &str) -> [Server; 2] {
        let files = [format!("{name}.crt"), format!("{name}.key"), "trusted".to_owned()].map(|file| self.path(&file));
        let flags =
            ["--cert-file", &files[0], "--key-file", &files[1], "--trusted-ca-file", &files[2], "--client-cert-auth"];
        [Server::quorate_tls(&flags), Server::etcd_tls(&flags)]
    }

    /// Whether each server responds to a client with this certificate and these options of `openssl s_client`.
    fn served<const N: usize>(&self, servers: &[Server; N], name: &str, options: &str) -> [bool; N] {
        servers.each_ref().map(|server| {
            let client =
                format!("-cert {name}.crt -key {name}.key -cipher DEFAULT@SECLEVEL=0 -CAfile {name}.crt {options}");
            let mut command = self.command(&format!("s_client -quiet -connect {} {client}", server.address()));
            let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
            let _ = child.stdin.take().unwrap().write_all(b"GET /version HTTP/1.0\r\n\r\n");
            String::from_utf8_lossy(&child.wait_with_output().unwrap().stdout).contains("etcdserver")
        })
    }
}

#[test]
fn each_property_at_each_position_of_a_chain_is_accepted_or_rejected_as_by_etcd() {
    let (pki, mut clients) = (Pki::new(), Vec::new());
    pki.issue("server", None, LEAF, "");
    for (variant, extensions, options) in VARIANTS {
        // The length of the chain, and the position of the variant from the root.
        for (length, position) in [(1, 0), (2, 0), (3, 0), (3, 1), (3, 2)] {
            let names: Vec<String> =
                (0..length).map(|at| format!("{variant}-at-{position}-of-{length}.{at}")).collect();
            for (at, name) in names.iter().enumerate() {
                let (extensions, options) = if at == position { (extensions, options) } else { ("+", "") };
                let extensions = extensions.replace('+', if at + 1 == length { LEAF } else { CA });
                pki.issue(name, names[..at].last().map(String::as_str), &extensions, options);
            }
            let chain = if length == 3 { format!("-cert_chain {}.crt", names[1]) } else { String::new() };
            clients.push((names[length - 1].clone(), chain));
        }
    }
    let servers = pki.serve("server");
    let results: Vec<_> = clients.iter().map(|(name, chain)| (name, pki.served(&servers, name, chain))).collect();
    let differences: Vec<_> = results.iter().filter(|(_, [quorate, etcd])| quorate != etcd).collect();
    assert!(differences.is_empty(), "served by [Quorate, etcd]: {differences:?}");
    let served = results.iter().filter(|(_, [quorate, _])| *quorate).count();
    assert!(served > 50 && results.len() - served > 25, "{results:?}");
    let [quorate, _] = servers;
    assert!(quorate.stop().1.contains("is not a CA, so it cannot sign certificates"));
}

#[test]
fn a_required_policy_that_the_issuer_maps_to_another_is_not_met() {
    const POLICY: &str = "certificatePolicies=1.2.3.4";
    let pki = Pki::new();
    pki.issue("root", None, CA, "");
    let servers = pki.serve("root");
    for (mapping, is_served) in [("1.2.3.4:1.2.3.5", false), ("1.2.3.6:1.2.3.5", true)] {
        let extensions = format!("{CA}\n{POLICY}\npolicyConstraints=requireExplicitPolicy:0\npolicyMappings={mapping}");
        pki.issue("issuer", Some("root"), &extensions, "");
        pki.issue("leaf", Some("issuer"), &format!("{LEAF}\n{POLICY}"), "");
        assert_eq!(pki.served(&servers, "leaf", "-cert_chain issuer.crt"), [is_served; 2], "{mapping}");
    }
}

/// Not among the variants, because etcd serves no client if its CA file has such a certificate.
#[test]
fn an_issuer_with_empty_name_constraints_is_rejected() {
    let pki = Pki::new();
    pki.issue("root", None, CA, "");
    pki.issue("issuer", Some("root"), &format!("{CA}\n2.5.29.30=DER:3000"), "");
    pki.issue("leaf", Some("issuer"), LEAF, "");
    assert_eq!(pki.served(&pki.serve("root"), "leaf", "-cert_chain issuer.crt"), [false; 2]);
}

#[test]
fn an_expired_root_does_not_hide_its_renewal() {
    let pki = Pki::new();
    pki.issue("root", None, CA, "-days -1");
    pki.issue("root", None, CA, "");
    pki.issue("leaf", Some("root"), LEAF, "");
    assert_eq!(pki.served(&pki.serve("leaf"), "leaf", ""), [true; 2]);
}

#[test]
fn every_type_of_key_works_for_a_ca_a_server_and_a_client() {
    let pki = Pki::new();
    pki.key("p384", "EC -pkeyopt ec_paramgen_curve:P-384");
    pki.key("p521", "EC -pkeyopt ec_paramgen_curve:P-521");
    pki.key("ed25519", "ED25519");
    pki.key("rsa2560", "RSA -pkeyopt rsa_keygen_bits:2560");
    pki.key("p256", P256);
    pki.openssl("ec -in p256.key -no_public -out sec1-private.key");
    pki.openssl("ec -in p384.key -no_public -out private.key");
    pki.openssl("pkcs8 -topk8 -nocrypt -in private.key -out pkcs8-private.key");
    // Generating it takes up to a minute.
    std::fs::write(pki.path("rsa8192.key"), include_bytes!("../fixtures/tokens/rsa8192.pem")).unwrap();
    for name in ["p384", "p521", "ed25519", "rsa2560", "rsa8192", "sec1-private", "pkcs8-private"] {
        pki.issue(name, None, &format!("{CA}\n{LEAF}"), "");
        pki.issue("leaf", Some(name), LEAF, "-sha512");
        let servers = pki.serve(name);
        for (client, version) in [(name, "-tls1_2"), (name, "-tls1_3"), ("leaf", "")] {
            assert_eq!(pki.served(&servers, client, version), [true; 2], "{name} {client} {version}");
        }
    }
}

#[test]
fn any_server_name_is_served_in_every_kind_of_handshake() {
    let pki = Pki::new();
    pki.issue("server", None, LEAF, "");
    let servers = pki.serve("server");
    for name in ["m0.etcd", "127.0.0.1", "m0.etcd:2379", "127.0.0.1:2379", "[::1]", "outbound|2379||etcd", "a..b"] {
        // Neither server has X448, so the last one needs a HelloRetryRequest.
        for handshake in ["-tls1_2", "-tls1_3", "-tls1_3 -groups X448:P-256"] {
            let options = format!("-servername {name} {handshake}");
            assert_eq!(pki.served(&servers, "server", &options), [true; 2], "{options}");
        }
    }
}

#[test]
fn an_altered_copy_of_an_intermediate_ca_does_not_lift_its_constraints() {
    let pki = Pki::new();
    pki.issue("root", None, CA, "");
    pki.issue("issuer", Some("root"), &format!("{CA}\nnameConstraints=permitted;DNS:else"), "");
    pki.issue("leaf", Some("issuer"), LEAF, "");
    pki.openssl("x509 -in issuer.crt -outform der -out issuer.der");
    // One copy has the signed fields, and the other the signature.
    let mut unsigned = std::fs::read(pki.path("issuer.der")).unwrap();
    let (mut altered, at) = (unsigned.clone(), unsigned.windows(4).position(|bytes| bytes == b"else").unwrap());
    altered[at..at + 4].copy_from_slice(b"etcd");
    *unsigned.last_mut().unwrap() ^= 1;
    let [unsigned, altered] = [unsigned, altered].map(|der| {
        std::fs::write(pki.path("copy"), der).unwrap();
        pki.command("x509 -inform der -in copy").output().unwrap().stdout
    });
    let servers = pki.serve("root");
    for chain in [[&unsigned[..], &altered], [&altered, &unsigned]] {
        std::fs::write(pki.path("chain"), chain.concat()).unwrap();
        assert_eq!(pki.served(&servers, "leaf", "-cert_chain chain"), [false; 2]);
    }
    let [quorate, _] = servers;
    assert!(quorate.stop().1.contains("has name constraints that do not allow"));
}

#[test]
fn a_certificate_may_be_valid_since_the_year_1() {
    let (pki, key, mut params) = (Pki::new(), rcgen::KeyPair::generate().unwrap(), rcgen::CertificateParams::default());
    pki.issue("root", None, CA, "");
    params.not_before = rcgen::date_time_ymd(1, 1, 1);
    std::fs::write(pki.path("leaf.key"), key.serialize_pem()).unwrap();
    std::fs::write(pki.path("dates"), params.self_signed(&key).unwrap().pem()).unwrap();
    pki.openssl("x509 -in dates -CA root.crt -CAkey root.key -preserve_dates -out leaf.crt");
    assert_eq!(pki.served(&pki.serve("root"), "leaf", ""), [true; 2]);
}

#[test]
fn only_the_last_common_name_counts_in_any_string_type() {
    let pki = Pki::new();
    pki.issue("root", None, CA, "");
    pki.key("leaf", P256);
    let (certificate, key) = (pki.path("root.crt"), pki.path("root.key"));
    let server = Server::quorate_tls(&[
        "--cert-file",
        &certificate,
        "--key-file",
        &key,
        "--trusted-ca-file",
        &certificate,
        "--client-cert-allowed-cn=zoë",
    ]);
    let servers = [server];
    // UTF8String, T61String and BMPString.
    for mask in ["0x2000", "0x4", "0x800"] {
        std::fs::write(pki.path("config"), format!("[req]\nstring_mask=MASK:{mask}\ndistinguished_name=req")).unwrap();
        for (subject, is_served) in [("/CN=other/CN=zoë", true), ("/CN=zoë/CN=other", false)] {
            pki.openssl(&format!("req -new -config config -utf8 -key leaf.key -subj {subject} -out request"));
            pki.openssl("x509 -req -in request -CA root.crt -CAkey root.key -out leaf.crt");
            assert_eq!(pki.served(&servers, "leaf", ""), [is_served], "{mask} {subject}");
        }
    }
}
