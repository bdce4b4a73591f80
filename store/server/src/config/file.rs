//! `--config-file`: converts etcd's configuration file into flags.
//!
//! Its keys are the names of the flags in any letter case, except where etcd uses sections. Unknown keys are ignored with a warning, except
//! in a security section. Keys that etcd knows in a section but that do not exist here are rejected.

use std::collections::{BTreeMap, HashMap};

use serde_yaml::{Mapping, Number, Value as Yaml};

use super::error::Error;
use super::flag::Flag;
use super::table;
use super::value::Kind;
use super::yaml;

/// The content of a configuration file.
#[derive(Debug, Default)]
pub struct Settings {
    pub known: Vec<Setting>,
    /// Keys that match no flag.
    pub unknown: Vec<String>,
}

/// A flag that the file sets.
#[derive(Debug)]
pub struct Setting {
    /// The key in the file, prefixed with its section.
    pub key: String,
    pub flag: &'static Flag,
    /// The value in command-line syntax.
    pub text: String,
}

struct Section {
    /// The name, prefixed with those of the enclosing sections.
    name: &'static str,
    /// The prefix of the corresponding flags.
    prefix: &'static str,
    /// Keys whose flags have a different name.
    renamed: &'static [(&'static str, &'static str)],
    /// Security-related keys that have no flag in Quorate.
    missing: &'static [&'static str],
}

const SECTIONS: &[Section] = &[
    Section {
        name: "client-transport-security",
        prefix: "",
        renamed: &[("allowed-cn", "client-cert-allowed-cn"), ("allowed-hostname", "client-cert-allowed-hostname")],
        missing: &["skip-client-san-verification"],
    },
    Section {
        name: "peer-transport-security",
        prefix: "peer-",
        renamed: &[("allowed-cn", "peer-cert-allowed-cn"), ("allowed-hostname", "peer-cert-allowed-hostname")],
        missing: &[],
    },
    Section { name: "socket-options", prefix: "socket-", renamed: &[], missing: &[] },
    Section { name: "discovery-config", prefix: "discovery-", renamed: &[], missing: &["secure", "auth"] },
    Section { name: "discovery-config.client", prefix: "discovery-", renamed: &[], missing: &[] },
    Section { name: "discovery-config.client.secure", prefix: "discovery-", renamed: &[], missing: &["server-name"] },
    Section {
        name: "discovery-config.client.auth",
        prefix: "discovery-",
        renamed: &[("username", "discovery-user")],
        missing: &["token"],
    },
];

/// Name suffixes of the sections with TLS settings and credentials.
const SECURITY_SECTIONS: [&str; 3] = ["-transport-security", ".secure", ".auth"];

/// etcd never reads this flag from a file.
const NOT_IN_FILES: &str = "config-file";

/// Reads a file.
///
/// # Errors
/// The file is unreadable, is neither YAML nor JSON, or has an unsupported setting that is unsafe to ignore.
pub fn read(path: &str) -> Result<Settings, Error> {
    parse(path, &std::fs::read(path).map_err(|error| unreadable(path, &error))?)
}

/// Like [`read`], for the contents of the file.
pub(crate) fn parse(path: &str, bytes: &[u8]) -> Result<Settings, Error> {
    settings(yaml::parse(bytes).map_err(|error| unreadable(path, &error))?)
}

fn unreadable(path: &str, error: &dyn std::error::Error) -> Error {
    Error::File { path: path.to_owned(), reason: error.to_string() }
}

/// The entries with lower-case keys. etcd applies keys that differ only in case in byte order, so the last one in that order counts.
fn folded(mapping: Mapping) -> impl Iterator<Item = (String, Yaml)> {
    let mut positions: HashMap<String, usize> = HashMap::new();
    let entries = mapping.into_iter().enumerate().map(|(index, (key, value))| {
        let key = scalar(&key, None).unwrap_or_default();
        ((*positions.entry(key.to_lowercase()).or_insert(index), key), value)
    });
    entries.collect::<BTreeMap<_, _>>().into_iter().map(|((_, key), value)| (key.to_lowercase(), value))
}

fn settings(top: Mapping) -> Result<Settings, Error> {
    let mut settings = Settings::default();
    for (key, value) in folded(top) {
        if let Some(section) = SECTIONS.iter().find(|section| section.name == key) {
            read_section(section, value, &mut settings)?;
            continue;
        }
        if is_unset(&value) {
            continue;
        }
        match table::find(&key).filter(|flag| flag.name != NOT_IN_FILES) {
            Some(flag) => settings.known.push(setting(key, flag, &value)?),
            None => settings.unknown.push(key),
        }
    }
    Ok(settings)
}

fn read_section(section: &Section, value: Yaml, settings: &mut Settings) -> Result<(), Error> {
    let entries = match value {
        Yaml::Null => return Ok(()),
        Yaml::Mapping(entries) => entries,
        _ => return Err(Error::UnsupportedKey { key: section.name.to_owned() }),
    };
    for (key, value) in folded(entries) {
        let renamed = section.renamed.iter().find(|(known, _)| *known == key).map(|(_, flag)| (*flag).to_owned());
        let flag = table::find(&renamed.unwrap_or_else(|| format!("{}{key}", section.prefix)));
        let is_missing = section.missing.contains(&key.as_str());
        let key = format!("{}.{key}", section.name);
        if let Some(inner) = SECTIONS.iter().find(|inner| inner.name == key) {
            read_section(inner, value, settings)?;
            continue;
        }
        match flag.filter(|_| !is_missing) {
            _ if is_unset(&value) => {}
            Some(flag) => settings.known.push(setting(key, flag, &value)?),
            None if value == Yaml::Bool(false) => {}
            None if is_missing => return Err(Error::UnsupportedKey { key }),
            None if SECURITY_SECTIONS.iter().any(|end| section.name.ends_with(end)) => {
                return Err(Error::UnknownSecurityKey { key });
            }
            None => settings.unknown.push(key),
        }
    }
    Ok(())
}

/// Whether etcd would keep the default, because it cannot distinguish an empty value from a missing one.
fn is_unset(value: &Yaml) -> bool {
    match value {
        Yaml::Null => true,
        Yaml::String(text) => text.is_empty(),
        Yaml::Sequence(values) => values.is_empty(),
        _ => false,
    }
}

fn setting(key: String, flag: &'static Flag, value: &Yaml) -> Result<Setting, Error> {
    let is_altered =
        |name: &Yaml| name.as_str().is_some_and(|name| name.is_empty() || name.contains(',') || name.trim() != name);
    if flag.name.contains("-allowed-") && value.as_sequence().is_some_and(|names| names.iter().any(is_altered)) {
        return Err(Error::AllowedName { key });
    }
    let text = match value {
        Yaml::Sequence(values) => {
            values.iter().map(|value| scalar(value, None)).collect::<Option<Vec<_>>>().map(|texts| texts.join(","))
        }
        value => scalar(value, Some(flag.kind)),
    };
    match text {
        Some(text) => Ok(Setting { key, flag, text }),
        None => Err(Error::UnsupportedKey { key }),
    }
}

fn scalar(value: &Yaml, kind: Option<Kind>) -> Option<String> {
    Some(match value {
        // etcd reads YAML 1.1, which has more words for true and false.
        Yaml::String(text) if kind == Some(Kind::Bool) => match text.to_ascii_lowercase().as_str() {
            "y" | "yes" | "on" => "true".to_owned(),
            "n" | "no" | "off" => "false".to_owned(),
            _ => text.clone(),
        },
        Yaml::String(text) => text.clone(),
        Yaml::Bool(value) => value.to_string(),
        // Go reads a duration from a file as nanoseconds.
        Yaml::Number(number) if kind == Some(Kind::Duration) => format!("{}ns", show(number)),
        Yaml::Number(number) => show(number),
        _ => return None,
    })
}

/// Formats a number. Integers have no decimal point, even if the file has `1e4`.
fn show(number: &Number) -> String {
    match number.as_f64() {
        Some(value) if number.is_f64() && value.fract() == 0.0 => format!("{value:.0}"),
        _ => number.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::value::Value;

    fn read(text: &str) -> Result<Settings, Error> {
        parse("file", text.as_bytes())
    }

    #[test]
    fn keys_map_to_flags_with_the_prefix_of_their_section() {
        let settings = read(
            "name: m1
data-dir:
initial-cluster: ''
snapshot-count: 10000
watch-progress-notify-interval: 5000000000
log-outputs: [stderr, /var/log/m1]
proxy: 'off'
config-file: other
client-transport-security: {cert-file: c, allowed-hostname: [a, b], client-cert-auth: true, skip-client-san-verification: false}
peer-transport-security: {cert-file: p, allowed-cn: [x], auto-tls: false}
socket-options: {reuse-port: true}
discovery-config:
",
        );
        let settings = settings.unwrap();
        let known: Vec<(&str, &str)> =
            settings.known.iter().map(|setting| (setting.flag.name, setting.text.as_str())).collect();
        let expected = [
            ("name", "m1"),
            ("snapshot-count", "10000"),
            ("watch-progress-notify-interval", "5000000000ns"),
            ("log-outputs", "stderr,/var/log/m1"),
            ("proxy", "off"),
            ("cert-file", "c"),
            ("client-cert-allowed-hostname", "a,b"),
            ("client-cert-auth", "true"),
            ("peer-cert-file", "p"),
            ("peer-cert-allowed-cn", "x"),
            ("peer-auto-tls", "false"),
            ("socket-reuse-port", "true"),
        ];
        assert_eq!(known, expected);
        assert_eq!(settings.unknown, ["config-file"]);
        assert!(read("").unwrap().known.is_empty());
    }

    #[test]
    fn yaml_1_1_values_are_read_as_etcd_reads_them() {
        let settings = read(
            "---
snapshot-count: 1e4
election-timeout: 1_000
quota-backend-bytes: 0x40000000
strict-reconfig-check: off
grpc-keepalive-interval: 1e9
client-transport-security: {client-cert-auth: yes, ca-file: }
...
",
        );
        let settings = settings.unwrap();
        let parsed = |setting: &Setting| (setting.flag.name, setting.flag.kind.parse(&setting.text).unwrap());
        let expected = [
            ("snapshot-count", Value::Uint(10_000)),
            ("election-timeout", Value::Uint(1_000)),
            ("quota-backend-bytes", Value::Int(1 << 30)),
            ("strict-reconfig-check", Value::Bool(false)),
            ("grpc-keepalive-interval", Value::Duration(std::time::Duration::from_secs(1))),
            ("client-cert-auth", Value::Bool(true)),
        ];
        assert_eq!(settings.known.iter().map(parsed).collect::<Vec<_>>(), expected);
        assert!(settings.unknown.is_empty());
    }

    #[test]
    fn a_section_includes_the_keys_merged_from_another() {
        let settings = read(
            "
.callers: &callers {client-cert-auth: true}
.trusted: &trusted {trusted-ca-file: ca}
client-transport-security: &client {<<: *callers, cert-file: c}
.keys: &keys {<<: *trusted, key-file: k}
peer-transport-security:
  <<: [*client, *keys]
  cert-file: p
",
        );
        let settings = settings.unwrap();
        let mut known: Vec<(&str, &str)> =
            settings.known.iter().map(|setting| (setting.flag.name, setting.text.as_str())).collect();
        known.sort_unstable();
        let expected = [
            ("cert-file", "c"),
            ("client-cert-auth", "true"),
            ("peer-cert-file", "p"),
            ("peer-client-cert-auth", "true"),
            ("peer-key-file", "k"),
            ("peer-trusted-ca-file", "ca"),
        ];
        assert_eq!(known, expected);
        assert_eq!(settings.unknown, [".callers", ".trusted", ".keys"]);
        assert!(read("client-transport-security: {<<: all}").is_err());
    }

    #[test]
    fn sections_can_be_nested() {
        let settings = read(
            "
discovery-config:
  token: t
  client:
    endpoints: ['https://a:1', 'https://b:2']
    dial-timeout: 3000000000
    max-recv-bytes: 1000
    secure: {cert: c, key: k, cacert: ca, server-name: '', insecure-transport: false}
    auth: {username: u, password: p}
",
        );
        let settings = settings.unwrap();
        let known: Vec<(&str, &str)> =
            settings.known.iter().map(|setting| (setting.flag.name, setting.text.as_str())).collect();
        let expected = [
            ("discovery-token", "t"),
            ("discovery-endpoints", "https://a:1,https://b:2"),
            ("discovery-dial-timeout", "3000000000ns"),
            ("discovery-cert", "c"),
            ("discovery-key", "k"),
            ("discovery-cacert", "ca"),
            ("discovery-insecure-transport", "false"),
            ("discovery-user", "u"),
            ("discovery-password", "p"),
        ];
        assert_eq!(known, expected);
        assert_eq!(settings.unknown, ["discovery-config.client.max-recv-bytes"]);
    }

    /// An access rule must never be ignored silently.
    #[test]
    fn an_unsupported_key_in_a_section_is_rejected() {
        for (text, key) in [
            ("discovery-config: {client: {secure: {server-name: a}}}", "discovery-config.client.secure.server-name"),
            ("peer-transport-security: on", "peer-transport-security"),
            ("discovery-config: {client: {auth: {token: t}}}", "discovery-config.client.auth.token"),
            ("name: {a: b}", "name"),
        ] {
            assert_eq!(read(text).unwrap_err(), Error::UnsupportedKey { key: key.to_owned() }, "{text}");
        }
    }

    #[test]
    fn an_unknown_key_in_a_security_section_is_an_error() {
        for (text, key) in [
            ("client-transport-security: {ca-file: /x}", "client-transport-security.ca-file"),
            ("Peer-Transport-Security: {client_cert_auth: true}", "peer-transport-security.client_cert_auth"),
            ("discovery-config: {client: {secure: {ca: x}}}", "discovery-config.client.secure.ca"),
        ] {
            assert_eq!(read(text).unwrap_err(), Error::UnknownSecurityKey { key: key.to_owned() });
        }
    }

    #[test]
    fn keys_match_in_any_case_and_encoding_and_the_last_one_counts() {
        let text = "\u{feff}name: a\r\nname: b\r\ndata-dir: c\r\nData-Dir: d\r\nCLIENT-transport-security:\r\n  trusted-CA-file: é\r\n";
        let utf16 = |unit: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(unit).collect::<Vec<u8>>();
        for bytes in [text.into(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
            let known = parse("file", &bytes).unwrap().known;
            let set: HashMap<_, _> = known.iter().map(|setting| (setting.flag.name, setting.text.as_str())).collect();
            assert_eq!(set, [("name", "b"), ("data-dir", "c"), ("trusted-ca-file", "é")].into());
        }
    }

    #[test]
    fn an_allowed_name_that_a_flag_cannot_hold_is_an_error_and_admits_no_other() {
        for name in ["", "Acme, Inc.", " a"] {
            let error = read(&format!("peer-transport-security: {{allowed-cn: [{name:?}]}}")).unwrap_err();
            assert_eq!(error, Error::AllowedName { key: "peer-transport-security.allowed-cn".to_owned() });
        }
    }
}
