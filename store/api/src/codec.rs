//! A gRPC codec that sizes each buffer to its message. The generated services and clients use it (`build.rs`).
//!
//! tonic's codec allocates 8 KiB for every request and response, and a request retains that memory while its key or
//! value is in use. For large responses, tonic doubles the buffer repeatedly and copies it each time.

use std::marker::PhantomData;

use prost::Message;
use tonic::Status;
use tonic::codec::{BufferSettings, Codec, EncodeBuf, Encoder};
use tonic_prost::ProstDecoder;

/// Initial buffer size, enough for most requests and responses. For a larger message the buffer grows once, to the
/// required size.
const BUFFER_BYTES: usize = 512;
/// Stream messages that are ready at the same time are batched up to about this size, as in tonic.
const BATCH_BYTES: usize = 32 << 10;

/// The buffer sizes of a call.
pub fn settings() -> BufferSettings {
    settings_from(BUFFER_BYTES)
}

/// Like [`settings`], with the given initial buffer size.
pub fn settings_from(buffer_bytes: usize) -> BufferSettings {
    BufferSettings::new(buffer_bytes, BATCH_BYTES)
}

/// Encodes `T` and decodes `U`.
#[derive(Debug, Clone)]
pub struct Exact<T, U>(PhantomData<(T, U)>);

impl<T, U> Default for Exact<T, U> {
    fn default() -> Self {
        Exact(PhantomData)
    }
}

impl<T, U> Codec for Exact<T, U>
where
    T: Message + Send + 'static,
    U: Message + Default + Send + 'static,
{
    type Encode = T;
    type Decode = U;
    type Encoder = ExactEncoder<T>;
    type Decoder = ProstDecoder<U>;

    fn encoder(&mut self) -> ExactEncoder<T> {
        ExactEncoder(PhantomData)
    }

    fn decoder(&mut self) -> ProstDecoder<U> {
        ProstDecoder::new(settings())
    }
}

/// The encoder of [`Exact`].
#[derive(Debug, Clone)]
pub struct ExactEncoder<T>(PhantomData<T>);

impl<T: Message> Encoder for ExactEncoder<T> {
    type Item = T;
    type Error = Status;

    fn encode(&mut self, message: T, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.reserve(message.encoded_len());
        message.encode_raw(buffer);
        Ok(())
    }

    fn buffer_settings(&self) -> BufferSettings {
        settings()
    }
}
