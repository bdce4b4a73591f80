//! The Admin calls with which the operator manages a replication group.

use quorate_api::admin::{ManagedPermission, ManagedUser, PromoteRestoredRequest, SetUsersRequest, StartRejoinRequest};
use quorate_testkit::{authorized, binary};

use super::*;

/// Returns the failure.
async fn rejoin(member: &Member, id: &str, resets: u32) -> String {
    member
        .admin()
        .start_rejoin(authorized(StartRejoinRequest { id: id.to_owned(), resets, promotions: 0 }))
        .await
        .unwrap();
    let state = member.until(|state| state.rejoin.as_ref().is_some_and(|last| last.id == id && !last.running)).await;
    state.rejoin.unwrap().failure
}

#[tokio::test]
async fn a_restored_primary_is_promoted_and_its_standby_rejoins_with_an_export() {
    let dir = tempfile::tempdir().unwrap();
    let (dir, mut source) = (dir.path(), quorate(dir.path(), 1).await);
    let copy = standby(dir, 1, &source, &[]);
    ctl(dir, &source[0], "snapshot save saved.db");
    copy[0].put("discarded", "v").await;
    assert!(rejoin(&copy[0], "healthy", 0).await.contains("already follows"));
    let promote_restored = async |member: &Member| {
        let cluster_id = member.until(|_| true).await.cluster_id;
        member.admin().promote_restored(authorized(PromoteRestoredRequest { cluster_id })).await
    };
    restore(dir, &mut source[0], &binary("quoratectl"), &["--initial-cluster-token=restored"]);
    promote_restored(&copy[0]).await.unwrap_err();
    let source = restart_with(source, &source_flag(&copy));
    until(&source[0], StandbyState::is_restored).await;
    promote_restored(&source[0]).await.unwrap();

    assert!(rejoin(&copy[0], "stale", 1).await.contains("since this was requested"));
    assert_eq!(rejoin(&copy[0], "current", 0).await, "");
    copy[0].put("later", "v").await;
    assert_eq!(ctl(dir, &copy[0], "get a z"), "first\nv\nlater\nv\n");
    let exports = copy[0].standby().status(StandbyStatusRequest {}).await.unwrap().into_inner().exports;
    ctl(dir, &copy[0], &format!("standby export save {} lost.db", exports[0]));
    assert!(ctl(dir, &source[0], "standby export show lost.db --after=0").contains("discarded"));
}

#[tokio::test]
async fn a_standby_that_is_forced_after_the_restore_of_its_primary_keeps_its_writes() {
    let dir = tempfile::tempdir().unwrap();
    let (dir, mut source) = (dir.path(), quorate(dir.path(), 1).await);
    let copy = standby(dir, 1, &source, &[]);
    following(&copy[0]).await;
    ctl(dir, &source[0], "snapshot save saved.db");
    restore(dir, &mut source[0], &binary("quoratectl"), &["--initial-cluster-token=restored"]);
    let mut source = restart_with(source, &source_flag(&copy));
    until(&source[0], StandbyState::is_restored).await;
    ctl(dir, &source[0], "standby attach");
    ctl(dir, &source[0], "promote --force");
    let is_replaced = |state: &StandbyState| state.group.as_ref().is_some_and(|group| group.successor.is_some());
    until(&copy[0], is_replaced).await;

    source[0].kill();
    ctl(dir, &copy[0], "promote --force --ignore-fence");
    copy[0].put("kept", "v").await;
    source[0].start();
    until(&source[0], is_replaced).await;
    copy[0].put("later", "v").await;
}

#[tokio::test]
async fn a_standby_reports_the_users_that_differ_and_deletes_them_only_without_its_source() {
    let dir = tempfile::tempdir().unwrap();
    let mut source = quorate(dir.path(), 1).await;
    let declare = |users: &[(&str, &str)]| {
        let user = |&(name, password): &(&str, &str)| ManagedUser {
            name: format!("quorate.io/{name}"),
            password: Some(password.to_owned()),
            ..Default::default()
        };
        authorized(SetUsersRequest { users: users.iter().map(user).collect(), unlisted: Vec::new() })
    };
    source[0].until(|state| state.feature_level == state.known_feature_level).await;
    source[0].admin().set_users(declare(&[("same", "a"), ("other", "a"), ("gone", "")])).await.unwrap();
    let copy = standby(dir.path(), 1, &source, &[]).remove(0);
    following(&copy).await;
    let declared = || declare(&[("same", "a"), ("other", "b"), ("new", "")]);
    let compare = async || copy.admin().compare_users(declared()).await.unwrap().into_inner();
    copy.admin().set_users(declared()).await.unwrap_err();
    assert!(compare().await.equals_source);
    source[0].kill();
    let compared = compare().await;
    assert_eq!(compared.changed, ["quorate.io/gone", "quorate.io/other"]);
    assert_eq!((compared.missing, compared.equals_source), (vec!["quorate.io/new".to_owned()], false));
    copy.admin().set_users(declared()).await.unwrap();
    assert_eq!(compare().await.changed, [""; 0]);

    source[0].start();
    let deadline = std::time::Instant::now() + TIMEOUT;
    while !compare().await.equals_source {
        assert!(std::time::Instant::now() < deadline, "the users were not copied again\n{}", copy.log());
    }
    // A machine that is down does not reject connections. The deadline is the operator's.
    source[0].pause();
    let mut request = declared();
    request.set_timeout(std::time::Duration::from_secs(10));
    copy.admin().set_users(request).await.unwrap();
    source[0].kill();
    ctl(dir.path(), &copy, "promote --force");
    assert_eq!(ctl(dir.path(), &copy, "user list"), "quorate.io/same\n");
}

#[tokio::test]
async fn a_standby_deletes_a_revoked_user_while_its_source_has_no_quorum() {
    let dir = tempfile::tempdir().unwrap();
    let mut source = quorate(dir.path(), 2).await;
    let declare = |users| authorized(SetUsersRequest { users, unlisted: Vec::new() });
    source[0].until(|state| state.feature_level == state.known_feature_level).await;
    source[0].admin().set_users(declare(vec![reader("app")])).await.unwrap();
    let copy = standby(dir.path(), 1, &source, &[]).remove(0);
    following(&copy).await;
    source[1].kill();
    copy.admin().set_users(declare(Vec::new())).await.unwrap();
    assert!(copy.admin().compare_users(declare(Vec::new())).await.unwrap().into_inner().changed.is_empty());
}

/// A standby of two members, which has received the write `later` when `stopped` of them stop. `is_revoked`: the user `app` was deleted
/// before that write.
async fn standby_with_a_received_write(dir: &Path, is_revoked: bool, stopped: usize) -> (Member, Vec<Member>) {
    // A member without a quorum responds to the standby only until it notices the loss of its leader.
    let source = restart_with(Member::static_cluster(&dir.join("source"), 2), "--election-timeout=20000");
    source[0].put("first", "v").await;
    let declare = |users| authorized(SetUsersRequest { users, unlisted: Vec::new() });
    source[0].until(|state| state.feature_level == state.known_feature_level).await;
    source[0].admin().set_users(declare(vec![reader("app")])).await.unwrap();
    let copy = standby(dir, 1, &source[..1], &[]).remove(0);
    following(&copy).await;
    copy.put("watched", "v").await;
    copy.pause();
    if is_revoked {
        source[0].admin().set_users(declare(Vec::new())).await.unwrap();
    }
    // The second write lets the first one's event leave the member.
    source[0].put("later", "v").await;
    source[0].put("last", "v").await;
    source.iter().rev().take(stopped).for_each(Member::pause);
    copy.resume();
    (copy, source)
}

#[tokio::test]
async fn a_standby_with_managed_users_applies_what_a_source_without_a_quorum_has_sent() {
    let dir = tempfile::tempdir().unwrap();
    let (copy, _source) = standby_with_a_received_write(dir.path(), false, 1).await;
    copy.until(|_| try_ctl(dir.path(), &copy, "get later --consistency=s").1.contains("later\nv")).await;
}

#[tokio::test]
async fn a_standby_copies_a_revocation_from_a_source_without_a_quorum_before_it_applies_a_later_write() {
    let dir = tempfile::tempdir().unwrap();
    let (copy, mut source) = standby_with_a_received_write(dir.path(), true, 1).await;
    copy.until(|_| try_ctl(dir.path(), &copy, "get later --consistency=s").1.contains("later\nv")).await;
    source.iter_mut().for_each(Member::kill);
    ctl(dir.path(), &copy, "promote --force");
    assert!(!ctl(dir.path(), &copy, "user list").contains("app"));
}

#[tokio::test]
async fn a_standby_applies_no_write_for_which_it_cannot_check_the_users() {
    let dir = tempfile::tempdir().unwrap();
    let (copy, _source) = standby_with_a_received_write(dir.path(), true, 2).await;
    until(&copy, |state| !state.problem.is_empty()).await;
    assert_eq!(ctl(dir.path(), &copy, "get later --consistency=s"), "");
}

/// A user that may read the key `first`.
fn reader(name: &str) -> ManagedUser {
    let permission = ManagedPermission { key: "first".into(), read: true, ..Default::default() };
    let (name, password) = (format!("quorate.io/{name}"), Some("pw".to_owned()));
    ManagedUser { name, password, root: false, permissions: vec![permission] }
}

#[tokio::test]
async fn a_promotion_is_aborted_if_the_users_have_changed_since_they_were_compared() {
    let dir = tempfile::tempdir().unwrap();
    let source = quorate(dir.path(), 1).await;
    let declare = |users| authorized(SetUsersRequest { users, unlisted: Vec::new() });
    source[0].until(|state| state.feature_level == state.known_feature_level).await;
    source[0].admin().set_users(declare(vec![reader("app")])).await.unwrap();
    let copy = standby(dir.path(), 1, &source, &[]).remove(0);
    following(&copy).await;
    let checked = async || {
        let users_hash = copy.admin().compare_users(declare(Vec::new())).await.unwrap().into_inner().users_hash;
        PromoteRequest { users_hash, ..PLANNED }
    };
    let outdated = checked().await;
    source[0].admin().set_users(declare(Vec::new())).await.unwrap();
    let error = promote(&copy, outdated).await.unwrap_err();
    assert!(error.message().contains("users or roles have changed"), "{error}");
    promote(&copy, checked().await).await.unwrap();
}

#[tokio::test]
async fn a_fenced_primary_rejects_the_managed_users_whose_revocation_it_would_miss() {
    let dir = tempfile::tempdir().unwrap();
    let (dir, source) = (dir.path(), quorate(dir.path(), 1).await.remove(0));
    source.until(|state| state.feature_level == state.known_feature_level).await;
    let users = SetUsersRequest { users: vec![reader("app")], unlisted: Vec::new() };
    source.admin().set_users(authorized(users)).await.unwrap();
    for command in ["user add root:pw", "role add root", "user grant-role root root", "auth enable"] {
        ctl(dir, &source, command);
    }
    let copy = standby(dir, 1, std::slice::from_ref(&source), &["--standby-user=root", "--standby-password=pw"]);
    copy[0].until(|state| state.standby.as_ref().is_some_and(|state| state.phase() == Phase::Following)).await;
    let read =
        |member: &Member, user: &str| try_ctl(dir, member, &format!("--user={user}:pw get first --consistency=s"));
    assert!(read(&source, "quorate.io/app").0);

    ctl(dir, &copy[0], "--user=root:pw promote --allow-clients");
    let is_final = |state: &StandbyState| state.group.as_ref().is_some_and(|group| group.successor.is_some());
    source.until(|state| state.standby.as_ref().is_some_and(is_final)).await;
    let (succeeded, output) = read(&source, "quorate.io/app");
    assert!(!succeeded && output.contains(FENCED), "{output}");
    assert!(read(&source, "root").0 && read(&copy[0], "quorate.io/app").0);
}

#[tokio::test]
async fn a_user_cannot_use_a_standby_after_its_revocation_nor_after_a_failover() {
    let dir = tempfile::tempdir().unwrap();
    let (dir, mut source) = (dir.path(), quorate(dir.path(), 1).await.remove(0));
    source.until(|state| state.feature_level == state.known_feature_level).await;
    for user in ["root", "app", "reader", "cache", "kept"] {
        ctl(dir, &source, &format!("user add {user}:pw"));
        ctl(dir, &source, &format!("user grant-role {user} root"));
    }
    ctl(dir, &source, "auth enable");
    let copy = standby(dir, 1, std::slice::from_ref(&source), &["--standby-user=root:pw"]).remove(0);
    let revoke = |user: &str| ctl(dir, &source, &format!("--user=root:pw user delete {user}"));
    let put = |user: &str| try_ctl(dir, &copy, &format!("--user={user}:pw put {user} v")).0;
    copy.until(|_| put("app")).await;
    revoke("app");
    assert!(!put("app"));
    assert!(put("kept"));

    let get = |user: &str, options: &str| try_ctl(dir, &copy, &format!("--user={user}:pw get {options}"));
    assert!(get("reader", "kept").0);
    revoke("reader");
    assert!(!get("reader", "kept").0);

    // A serializable read may be stale, but never sees a write that follows the revocation.
    revoke("cache");
    ctl(dir, &source, "--user=root:pw put later secret");
    copy.until(|_| get("root", "later --consistency=s").1.contains("secret")).await;
    source.kill();
    assert!(!get("cache", "later --consistency=s").0);
    ctl(dir, &copy, "--user=root:pw promote --force");
    assert_eq!(ctl(dir, &copy, "--user=root:pw user list"), "kept\nroot\n");
}

#[tokio::test]
async fn a_standby_of_a_standby_rejects_what_the_primary_has_revoked_but_not_a_user_with_a_new_grant() {
    let dir = tempfile::tempdir().unwrap();
    let (dir, source) = (dir.path(), quorate(dir.path(), 1).await);
    source[0].until(|state| state.feature_level == state.known_feature_level).await;
    let root = |command: &str| ctl(dir, &source[0], &format!("--user=root:pw {command}"));
    for command in ["user add root:pw", "user grant-role root root", "user add app:pw", "role add app"] {
        ctl(dir, &source[0], command);
    }
    ctl(dir, &source[0], "auth enable");
    for command in ["user grant-role app app", "role grant-permission app readwrite a"] {
        root(command);
    }
    let flags = ["--standby-user=root:pw"];
    let middle = standby(&dir.join("middle"), 1, &source, &flags);
    let put = |member: &Member, key: &str| try_ctl(dir, member, &format!("--user=app:pw put {key} v"));
    middle[0].until(|_| put(&middle[0], "a").0).await;
    let last = standby(&dir.join("last"), 1, &middle, &flags).remove(0);
    last.until(|_| put(&last, "a").0).await;

    root("role grant-permission app readwrite b");
    let (succeeded, output) = put(&last, "a");
    assert!(succeeded, "{output}");
    last.until(|_| put(&last, "b").0).await;
    root("role revoke-permission app b");
    assert!(!put(&last, "b").0);
}
