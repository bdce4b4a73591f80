//! Accepts a ClientHello whose server name (SNI) is neither a host name nor an IP address, such as the `host:2379` that HAProxy sends. Go
//! accepts it, and no listener uses the name. rustls 0.23 rejects it and has no setting for that.
//!
//! [`Mask`] gives the extension an unassigned type, so that rustls ignores it. The transcript hash of the cipher suites undoes that change.
//!
//! Invariant: every hash and signature of the handshake covers exactly the bytes that were received.

use std::borrow::Cow;
use std::cell::RefCell;
use std::io;
use std::ops::ControlFlow;
use std::sync::LazyLock;

use bytes::BytesMut;
use rustls::crypto::CipherSuiteCommon;
use rustls::crypto::hash::{Context, Hash, HashAlgorithm, Output};
use rustls::pki_types::ServerName;
use rustls::{SupportedCipherSuite, Tls12CipherSuite, Tls13CipherSuite};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use crate::net::rewrite::{Rewrite, Rewritten};

const RECORD_HEADER_BYTES: usize = 5;
const CHANGE_CIPHER_SPEC: u8 = 20;
/// The record type of a handshake, and so the first byte that every TLS client sends.
pub(crate) const HANDSHAKE: u8 = 22;
const CLIENT_HELLO: u8 = 1;
const SERVER_NAME: [u8; 2] = [0, 0];
/// An extension type from the range for private use.
const UNASSIGNED: [u8; 2] = [0xff, 0xd7];
/// A ClientHello, a ChangeCipherSpec, and the ClientHello that follows a HelloRetryRequest.
const RECORDS_MAX: u8 = 3;

tokio::task_local! {
    /// The last masked ClientHello of the current handshake, and the offset of the extension in it.
    static MASKED: RefCell<Option<(Vec<u8>, usize)>>;
}

pub(crate) type Accepted<S> = TlsStream<Rewritten<S, Mask>>;

/// Performs the server's side of a handshake. The acceptor must use [`cipher_suites`].
pub(crate) async fn accept<S: AsyncRead + AsyncWrite + Unpin>(tls: &TlsAcceptor, stream: S) -> io::Result<Accepted<S>> {
    MASKED.scope(RefCell::default(), tls.accept(Rewritten::new(stream, Mask::default()))).await
}

#[derive(Default)]
pub(crate) struct Mask {
    records: u8,
}

impl Rewrite for Mask {
    fn rewrite(&mut self, input: &mut BytesMut, output: &mut BytesMut) -> ControlFlow<()> {
        while let Some(&[kind, _, _, high, low]) = input.first_chunk::<RECORD_HEADER_BYTES>() {
            if self.records == RECORDS_MAX || !matches!(kind, HANDSHAKE | CHANGE_CIPHER_SPEC) {
                return ControlFlow::Break(());
            }
            let end = RECORD_HEADER_BYTES + usize::from(u16::from_be_bytes([high, low]));
            let Some(message) = input.get_mut(RECORD_HEADER_BYTES..end) else { break };
            if kind == HANDSHAKE {
                let Some(offset) = invalid_name(message) else { return ControlFlow::Break(()) };
                let _ = MASKED.try_with(|masked| {
                    message[offset..offset + UNASSIGNED.len()].copy_from_slice(&UNASSIGNED);
                    masked.replace(Some((message.to_vec(), offset)))
                });
            }
            self.records += 1;
            output.unsplit(input.split_to(end));
        }
        ControlFlow::Continue(())
    }
}

/// The offset of the server name extension, if `message` is one complete ClientHello with a name that rustls rejects.
fn invalid_name(message: &[u8]) -> Option<usize> {
    const VERSION_AND_RANDOM_BYTES: usize = 34;
    let mut rest = message.strip_prefix(&[CLIENT_HELLO])?;
    let mut hello = vector(&mut rest, 3)?.get(VERSION_AND_RANDOM_BYTES..)?;
    // The session id, the cipher suites and the compression methods.
    for length_bytes in [1, 2, 1] {
        vector(&mut hello, length_bytes)?;
    }
    let mut extensions = vector(&mut hello, 2).filter(|_| hello.is_empty() && rest.is_empty())?;
    loop {
        let offset = message.len() - extensions.len();
        let (kind, mut data) = (extensions.split_off(..2)?, vector(&mut extensions, 2)?);
        if kind == SERVER_NAME {
            let name = vector(&mut vector(&mut data, 2)?.strip_prefix(&[0])?, 2)?;
            return (!name.is_empty() && ServerName::try_from(name).is_err()).then_some(offset);
        }
    }
}

/// Removes a length-prefixed vector from the input, and returns its contents.
fn vector<'a>(input: &mut &'a [u8], length_bytes: usize) -> Option<&'a [u8]> {
    let length = input.split_off(..length_bytes)?.iter().fold(0, |length, byte| length << 8 | usize::from(*byte));
    input.split_off(..length)
}

/// Handshake messages as they were received. Only the first one can be a ClientHello.
pub(super) fn original(messages: &[u8]) -> Cow<'_, [u8]> {
    let offset = MASKED.try_with(|masked| {
        masked.borrow().as_ref().filter(|(hello, _)| messages.starts_with(hello)).map(|(_, offset)| *offset)
    });
    match offset {
        Ok(Some(offset)) => {
            [&messages[..offset], &SERVER_NAME, &messages[offset + SERVER_NAME.len()..]].concat().into()
        }
        _ => messages.into(),
    }
}

/// The provider's cipher suites, with a transcript hash over the [`original`] messages.
pub(super) fn cipher_suites() -> Vec<SupportedCipherSuite> {
    static SUITES: LazyLock<Vec<SupportedCipherSuite>> = LazyLock::new(|| {
        let common = |common: &CipherSuiteCommon| CipherSuiteCommon {
            hash_provider: Box::leak(Box::new(Unmasking(common.hash_provider))),
            ..*common
        };
        let wrap = |suite: SupportedCipherSuite| match suite {
            SupportedCipherSuite::Tls12(suite) => SupportedCipherSuite::Tls12(Box::leak(Box::new(Tls12CipherSuite {
                common: common(&suite.common),
                ..*suite
            }))),
            SupportedCipherSuite::Tls13(suite) => SupportedCipherSuite::Tls13(Box::leak(Box::new(Tls13CipherSuite {
                common: common(&suite.common),
                ..*suite
            }))),
        };
        quorate_tls::provider().cipher_suites.into_iter().map(wrap).collect()
    });
    SUITES.clone()
}

struct Unmasking<T>(T);

impl Hash for Unmasking<&'static dyn Hash> {
    fn start(&self) -> Box<dyn Context> {
        Box::new(Unmasking(self.0.start()))
    }

    fn hash(&self, data: &[u8]) -> Output {
        self.0.hash(&original(data))
    }

    fn output_len(&self) -> usize {
        self.0.output_len()
    }

    fn algorithm(&self) -> HashAlgorithm {
        self.0.algorithm()
    }
}

impl Context for Unmasking<Box<dyn Context>> {
    fn fork_finish(&self) -> Output {
        self.0.fork_finish()
    }

    fn fork(&self) -> Box<dyn Context> {
        Box::new(Unmasking(self.0.fork()))
    }

    fn finish(self: Box<Self>) -> Output {
        self.0.finish()
    }

    fn update(&mut self, data: &[u8]) {
        self.0.update(&original(data));
    }
}
