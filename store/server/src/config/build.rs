//! Validates the combination of flags and builds a [`Config`] from them.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use quorate_core::health::Preference;

use super::error::Error;
use super::gates::{ALL_BETA, COMPACT_HASH_CHECK, SET_MEMBER_LOCAL_ADDRESS};
use super::parse::Values;
use super::url::{self, Url};
use super::{
    Access, BootstrapMode, Config, Gate, InitialMember, Keepalive, Log, LogFormat, LogOutput, Rotation, Traces,
    Warning, auth, compaction, discovery, planes, proxy, standby, value,
};
use crate::config::{Hosts, Origins};

/// etcd's quota when none is set, in bytes.
const QUOTA_DEFAULT_BYTES: u64 = 2 * 1024 * 1024 * 1024;
const ELECTION_MAX_MILLIS: u64 = 50_000;
const BCRYPT_COST_MIN: u32 = 4;
const BCRYPT_COST_DEFAULT: u32 = 10;
const WATCH_PROGRESS_DEFAULT: Duration = Duration::from_secs(600);
const LOG_MEGABYTES_DEFAULT: u64 = 100;
/// A larger request limit causes a warning, as in etcd.
const REQUEST_BYTES_ADVISED: u32 = 10 * 1024 * 1024;
/// The stages of `--v2-deprecation` in which etcd itself discards the v2 store.
const V2_DROPPED: [&str; 3] = ["write-only-drop-data", "write-only-skip-check", "gone"];

impl Config {
    pub(super) fn build(mut values: Values) -> Result<Config, Error> {
        let mut warnings = std::mem::take(&mut values.warnings);
        let name = values.text("name");
        if name.is_empty() {
            return Err(Error::Empty("name"));
        }
        if !values.is_set("name") {
            warnings.push(Warning::DefaultName);
        }
        check_urls(&values)?;
        let advertised = values.urls("initial-advertise-peer-urls");
        warnings.extend(
            advertised.into_iter().filter(|url| url.socket_file().is_some()).map(|url| Warning::PeerSocketFile { url }),
        );
        let (heartbeat, election) = timers(&values)?;
        if values.duration("compact-hash-check-time").is_zero() {
            return Err(Error::ZeroCheckTime);
        }
        let max_request_bytes = values.uint32("max-request-bytes");
        if max_request_bytes > REQUEST_BYTES_ADVISED {
            warnings.push(Warning::LargeRequests { bytes: max_request_bytes });
        }
        let unsafe_no_fsync = values.bool("unsafe-no-fsync");
        if unsafe_no_fsync {
            warnings.push(Warning::NoFsync);
        }
        let auto_compaction =
            compaction::keep(&values.text("auto-compaction-mode"), &values.text("auto-compaction-retention"))?;
        if values.bool("enable-v2") && auto_compaction.is_none() {
            warnings.push(Warning::V2WithoutCompaction);
        }
        let protocol = planes::protocol(&values, &mut warnings)?;
        let data_dir: PathBuf = values.path("data-dir").unwrap_or_else(|| format!("{name}.etcd").into());
        Ok(Config {
            wal_dir: values.path("wal-dir"),
            listen_peer_urls: values.urls("listen-peer-urls"),
            listen_client_urls: values.urls("listen-client-urls"),
            listen_client_http_urls: values.urls("listen-client-http-urls"),
            listen_metrics_urls: values.urls("listen-metrics-urls"),
            advertise_peer_urls: values.urls("initial-advertise-peer-urls"),
            advertise_client_urls: values.urls("advertise-client-urls"),
            founding: bootstrap_mode(&values, &name)?,
            heartbeat,
            election,
            early_election: values.bool("initial-election-tick-advance"),
            snapshot_catchup_entries: values.uint("snapshot-catchup-entries"),
            quota_bytes: match values.int("quota-backend-bytes") {
                0 => Some(QUOTA_DEFAULT_BYTES),
                bytes => u64::try_from(bytes).ok(),
            },
            auto_compaction,
            max_txn_ops: values.uint32("max-txn-ops"),
            max_request_bytes,
            memory_budget_bytes: usize::try_from(values.uint("memory-budget-bytes")).unwrap_or(usize::MAX),
            max_concurrent_streams: Some(values.uint32("max-concurrent-streams"))
                .filter(|max| *max > 0)
                .unwrap_or(u32::MAX),
            max_learners: values.uint32("max-learners"),
            pre_vote: values.bool("pre-vote"),
            leader_preference: Preference::from_name(&values.text("leader-preference")).unwrap_or_default(),
            transfer_from_slow_leader: values.bool("transfer-from-slow-leader"),
            strict_reconfig_check: values.bool("strict-reconfig-check"),
            wait_cluster_ready: Some(values.duration("wait-cluster-ready-timeout")).filter(|wait| !wait.is_zero()),
            keepalive: keepalive(&values),
            socket_reuse_port: values.bool("socket-reuse-port"),
            origins: origins(&values)?,
            hosts: Hosts::new(values.list("host-whitelist")),
            gateway: values.bool("enable-grpc-gateway"),
            client_tls: planes::client_tls(&values, &protocol, &data_dir, &mut warnings)?,
            access: access(&values)?,
            peer_tls: planes::peer_tls(&values, &protocol, &data_dir, &mut warnings)?,
            peer_local_address: peer_local_address(&values),
            admin: planes::admin(&values, &protocol)?,
            log: log(&values)?,
            memory_lock: values.bool("memory-mlock"),
            warning_apply: values.duration("warning-apply-duration"),
            traces: traces(&values),
            warning_unary: values.duration("warning-unary-request-duration"),
            metrics_extensive: values.text("metrics") == "extensive",
            watch_progress_interval: match values.duration("watch-progress-notify-interval") {
                Duration::ZERO => WATCH_PROGRESS_DEFAULT,
                interval => interval,
            },
            wal_keep_bytes: Some(values.uint("wal-keep-bytes")).filter(|bytes| *bytes > 0),
            catch_up_bytes_per_second: Some(values.uint("catch-up-bytes-per-second")).filter(|bytes| *bytes > 0),
            catch_up_adapts: !values.is_set("catch-up-bytes-per-second"),
            scrub_interval: Some(values.duration("scrub-interval")).filter(|interval| !interval.is_zero()),
            self_repair: values.bool("self-repair"),
            mixed_cluster: values.bool("mixed-cluster"),
            swap_wait: values.duration("swap-wait"),
            history_retention: super::history::retention(&values),
            has_history_retention_flag: values.is_set("history-retention"),
            audit_log: super::history::audit_log(&values),
            raise_feature_level: values.bool("raise-feature-level"),
            wait_for_all_members: values.bool("initial-cluster-wait-for-all"),
            await_users: values.bool("await-users"),
            replace_lost_member: values.text("replace-lost-member").split_whitespace().map(str::to_owned).collect(),
            corrupt_check: Some(values.duration("corrupt-check-time")).filter(|interval| !interval.is_zero()),
            compact_hash_check: values.bool("experimental-compact-hash-check-enabled")
                || values.gates().any(|(gate, is_on)| gate.name == COMPACT_HASH_CHECK && is_on),
            downgrade_check: Some(values.duration("downgrade-check-time")).filter(|interval| !interval.is_zero()),
            unsafe_no_fsync,
            allow_split_brain: values.bool("unsafe-allow-split-brain"),
            skip_recovery_verification: values.bool("unsafe-skip-recovery-verification"),
            force_new_cluster: values.bool("force-new-cluster"),
            drop_v2_data: V2_DROPPED.contains(&values.text("v2-deprecation").as_str()),
            enable_v2: values.bool("enable-v2"),
            proxy: proxy::proxy(&values),
            standby: standby::source(&values)?,
            gates: gates(&values),
            warnings,
            variables: values.variables(),
            data_dir,
            name,
        })
    }

    /// Checks that this member is listed in the cluster that it will bootstrap or join. Only needed for an empty data
    /// directory.
    ///
    /// # Errors
    /// [`Error::NameNotInCluster`], [`Error::AdvertisedDiffers`] or [`Error::DuplicateUrl`].
    pub fn check_bootstrap(&self) -> Result<(), Error> {
        let (BootstrapMode::New { members, .. } | BootstrapMode::Existing { members, .. }) = &self.founding else {
            return Ok(());
        };
        let Some(own) = members.iter().find(|member| member.name == self.name) else {
            return Err(Error::NameNotInCluster(self.name.clone()));
        };
        reject_duplicate_urls(members)?;
        // As in etcd, a joining member need not advertise the URLs that it was added with.
        if matches!(self.founding, BootstrapMode::New { .. }) && own.peer_urls != self.advertise_peer_urls {
            return Err(Error::AdvertisedDiffers {
                name: self.name.clone(),
                cluster: join(&own.peer_urls),
                advertised: join(&self.advertise_peer_urls),
            });
        }
        Ok(())
    }
}

/// Rejects duplicate peer URLs: two members at one URL would receive each other's messages.
///
/// # Errors
/// [`Error::DuplicateUrl`].
pub fn reject_duplicate_urls(members: &[InitialMember]) -> Result<(), Error> {
    let mut owners = BTreeMap::new();
    for member in members {
        for url in &member.peer_urls {
            if let Some(first) = owners.insert(url, &member.name) {
                let listed = |member: &InitialMember| {
                    let urls = member.peer_urls.iter().map(|url| format!("{}={url}", member.name));
                    urls.collect::<Vec<_>>().join(",")
                };
                return Err(Error::DuplicateUrl {
                    cluster: members.iter().map(listed).collect::<Vec<_>>().join(","),
                    first: first.clone(),
                    second: member.name.clone(),
                    url: url.clone(),
                });
            }
        }
    }
    Ok(())
}

fn join(urls: &[Url]) -> String {
    urls.iter().map(Url::to_string).collect::<Vec<_>>().join(",")
}

fn check_urls(values: &Values) -> Result<(), Error> {
    for name in [
        "listen-peer-urls",
        "listen-client-urls",
        "listen-client-http-urls",
        "listen-metrics-urls",
        "listen-admin-urls",
    ] {
        values.urls(name).iter().try_for_each(Url::check_bindable)?;
    }
    for url in values.urls("initial-advertise-peer-urls") {
        url.check_reachable().map_err(|source| Error::AdvertisePeer { url, source })?;
    }
    for url in values.urls("advertise-client-urls") {
        url.check_reachable().map_err(|source| Error::AdvertiseClient { url, source })?;
    }
    let is_unset = !values.is_set("advertise-client-urls") && !values.is_from_file();
    if values.is_set("listen-client-urls") && is_unset && !proxy::proxy(values).is_requested {
        return Err(Error::AdvertiseClientRequired);
    }
    for name in ["listen-peer-urls", "listen-client-urls", "initial-advertise-peer-urls", "advertise-client-urls"] {
        if values.urls(name).is_empty() {
            return Err(Error::Empty(name));
        }
    }
    let clients = values.urls("listen-client-urls");
    let mut http = values.urls("listen-client-http-urls").into_iter();
    if let Some(url) = http.find(|url| clients.iter().any(|other| other.is_at(url))) {
        return Err(Error::ClientAndHttp(url));
    }
    for name in ["listen-peer-urls", "initial-advertise-peer-urls"] {
        let urls = values.urls(name);
        if urls.iter().any(Url::is_tls) != urls.iter().all(Url::is_tls) {
            return Err(Error::MixedSchemes(name));
        }
    }
    Ok(())
}

/// Each origin is `*` or has the form that a browser sends: a scheme and a host, with a port unless it is the scheme's
/// default.
fn origins(values: &Values) -> Result<Origins, Error> {
    let origins = values.list("cors");
    let is_origin = |text: &str| {
        let host = text.strip_prefix("https://").or_else(|| text.strip_prefix("http://"));
        text == "*" || host.is_some_and(|host| !host.is_empty() && !host.contains(['/', '?', '#', '@', ' ']))
    };
    match origins.iter().find(|origin| !is_origin(origin)) {
        Some(wrong) => Err(Error::Origin(wrong.clone())),
        None => Ok(Origins::new(origins)),
    }
}

fn traces(values: &Values) -> Option<Traces> {
    values.bool("enable-distributed-tracing").then(|| Traces {
        address: values.text("distributed-tracing-address"),
        service_name: values.text("distributed-tracing-service-name"),
        instance_id: values.text("distributed-tracing-instance-id"),
        sampled_per_million: values.uint32("distributed-tracing-sampling-rate"),
    })
}

fn gates(values: &Values) -> Vec<Gate> {
    let stage = |gate: &value::Gate| if gate.default || gate.name == ALL_BETA { "BETA" } else { "ALPHA" };
    values.gates().map(|(gate, is_on)| Gate { name: gate.name, stage: stage(gate), is_on }).collect()
}

/// As in etcd: the first advertised IP address that is not a loopback address.
fn peer_local_address(values: &Values) -> Option<IpAddr> {
    values.gates().find(|(gate, is_on)| gate.name == SET_MEMBER_LOCAL_ADDRESS && *is_on)?;
    let urls = values.urls("initial-advertise-peer-urls");
    let mut addresses = urls.iter().filter_map(|url| url.host_port()?.0.parse::<IpAddr>().ok());
    addresses.find(|address| !address.is_loopback())
}

fn timers(values: &Values) -> Result<(Duration, Duration), Error> {
    let heartbeat = values.uint("heartbeat-interval");
    let election = values.uint("election-timeout");
    check_timers(heartbeat, election)
}

/// Validates the heartbeat interval and the election timeout, both in milliseconds.
///
/// # Errors
/// Either is zero, or the election timeout is below five heartbeats or too long.
pub fn check_timers(heartbeat: u64, election: u64) -> Result<(Duration, Duration), Error> {
    for (name, millis) in [("heartbeat-interval", heartbeat), ("election-timeout", election)] {
        if millis == 0 {
            return Err(Error::ZeroInterval { name, millis });
        }
    }
    if heartbeat.saturating_mul(5) > election {
        return Err(Error::ElectionTooShort { election, heartbeat });
    }
    if election > ELECTION_MAX_MILLIS {
        return Err(Error::ElectionTooLong(election));
    }
    Ok((Duration::from_millis(heartbeat), Duration::from_millis(election)))
}

fn access(values: &Values) -> Result<Access, Error> {
    let cost = values.uint32("bcrypt-cost");
    // As in Go's bcrypt, a cost that is too low means the default. The flag table rejects a cost that is too high.
    let bcrypt_cost = if cost < BCRYPT_COST_MIN { BCRYPT_COST_DEFAULT } else { cost };
    Ok(Access {
        tokens: auth::tokens(&values.text("auth-token"), values.uint("auth-token-ttl"))?,
        certificates: values.bool("client-cert-auth"),
        bcrypt_cost,
    })
}

/// Either flag at 0 turns the pings off, as in etcd.
fn keepalive(values: &Values) -> Keepalive {
    let timeout = values.duration("grpc-keepalive-timeout");
    let interval = Some(values.duration("grpc-keepalive-interval"));
    Keepalive { interval: interval.filter(|interval| !interval.is_zero() && !timeout.is_zero()), timeout }
}

fn bootstrap_mode(values: &Values, name: &str) -> Result<BootstrapMode, Error> {
    let state = values.text("initial-cluster-state");
    let discovered = discovery::bootstrap_mode(values)?;
    if state == "await" {
        if !values.text("initial-cluster").is_empty() || discovered.is_some() {
            return Err(Error::AwaitWithCluster);
        }
        if values.urls("listen-admin-urls").is_empty() {
            return Err(Error::AwaitWithoutAdmin);
        }
        return Ok(BootstrapMode::Await);
    }
    if let Some(mode) = discovered {
        return Ok(mode);
    }
    let members = match values.text("initial-cluster").as_str() {
        "" => vec![InitialMember { name: name.to_owned(), peer_urls: values.urls("initial-advertise-peer-urls") }],
        text => initial_cluster(text)?,
    };
    let token = values.text("initial-cluster-token");
    Ok(match state.as_str() {
        "new" => BootstrapMode::New { members, token },
        _ => BootstrapMode::Existing { members, token },
    })
}

/// Parses `name=url,name=url`; a name may repeat with further URLs. Extra commas are ignored, as in etcd, because
/// templates leave a trailing one.
///
/// # Errors
/// A URL is invalid or missing.
pub fn initial_cluster(text: &str) -> Result<Vec<InitialMember>, Error> {
    let mut members: BTreeMap<String, Vec<Url>> = BTreeMap::new();
    for part in text.split(',').filter(|part| !part.is_empty()) {
        let (name, url) = part.split_once('=').unwrap_or((part, ""));
        if url.is_empty() {
            return Err(Error::InitialClusterEmptyUrl(name.to_owned()));
        }
        let urls = members.entry(name.trim().to_owned()).or_default();
        urls.extend(url::parse_list(url).map_err(Error::InitialCluster)?);
        urls.sort();
        urls.dedup();
    }
    Ok(members.into_iter().map(|(name, peer_urls)| InitialMember { name, peer_urls }).collect())
}

fn log(values: &Values) -> Result<Log, Error> {
    let logger = values.text("logger");
    if !["zap", "capnslog"].contains(&logger.as_str()) {
        return Err(Error::Logger(logger));
    }
    let format = match values.text("log-format").as_str() {
        "json" => LogFormat::Json,
        "console" => LogFormat::Console,
        other => return Err(Error::LogFormat(other.to_owned())),
    };
    let names = values.list("log-outputs");
    if names.is_empty() {
        return Err(Error::Empty("log-outputs"));
    }
    if names.len() > 1 && names.iter().any(|name| name == "default") {
        return Err(Error::LogOutputs);
    }
    let outputs: Vec<LogOutput> = names
        .into_iter()
        .map(|name| match name.as_str() {
            "default" | "stderr" => LogOutput::Stderr,
            "stdout" => LogOutput::Stdout,
            "systemd/journal" => LogOutput::Journal,
            _ => LogOutput::File(name.into()),
        })
        .collect();
    let level = if values.bool("debug") { "debug".to_owned() } else { values.text("log-level") };
    let level = level.parse().expect("the table has the same levels");
    let rotation = values.bool("enable-log-rotation").then(|| rotation(values, &outputs)).transpose()?;
    Ok(Log { level, format, outputs, rotation })
}

/// `--log-rotation-config-json`. Fields that are omitted or 0 get etcd's default.
#[derive(serde::Deserialize)]
#[serde(default)]
struct RotationRules {
    maxsize: u64,
    maxage: u32,
    maxbackups: usize,
    localtime: bool,
    compress: bool,
}

impl Default for RotationRules {
    fn default() -> RotationRules {
        RotationRules { maxsize: LOG_MEGABYTES_DEFAULT, maxage: 0, maxbackups: 0, localtime: false, compress: false }
    }
}

fn rotation(values: &Values, outputs: &[LogOutput]) -> Result<Rotation, Error> {
    if outputs.iter().filter(|output| matches!(output, LogOutput::File(_))).count() != 1 {
        return Err(Error::LogRotationOutputs);
    }
    let rules: RotationRules = serde_json::from_str(&values.text("log-rotation-config-json"))
        .map_err(|error| Error::LogRotation(error.to_string()))?;
    let megabytes = if rules.maxsize == 0 { LOG_MEGABYTES_DEFAULT } else { rules.maxsize };
    Ok(Rotation {
        bytes_max: megabytes.saturating_mul(1 << 20),
        days_max: Some(rules.maxage).filter(|days| *days > 0),
        backups_max: Some(rules.maxbackups).filter(|backups| *backups > 0),
        local_time: rules.localtime,
        compress: rules.compress,
    })
}
