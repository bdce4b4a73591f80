//! Decompresses the request of a unary call. The gzip trailer declares the length, so the call can wait for that much memory first.
//!
//! Invariant: no more than the declared length is decompressed, whatever the client has sent.

use std::io::Read;

use bytes::{Bytes, BytesMut};
use flate2::bufread::GzDecoder;
use tonic::Status;

use super::wire::{PREFIX_BYTES, prefix};

/// The received part of a compressed request.
pub(super) struct Compressed {
    received: BytesMut,
    bytes_max: usize,
}

/// The next step for a request.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    Receive,
    /// The message is not compressed, or is invalid in a way that the service reports.
    Pass,
    /// The message is complete, and declares this decompressed length.
    Decompress(usize),
}

impl Compressed {
    pub fn new(bytes_max: usize) -> Compressed {
        Compressed { received: BytesMut::new(), bytes_max }
    }

    pub fn add(&mut self, data: &[u8]) {
        self.received.extend_from_slice(data);
    }

    pub fn step(&self) -> Result<Step, Status> {
        let Some(([flag, length @ ..], body)) = self.received.split_first_chunk::<PREFIX_BYTES>() else {
            return Ok(Step::Receive);
        };
        let (length, max) = (u32::from_be_bytes(*length) as usize, self.bytes_max);
        let declared = body.last_chunk().map_or(0, |bytes| u32::from_le_bytes(*bytes) as usize);
        match () {
            () if *flag != 1 || length > max => Ok(Step::Pass),
            () if body.len() < length => Ok(Step::Receive),
            () if body.len() > length => Err(Status::internal("More than one request message.")),
            () if declared > max => Err(Status::resource_exhausted(format!(
                "grpc: received message after decompression larger than max {max}"
            ))),
            () => Ok(Step::Decompress(declared)),
        }
    }

    /// Takes the bytes as they were received.
    pub fn take(&mut self) -> Bytes {
        self.received.split().freeze()
    }

    /// Returns the plain message with its prefix.
    pub fn decompress(&self, declared: usize) -> Result<Bytes, Status> {
        let invalid = |reason: &str| Status::internal(format!("grpc: failed to read decompressed data: {reason}"));
        let mut message = Vec::with_capacity(PREFIX_BYTES + declared);
        message.extend_from_slice(&prefix(declared)?);
        let mut decoder = GzDecoder::new(&self.received[PREFIX_BYTES..]).take(declared as u64 + 1);
        let bytes = decoder.read_to_end(&mut message).map_err(|error| invalid(&error.to_string()))?;
        if bytes != declared || !decoder.get_ref().get_ref().is_empty() {
            return Err(invalid("the message is not a single gzip member"));
        }
        Ok(message.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(plain: &[u8], appended: &[u8]) -> Vec<u8> {
        let mut body = Vec::new();
        flate2::read::GzEncoder::new(plain, flate2::Compression::fast()).read_to_end(&mut body).unwrap();
        [&[1][..], &prefix(body.len() + appended.len()).unwrap()[1..], &body, appended].concat()
    }

    fn received(request: &[u8]) -> Compressed {
        let mut compressed = Compressed::new(1_000);
        for byte in request {
            assert_eq!(compressed.step().unwrap(), Step::Receive);
            compressed.add(&[*byte]);
        }
        compressed
    }

    #[test]
    fn a_request_is_decompressed_up_to_the_limit() {
        for length in [0, 1, 1_000] {
            let compressed = received(&request(&vec![7; length], &[]));
            assert_eq!(compressed.step().unwrap(), Step::Decompress(length));
            assert_eq!(
                compressed.decompress(length).unwrap(),
                [prefix(length).unwrap().to_vec(), vec![7; length]].concat()
            );
        }
        assert_eq!(received(&request(&[7; 1_001], &[])).step().unwrap_err().code(), tonic::Code::ResourceExhausted);
        assert_eq!(received(&[0, 0, 0, 0, 9]).step().unwrap(), Step::Pass);
    }

    #[test]
    fn a_request_that_declares_less_than_its_length_is_rejected() {
        let forged = received(&request(&[7; 1_000], &10_u32.to_le_bytes()));
        assert_eq!(forged.step().unwrap(), Step::Decompress(10));
        assert!(forged.decompress(10).is_err());
    }
}
