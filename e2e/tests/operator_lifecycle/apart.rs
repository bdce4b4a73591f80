//! Lets scenarios go on side by side. One may have a namespace of its own. It may have the operator leave a single cluster alone. And it may do
//! without the installed operator, which is back when the last scenario of these has ended.

use std::panic::{AssertUnwindSafe, resume_unwind};

use futures::FutureExt as _;
use k8s_openapi::api::core::v1::Namespace;
use kube::api::PostParams;
use kube::config::{KubeConfigOptions, Kubeconfig};
use kube::{Api, Client};
use serde_json::json;

use crate::common::Error;
use crate::world::World;

/// The annotation by which the operator leaves a cluster alone.
const PAUSED: &str = "quorate.io/paused";

impl World {
    /// The same Kubernetes seen from a new namespace. The installed operator works there, too.
    pub async fn in_namespace(&self, name: &str) -> Result<World, Error> {
        let namespaces: Api<Namespace> = Api::all(self.client.clone());
        let labels = json!({"pod-security.kubernetes.io/enforce": "restricted"});
        let namespace = json!({"metadata": {"name": name, "labels": labels}});
        namespaces.create(&PostParams::default(), &serde_json::from_value(namespace)?).await?;
        let mut config = self.config().await?;
        config.default_namespace = name.to_owned();
        Ok(World { client: Client::try_from(config)?, ..self.clone() })
    }

    /// The configuration for another client of this Kubernetes.
    pub async fn config(&self) -> Result<kube::Config, Error> {
        let kubeconfig = Kubeconfig::read_from(self.cluster.kubeconfig())?;
        Ok(kube::Config::from_custom_kubeconfig(kubeconfig, &KubeConfigOptions::default()).await?)
    }

    /// Has the operator leave a cluster alone. Returns when it knows.
    pub async fn pause(&self, name: &str) -> Result<(), Error> {
        self.patch(name, json!({"metadata": {"annotations": {PAUSED: "true"}}})).await?;
        self.await_condition(name, "Paused", "Annotation").await
    }

    /// Has the operator work for a cluster again.
    pub async fn resume(&self, name: &str) -> Result<(), Error> {
        self.patch(name, json!({"metadata": {"annotations": {PAUSED: null}}})).await
    }

    /// Does the work while the installed operator is away. It comes back afterwards, also after a failure, unless another scenario does without
    /// it, too.
    pub async fn without_operator<T>(&self, work: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
        let mut absences = self.absences.lock().await;
        *absences += 1;
        let gone = self.run_operators(0).await;
        drop(absences);
        let done = match gone {
            Ok(()) => AssertUnwindSafe(work).catch_unwind().await,
            Err(error) => Ok(Err(error)),
        };
        let mut absences = self.absences.lock().await;
        *absences -= 1;
        let back = if *absences == 0 { self.run_operators(1).await } else { Ok(()) };
        let done = match done {
            Ok(done) => done?,
            Err(panic) => resume_unwind(panic),
        };
        back.map(|()| done)
    }
}
