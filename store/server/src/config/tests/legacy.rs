//! The settings of etcd 3.4 to 3.6 keep working.

use super::*;
use crate::config::flag::Support;

fn warnings(config: &Config) -> String {
    config.warnings.iter().map(|warning| format!("{warning}\n")).collect()
}

#[test]
fn a_renamed_flag_has_the_kind_of_its_successor() {
    for flag in table::all() {
        if let Support::Renamed(successor) = flag.standing {
            assert_eq!(table::find(successor).map(|found| found.kind), Some(flag.kind), "--{}", flag.name);
        }
    }
}

#[test]
fn a_former_name_sets_its_successor_as_a_flag_a_variable_and_a_key() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "experimental-watch-progress-notify-interval: 5000000000").unwrap();
    for config in [
        serve(&["--experimental-watch-progress-notify-interval=5s"], &[]),
        serve(&[], &[("ETCD_EXPERIMENTAL_WATCH_PROGRESS_NOTIFY_INTERVAL", "5s")]),
        serve(&["--config-file", file.path().to_str().unwrap()], &[]),
    ] {
        let config = config.unwrap();
        assert_eq!(config.watch_progress_interval, Duration::from_secs(5));
        assert!(warnings(&config).contains("is deprecated and now sets --watch-progress-notify-interval"));
    }
}

#[test]
fn the_successor_overrides_its_former_name() {
    let config = serve(&["--warning-apply-duration=2s", "--experimental-warning-apply-duration=1s"], &[]).unwrap();
    assert_eq!(config.warning_apply, Duration::from_secs(2));
    assert!(warnings(&config).contains("is overridden by --warning-apply-duration"));
}

#[test]
fn removed_flags_and_gates_without_effect_are_accepted_with_a_warning() {
    let ignored = [
        "--experimental-enable-v2v3=/v2",
        "--experimental-initial-corrupt-check",
        "--experimental-enable-lease-checkpoint",
        "--feature-gates=LeaseCheckpoint=true",
    ];
    let config = serve(&[&ignored[..], &["--name=a", "--logger=capnslog", "--debug", "--proxy=off"]].concat(), &[]);
    let config = config.unwrap();
    assert_eq!(warnings(&config).matches("does nothing").count(), ignored.len(), "{}", warnings(&config));
    assert_eq!((config.log.level, config.check_bootstrap()), (LogLevel::Debug, Ok(())));
}

#[test]
fn a_discovery_url_has_a_host_and_a_directory() {
    let mode = |url: &str| serve(&[&format!("--discovery={url}")], &[]).map(|config| config.founding);
    let Ok(BootstrapMode::Url(url)) = mode("https://discovery.example.org/token/") else { panic!() };
    assert_eq!((url.endpoint.url(), url.path), ("https://discovery.example.org:443".to_owned(), "/token".to_owned()));
    for invalid in ["example.org/token", "http://example.org", "http://user:password@example.org/token"] {
        assert_eq!(mode(invalid), Err(Error::DiscoveryUrl));
    }
}
