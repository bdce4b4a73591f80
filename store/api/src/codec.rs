//! Encodes and decodes the messages of gRPC, each in a buffer of its own length. The generated services and clients use it (`build.rs`).
//!
//! tonic's own codec allocates 8 KiB for every request and every answer. A request keeps that memory as long as its key or value is in use.
//! For long answers the buffer is doubled again and again, with a copy each time.

use std::marker::PhantomData;

use prost::Message;
use tonic::Status;
use tonic::codec::{BufferSettings, Codec, EncodeBuf, Encoder};
use tonic_prost::ProstDecoder;

/// Most requests and answers fit into this. A longer one gets the memory that it needs, in one step.
const BUFFER_BYTES: usize = 512;
/// Messages of a stream that are ready at the same time are sent together, up to about this size, as in tonic.
const TOGETHER_BYTES: usize = 32 << 10;

/// The buffer sizes of a call.
pub fn settings() -> BufferSettings {
    settings_from(BUFFER_BYTES)
}

/// The same with buffers that are so long at first.
pub fn settings_from(buffer_bytes: usize) -> BufferSettings {
    BufferSettings::new(buffer_bytes, TOGETHER_BYTES)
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

/// See [`Exact`].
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
