//! Tests `spec.auth` and `QuorateUser`s, with a second kube-apiserver as one of the applications.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr, TcpListener};
use std::process::Command;
use std::time::Duration;

use k8s_openapi::api::core::v1::Secret;
use kube::Api;
use kube::api::{DeleteParams, Patch, PatchParams};
use quorate_api::etcdserverpb::auth_client::AuthClient;
use quorate_api::etcdserverpb::{AuthUserGrantRoleRequest, AuthenticateRequest};
use quorate_e2e::crash::process::Process;
use quorate_e2e::kubernetes::Tools;
use quorate_e2e::scenario::Outcome;
use quorate_fixtures::Error;
use quorate_fixtures::load::Load;
use quorate_fixtures::world::{Session, World};
use quorate_operator::crd::user::QuorateUser;
use serde_json::{Value, json};
use tonic::transport::{Certificate, ClientTlsConfig, Endpoint, Identity};

use crate::ELECTION;

const NAME: &str = "shared";

pub type Files = BTreeMap<String, String>;

/// Applies a user of the cluster `NAMESPACE/NAME`, by default in `default`, and waits for this reason. Returns the message.
pub async fn declare(app: &World, cluster: &str, name: &str, mut spec: Value, reason: &str) -> Result<String, Error> {
    let (namespace, cluster) = cluster.split_once('/').unwrap_or(("default", cluster));
    (spec["cluster"], spec["clusterNamespace"]) = (json!(cluster), json!(namespace));
    let document =
        json!({"apiVersion": "quorate.io/v1alpha1", "kind": "QuorateUser", "metadata": {"name": name}, "spec": spec});
    users(app).patch(name, &PatchParams::apply("test").force(), &Patch::Apply(document)).await?;
    let mut message = String::new();
    app.await_until(&format!("{reason} of user {name}"), async || {
        let user = users(app).get(name).await?;
        let status =
            user.status.filter(|status| status.observed_generation == user.metadata.generation).unwrap_or_default();
        message = status
            .conditions
            .iter()
            .find(|one| one.reason == reason)
            .map(|one| one.message.clone())
            .unwrap_or_default();
        Ok(!message.is_empty())
    })
    .await?;
    Ok(message)
}

fn users(app: &World) -> Api<QuorateUser> {
    Api::default_namespaced(app.client.clone())
}

/// The contents of a Secret; empty if it does not exist.
pub async fn files(app: &World, name: &str) -> Result<Files, Error> {
    let secret = Api::<Secret>::default_namespaced(app.client.clone()).get_opt(name).await?;
    let data = secret.and_then(|secret| secret.data).unwrap_or_default();
    data.into_iter().map(|(key, value)| Ok((key, String::from_utf8(value.0)?))).collect()
}

/// Connects to a pod with the files of a user's Secret, and verifies the name in its `endpoints`.
pub async fn connect(world: &World, pod: &str, files: &Files) -> Result<Session, Error> {
    connect_to(world, world.pod_address(pod).await?, files).await
}

pub async fn connect_to(world: &World, address: IpAddr, files: &Files) -> Result<Session, Error> {
    let relay = world.cluster.forward(SocketAddr::new(address, 2379), 0).await?;
    let tls = ClientTlsConfig::new()
        .ca_certificate(Certificate::from_pem(&files["ca.crt"]))
        .identity(Identity::from_pem(&files["tls.crt"], &files["tls.key"]))
        .domain_name(files["endpoints"].parse::<http::Uri>()?.host().ok_or("the endpoint has no host")?);
    let channel = Endpoint::from_shared(format!("https://{}", relay.local()))?.tls_config(tls)?.connect().await?;
    Ok(Session::new(channel, relay))
}

async fn is_denied(session: &mut Session, key: &str) -> bool {
    session.get(key).await.is_err_and(|error| error.to_string().contains("permission denied"))
}

/// Runs `work` while a deleted user reconnects to a pod 20 times a second. It must be denied, and must never read the key.
pub async fn while_revoked(
    world: &World,
    pod: &str,
    files: &Files,
    key: &str,
    work: impl Future<Output = Outcome>,
) -> Outcome {
    let attempts = async {
        let mut ticks = tokio::time::interval(Duration::from_millis(50));
        loop {
            ticks.tick().await;
            let read = async { connect(world, pod, files).await?.get(key).await };
            match tokio::time::timeout(Duration::from_secs(5), read).await {
                Ok(Ok(_)) => return Err(Error::from("a deleted user has read a key")),
                Ok(Err(error)) if error.to_string().contains("permission denied") => return Ok(()),
                _ => {}
            }
        }
    };
    futures::try_join!(work, async { tokio::time::timeout(Duration::from_secs(600), attempts).await? }).map(drop)
}

pub async fn confined(world: &World) -> Outcome {
    let (orders, billing) = (world.in_namespace("orders").await?, world.in_namespace("billing").await?);
    let below = |prefix: &str| json!({"permissions": [{"prefix": prefix}]});
    declare(&orders, NAME, "app", below("/orders/"), "NoSuchCluster").await?;
    let allowed =
        ["orders", "billing"].map(|name| json!({"name": name, "permissions": [{"prefix": format!("/{name}/")}]}));
    super::create(world, NAME, 1, json!({"auth": {"allowedNamespaces": allowed}})).await?;
    declare(&orders, NAME, "app", below("/orders/"), "Granted").await?;
    let (pod, of_orders) = ("shared-0", files(&orders, "app").await?);
    let load = Load::below("/orders/load/", connect(world, pod, &of_orders).await?);

    let denial = declare(&billing, NAME, "app", below("/"), "NotAllowed").await?;
    assert!(denial.contains("spec.auth.allowedNamespaces") && files(&billing, "app").await?.is_empty(), "{denial}");
    declare(&billing, NAME, "app", below("/billing/"), "Granted").await?;
    let of_billing = files(&billing, "app").await?;
    let mut session = connect(world, pod, &of_billing).await?;
    session.put("/billing/total", "1").await?;
    assert!(is_denied(&mut session, "/orders/load/1").await);

    // A manual grant is reverted. The edit only spares the test the wait for the next periodic pass.
    let mut root = world.session(NAME, 0).await?;
    let grant = AuthUserGrantRoleRequest { user: of_billing["username"].clone(), role: "root".to_owned() };
    AuthClient::new(root.channel()).user_grant_role(grant).await?;
    declare(&billing, NAME, "app", json!({"permissions": [{"prefix": "/billing/", "access": "Read"}]}), "Granted")
        .await?;
    assert!(is_denied(&mut session, "/orders/load/1").await && session.put_once("/billing/total", "2").await.is_err());
    assert_eq!(session.get("/billing/total").await?.as_deref(), Some("1"));

    users(&billing).delete("app", &DeleteParams::default()).await?;
    world.await_until("the revocation", async || Ok(is_denied(&mut session, "/billing/total").await)).await?;
    world.await_until("the Secret's deletion", async || Ok(files(&billing, "app").await?.is_empty())).await?;
    declare(
        &billing,
        NAME,
        "app",
        json!({"permissions": [{"prefix": "/billing/"}], "authentication": "Password"}),
        "Granted",
    )
    .await?;
    assert!(is_denied(&mut session, "/billing/total").await, "the certificate of the deleted user works again");
    let with_password = files(&billing, "app").await?;
    let mut anonymous = connect(world, pod, &with_password).await?;
    anonymous.get("/billing/total").await.expect_err("the certificate alone identifies no user");
    let login =
        AuthenticateRequest { name: with_password["username"].clone(), password: with_password["password"].clone() };
    AuthClient::new(anonymous.channel()).authenticate(login).await?;

    api_server(world, pod, &mut root).await?;
    let record = load.stop().await;
    record.check_kept(&mut root).await?;
    // As in etcd, a change of any user fails the requests in flight with an error that clients retry.
    let failures = record.failures_apart_from(&[], ELECTION);
    assert!(failures.iter().all(|failure| failure.contains("revision of auth store is old")), "{failures:?}");

    let of_edge = files(world, "edge").await?;
    world.patch(NAME, json!({"spec": {"hibernated": true}})).await?;
    world.await_said(NAME, "Ready", &["no pods run"]).await?;
    users(world).delete("edge", &DeleteParams::default()).await?;
    let resume = async {
        world.patch(NAME, json!({"spec": {"hibernated": false}})).await?;
        world.await_ready(NAME, 1).await
    };
    while_revoked(world, pod, &of_edge, "/edge/key", resume).await?;
    connect(world, pod, &of_orders).await?.put("/orders/resumed", "1").await?;
    let is_deleted = async || Ok(world.object("default", "configmap/shared-await-users")?.is_null());
    world.await_until("restarts that need no operator", is_deleted).await?;

    world.patch(NAME, json!({"spec": {"auth": {"allowedNamespaces": []}}})).await?;
    declare(&orders, NAME, "app", below("/orders/"), "NotAllowed").await?;
    assert!(is_denied(&mut connect(world, pod, &of_orders).await?, "/orders/load/1").await);
    world.cluster.kubectl(["delete", "namespace", "orders", "billing", "--wait=false"])?;
    world.delete(NAME).await
}

/// Runs a kube-apiserver on the files of a Secret in kubeadm's format.
async fn api_server(world: &World, pod: &str, root: &mut Session) -> Outcome {
    let spec = json!({"permissions": [{"prefix": "/edge/"}], "secret": {"format": "Kubeadm"}});
    declare(world, NAME, "edge", spec, "Granted").await?;
    let (dir, tools, mut files) = (tempfile::tempdir()?, Tools::find()?, files(world, "edge").await?);
    files.insert("tokens.csv".to_owned(), "secret,admin,admin,system:masters".to_owned());
    files.iter().try_for_each(|(name, text)| std::fs::write(dir.path().join(name), text))?;
    let relay = world.cluster.forward(SocketAddr::new(world.pod_address(pod).await?, 2379), 0).await?;
    let (port, key) =
        (TcpListener::bind("127.0.90.91:0")?.local_addr()?.port(), world.cluster.layout().pki("service-accounts.key"));
    let mut server = Command::new(tools.program("kube-apiserver")?);
    server.current_dir(dir.path()).args([
        &format!("--etcd-servers=https://{}", relay.local()),
        "--etcd-cafile=ca.crt",
        "--etcd-certfile=apiserver-etcd-client.crt",
        "--etcd-keyfile=apiserver-etcd-client.key",
        "--etcd-prefix=/edge",
        "--etcd-compaction-interval=0",
        "--bind-address=127.0.90.91",
        "--advertise-address=192.0.2.1",
        "--endpoint-reconciler-type=none",
        &format!("--secure-port={port}"),
        "--cert-dir=.",
        "--token-auth-file=tokens.csv",
        "--service-account-issuer=https://edge",
        &format!("--service-account-key-file={}", key.with_extension("pub").display()),
        &format!("--service-account-signing-key-file={}", key.display()),
    ]);
    let _server = Process::start("the second kube-apiserver", server, &world.cluster.layout().log("second-apiserver"))?;
    let kubectl = tools.program("kubectl")?;
    let succeeds = async |arguments: &str| {
        let mut command = tokio::process::Command::new(&kubectl);
        command.args([
            &format!("--server=https://127.0.90.91:{port}"),
            "--token=secret",
            "--insecure-skip-tls-verify",
            "--kubeconfig=/dev/null",
        ]);
        Ok(command.args(arguments.split(' ')).output().await?.status.success())
    };
    world.await_until("the second kube-apiserver", async || succeeds("get --raw=/readyz").await).await?;
    world.await_until("an object in it", async || succeeds("create configmap proof").await).await?;
    let keys = root.keys_below("/").await?;
    assert!(keys.contains("/edge/configmaps/default/proof"));
    let stray =
        keys.iter().find(|key| !["/edge/", "/orders/", "/billing/"].iter().any(|prefix| key.starts_with(prefix)));
    assert_eq!(stray, None);
    Ok(())
}
