//! The client's auth token. A token obtained with a password is renewed periodically, because tokens expire.

use std::time::Duration;

use quorate_api::Error as Api;
use quorate_api::etcdserverpb::AuthenticateRequest;
use quorate_api::etcdserverpb::auth_client::AuthClient;
use tokio::sync::watch;
use tokio::time::timeout;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::service::Interceptor;
use tonic::transport::Channel;
use tonic::{Request, Status};

use super::{Credentials, Error};

/// Less than half of etcd's default token TTL of five minutes.
const RENEWAL: Duration = Duration::from_secs(120);

type Value = Option<MetadataValue<Ascii>>;

/// Adds the token, if there is one, to every request. Clones share it.
#[derive(Debug, Clone)]
pub struct Token(watch::Receiver<Value>);

impl Default for Token {
    fn default() -> Token {
        Token(watch::channel(None).1)
    }
}

impl Interceptor for Token {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        let token = self.0.borrow().clone();
        if let Some(token) = token {
            request.metadata_mut().insert("token", token);
        }
        Ok(request)
    }
}

impl Token {
    /// The current token; `None` if authentication is disabled.
    pub(crate) fn text(&self) -> Option<String> {
        Some(self.0.borrow().as_ref()?.to_str().ok()?.to_owned())
    }

    /// The token for `credentials`. A password is exchanged for one over `channel`.
    pub async fn new(credentials: &Credentials, channel: &Channel) -> Result<Token, Error> {
        match credentials {
            Credentials::Token(token) => Ok(Token(watch::channel(Some(header(token)?)).1)),
            Credentials::Password { user, password } => {
                let request = AuthenticateRequest { name: user.clone(), password: password.clone() };
                let (sender, token) = watch::channel(authenticate(channel, &request).await?);
                tokio::spawn(renew(channel.clone(), request, sender));
                Ok(Token(token))
            }
        }
    }
}

/// Renews the token until all clients that use it are dropped.
async fn renew(channel: Channel, request: AuthenticateRequest, token: watch::Sender<Value>) {
    while timeout(RENEWAL, token.closed()).await.is_err() {
        // If authentication fails, the old token may still be valid.
        if let Ok(new) = authenticate(&channel, &request).await {
            token.send_replace(new);
        }
    }
}

/// `None` if the cluster has authentication disabled. As in etcd's client, that is not an error.
async fn authenticate(channel: &Channel, request: &AuthenticateRequest) -> Result<Value, Error> {
    match AuthClient::new(channel.clone()).authenticate(request.clone()).await {
        Ok(response) => header(&response.get_ref().token).map(Some),
        Err(status) if status.message() == Api::AuthNotEnabled.message() => Ok(None),
        Err(status) => Err(Error::Authenticate(status)),
    }
}

fn header(token: &str) -> Result<MetadataValue<Ascii>, Error> {
    MetadataValue::try_from(token).map_err(|_| Error::Token)
}
