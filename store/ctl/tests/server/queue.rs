//! Tests that `lock` and `elect` of `quoratectl` and of `etcdctl` exclude each other.

use std::path::Path;

use nix::sys::signal::Signal;

use super::side::{Running, Side, etcdctl, quoratectl};

/// The number in a JSON field.
fn number(json: &str, name: &str) -> u64 {
    let (_, rest) = json.split_once(&format!("\"{name}\":")).unwrap_or_else(|| panic!("{name} in {json}"));
    rest.split(|c: char| !c.is_ascii_digit()).next().unwrap().parse().unwrap()
}

/// Waits until exactly `count` keys have this prefix.
fn await_keys(side: &Side, prefix: &str, count: usize) {
    while side.output(&["get", prefix, "--prefix", "--keys-only"]).lines().filter(|line| !line.is_empty()).count()
        != count
    {}
}

fn started(side: &Side, client: &Path, command: &[&str]) -> Running {
    side.start_command(client, &[&["-w", "json"][..], command].concat())
}

#[test]
fn the_first_to_arrive_holds_the_lock_or_leads_with_either_client() {
    let side = Side::quorate();
    for (first, second) in [(quoratectl(), etcdctl()), (etcdctl(), quoratectl()), (quoratectl(), quoratectl())] {
        for command in [&["lock", "q"][..], &["elect", "q", "me"]] {
            let mut holder = started(&side, &first, command);
            let held = holder.line();
            assert_eq!(number(&held, "revision"), number(&held, "create_revision"), "{held}");

            let mut waiter = started(&side, &second, command);
            await_keys(&side, "q/", 2);
            assert_eq!(holder.end(Signal::SIGTERM), (Some(0), String::new()), "{command:?}");
            // Nothing else is written, so a later revision is that of the release.
            let held = waiter.line();
            assert!(number(&held, "revision") > number(&held, "create_revision"), "{held}");
            assert_eq!(waiter.end(Signal::SIGINT).0, Some(0), "{command:?}");
            assert_eq!(side.output(&["get", "q/", "--prefix"]), "", "{command:?}");
        }
    }
}

#[test]
fn an_interrupted_waiter_leaves_the_queue() {
    let side = Side::quorate();
    for command in [&["lock", "q"][..], &["elect", "q", "me"]] {
        let mut holder = started(&side, &quoratectl(), command);
        holder.line();
        let waiter = started(&side, &quoratectl(), command);
        await_keys(&side, "q/", 2);
        assert_eq!(waiter.end(Signal::SIGTERM), (Some(1), String::new()), "{command:?}");
        await_keys(&side, "q/", 1);
        assert_eq!(holder.end(Signal::SIGTERM).0, Some(0), "{command:?}");
    }
}

#[test]
fn an_observer_sees_each_leader_as_etcdctls_does() {
    let side = Side::quorate();
    let mut observers = [quoratectl(), etcdctl()].map(|client| side.start_command(&client, &["elect", "-l", "q"]));
    for proposal in ["one", "two"] {
        let mut leader = side.start_command(&quoratectl(), &["elect", "q", proposal]);
        let key = leader.line();
        assert_eq!(leader.line(), proposal);
        let mut see = |value: &str| {
            for observer in &mut observers {
                assert_eq!([observer.line().as_str(), observer.line().as_str()], [key.as_str(), value]);
            }
        };
        see(proposal);
        side.output(&["put", &key, "another", "--ignore-lease"]);
        see("another");
        assert_eq!(leader.end(Signal::SIGTERM).0, Some(0));
    }
    for observer in observers {
        assert_eq!(observer.end(Signal::SIGTERM).0, Some(0));
    }
}
