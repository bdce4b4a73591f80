//! The client for Azure Blob Storage containers. It authenticates with the storage account key, a shared access
//! signature or an Entra application, or with instance credentials if the user has enabled them.

use std::sync::Arc;

use object_store::azure::{AzureConfigKey as Key, MicrosoftAzure, MicrosoftAzureBuilder};

use super::cloud::{Settings, Way, credentials};
use super::retry::Attempts;
use super::{Access, Error};

/// Reads the variables. No request is sent yet.
///
/// # Errors
/// The account or the credentials are missing, or the credentials cannot be read.
pub(super) fn open(
    url: &str,
    container: &str,
    access: &Access,
    attempts: &Arc<Attempts>,
) -> Result<MicrosoftAzure, Error> {
    // The account's blob endpoint, as Azure shows it. If the host name does not contain the account, the path does.
    let endpoint = access.server("AZURE_STORAGE_ENDPOINT")?;
    let Settings { retries, connector } = Settings::new(access, attempts, &[endpoint.as_deref()])?;
    let (client, tenant) = (("AZURE_CLIENT_ID", Key::ClientId), ("AZURE_TENANT_ID", Key::AuthorityId));
    let ways: [Way<'_, Key>; 6] = [
        (true, &[("AZURE_STORAGE_ACCOUNT_KEY", Key::AccessKey)]),
        (true, &[("AZURE_STORAGE_SAS_TOKEN", Key::SasKey)]),
        (true, &[client, tenant, ("AZURE_CLIENT_SECRET", Key::ClientSecret)]),
        (true, &[client, tenant, ("AZURE_FEDERATED_TOKEN_FILE", Key::FederatedTokenFile)]),
        (access.instance_credentials, &[("AZURE_CLIENT_ID", Key::ClientId)]),
        (access.instance_credentials, &[]),
    ];
    let needed = "AZURE_STORAGE_ACCOUNT, and AZURE_STORAGE_ACCOUNT_KEY or AZURE_STORAGE_SAS_TOKEN";
    let settings = credentials(url, access, &ways, needed)?;
    let account = access.variable("AZURE_STORAGE_ACCOUNT");
    let account = account.ok_or_else(|| Error::NoCredentials { url: url.to_owned(), needed })?;
    let mut builder = MicrosoftAzureBuilder::new()
        .with_account(account)
        .with_container_name(container)
        .with_retry(retries)
        .with_http_connector(connector);
    if let Some(endpoint) = endpoint {
        builder = builder.with_endpoint(endpoint);
    }
    // Sovereign clouds, such as Azure China, also have their own Entra authority host.
    let authority = access.server("AZURE_AUTHORITY_HOST")?.map(|host| (Key::AuthorityHost, host));
    for (key, value) in settings.into_iter().chain(authority) {
        builder = builder.with_config(key, value);
    }
    builder.build().map_err(|source| Error::Settings { url: url.to_owned(), source })
}
