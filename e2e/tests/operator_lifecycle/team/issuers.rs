//! Tests changes of the certificates' source, with the real cert-manager, and CA rotation. A writer and new connections run throughout.

use kube::ResourceExt as _;
use quorate_e2e::scenario::Outcome;
use quorate_fixtures::cert_manager;
use quorate_fixtures::load::Load;
use quorate_fixtures::world::World;
use quorate_operator::tls::signer;
use serde_json::{Value, json};

use super::users::{connect, declare, files};
use crate::{ELECTION, requests};

const NAME: &str = "pki";
/// An RSA CA, whose key cert-manager writes in PKCS #1, and an issuer that uses it.
const CORPORATE_CA: &str = "
apiVersion: cert-manager.io/v1
kind: Issuer
metadata: {name: self-signed, namespace: default}
spec: {selfSigned: {}}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {name: corporate, namespace: default}
spec: {isCA: true, commonName: corporate, secretName: corporate, issuerRef: {name: self-signed}}
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata: {name: corporate, namespace: default}
spec: {ca: {secretName: corporate}}
";

/// Waits until the peer, server and client certificates are from the CAs in these Secrets, and no other CA is trusted. Until then, each
/// member that keeps running must accept new connections from root and from an application.
async fn await_issuers(world: &World, [peer, server, client]: [&str; 3]) -> Outcome {
    let is_settled = async || {
        super::remount(world, NAME).await?;
        for pod in world.ready_pods(NAME).await? {
            let (name, mut application) = (pod.name_any(), files(world, "reader").await?);
            let reached = async {
                connect(world, &name, &application).await?.get("/reader").await?;
                application.extend(files(world, "pki-client-tls").await?);
                connect(world, &name, &application).await?.get("/reader").await
            };
            if let Err(error) = reached.await {
                let is_updated = world.status(NAME).await?.operation.is_some();
                assert!(is_updated && !format!("{error:?}").contains("ertificate"), "{name}: {error:?}");
            }
        }
        for (secret, issuer, trusted) in [
            ("pki-peer-tls", peer, peer),
            ("pki-server-tls", server, client),
            ("pki-client-tls", client, server),
            ("reader", client, server),
        ] {
            let (held, issuer, trusted) =
                (files(world, secret).await?, files(world, issuer).await?, files(world, trusted).await?);
            let trusts_only_it =
                held["ca.crt"].matches("BEGIN").count() == 1 && held["ca.crt"].contains(trusted["tls.crt"].trim());
            if signer(&held["tls.crt"], &issuer["tls.crt"]).is_none() || !trusts_only_it {
                return Ok(false);
            }
        }
        let certificates = world.condition(NAME, "CertificatesReady").await?;
        Ok(certificates.is_some_and(|one| one.reason == "AllIssued") && world.is_ready(NAME, 3).await?)
    };
    world.await_until(&format!("certificates from {peer}, {server} and {client}"), is_settled).await
}

/// `null` removes the other fields in a merge patch.
async fn set_sources(world: &World, peer: Value, client: Value) -> Outcome {
    let only = |source: Value| match source.as_object() {
        Some(_) => {
            json!({"issuerRef": source["issuerRef"], "secret": source["secret"], "caSecret": source["caSecret"], "keyAlgorithm": null})
        }
        None => source,
    };
    world
        .patch(
            NAME,
            json!({"spec": {"tls": {"peer": {"certificates": only(peer)}, "client": {"certificates": only(client)}}}}),
        )
        .await
}

/// The users' certificates move to the issuer, with RSA keys, and back.
async fn users_from_issuer(world: &World) -> Outcome {
    let client = |client: Value| world.patch(NAME, json!({"spec": {"tls": {"client": client}}}));
    client(json!({"trustServerIssuer": true, "certificates": {"keyAlgorithm": "RSA-2048"}})).await?;
    let is_issued = async || {
        super::remount(world, NAME).await?;
        let (reader, ca) = (files(world, "reader").await?, files(world, "corporate").await?);
        connect(world, "pki-1", &reader).await?.get("/reader").await?;
        Ok(signer(&reader["tls.crt"], &ca["tls.crt"]).is_some() && reader["tls.key"].contains("BEGIN RSA"))
    };
    world.await_until("a user's certificate from the issuer", is_issued).await?;
    client(json!({"trustServerIssuer": false})).await?;
    await_issuers(world, ["pki-peer-ca", "corporate", "pki-client-ca"]).await?;
    let are_deleted =
        async || Ok(!world.cluster.kubectl(["get", "secrets,certificates", "--output=name"])?.contains("pki-user-"));
    world.await_until("the deletion of the users' Certificates", are_deleted).await
}

pub(super) async fn change(world: &World) -> Outcome {
    let spec = json!({"auth": {}, "tls": {"rotationGraceSeconds": 15}, "update": {"soakSeconds": 0}});
    super::create(world, NAME, 3, spec).await?;
    declare(world, NAME, "reader", json!({"permissions": [{"key": "/reader"}]}), "Granted").await?;
    declare(world, NAME, "stuck", json!({}), "Granted").await?;
    let (pods, load) = (world.pod_uids(NAME).await?, Load::below("rotation/", world.session(NAME, 0).await?));

    let before = files(world, "pki-client-ca").await?;
    world.cluster.kubectl(["patch", "secret/stuck", r#"--patch={"immutable":true}"#])?;
    let pause = |value: Value| world.patch(NAME, json!({"metadata": {"annotations": {"quorate.io/paused": value}}}));
    let rotate = async |name: &str, ca: &str| {
        requests::done(world, name, json!({"cluster": NAME, "rotateCA": {"ca": ca}})).await
    };
    let checked = async {
        let is_replaced = async || {
            Ok(files(world, "pki-peer-ca").await?.contains_key("rotated-by")
                && files(world, "pki-client-ca").await? != before)
        };
        world.await_until("new CAs", is_replaced).await?;
        // The rotation continues during a pause, but not past a user whose Secret cannot be updated.
        pause(json!("true")).await?;
        let is_blocked = async || {
            super::remount(world, NAME).await?;
            Ok(world
                .condition(NAME, "CertificatesReady")
                .await?
                .is_some_and(|one| one.message.contains("QuorateUser default/stuck")))
        };
        world.await_until("the report of the immutable Secret", is_blocked).await?;
        world.await_said(NAME, "UsersReady", &["default/stuck: SecretUnavailable"]).await?;
        connect(world, "pki-0", &files(world, "stuck").await?).await?;
        // A deleted Secret would not be recreated during the pause, so a mutable copy replaces it.
        let mut copy = world.object("default", "secret/stuck")?;
        copy["immutable"] = false.into();
        let metadata = copy["metadata"].as_object_mut().expect("a Secret has metadata");
        metadata.retain(|name, _| !["uid", "resourceVersion", "managedFields"].contains(&name.as_str()));
        world.cluster.kubectl(["delete", "secret/stuck"])?;
        world.cluster.apply(&copy.to_string()).await?;
        await_issuers(world, ["pki-peer-ca", "pki-client-ca", "pki-client-ca"]).await?;
        pause(Value::Null).await
    };
    futures::try_join!(rotate("client-ca", "Client"), rotate("peer-ca", "Peer"), checked)?;

    let issuer = json!({"issuerRef": {"name": "corporate"}});
    set_sources(world, Value::Null, issuer.clone()).await?;
    world.await_said(NAME, "Stalled", &["install cert-manager"]).await?;
    let _cert_manager = cert_manager::start(world).await?;
    world.cluster.apply(CORPORATE_CA).await?;
    world.await_until("the corporate CA", async || Ok(!files(world, "corporate").await?.is_empty())).await?;
    await_issuers(world, ["pki-peer-ca", "corporate", "pki-client-ca"]).await?;
    users_from_issuer(world).await?;
    assert_eq!(world.pod_uids(NAME).await?, pods, "no pod was restarted");
    let record = load.stop().await;
    record.check(ELECTION)?;

    // Another peer CA also starts a rolling update, in which members connect with the new certificates.
    set_sources(world, issuer, json!({"caSecret": "corporate"})).await?;
    await_issuers(world, ["corporate"; 3]).await?;
    // The server certificate of cert-manager lacks a peer's usage.
    set_sources(world, json!({"secret": "pki-server-issued"}), json!({"caSecret": "corporate"})).await?;
    world.await_said(NAME, "Stalled", &["cannot use Secret pki-server-issued", "clientAuth"]).await?;
    set_sources(world, json!({"secret": "pki-peer-issued"}), Value::Null).await?;
    await_issuers(world, ["corporate", "pki-client-ca", "pki-client-ca"]).await?;
    assert_eq!(world.object("default", "certificates.cert-manager.io/pki-peer-issued")?, Value::Null);
    world.renew_pod(NAME, "pki-1", 3).await?;
    record.check_kept(&mut world.session(NAME, 1).await?).await?;
    world.cluster.kubectl(["delete", "quorateuser/reader", "quorateuser/stuck"])?;
    world.delete(NAME).await
}
