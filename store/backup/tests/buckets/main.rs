//! The clients for S3, Google Cloud Storage and Azure against a scripted server, which is slow, stalls or denies requests on demand.
#![allow(clippy::unwrap_used)] // clippy's allow-unwrap-in-tests does not reach files in tests/

mod certificates;
mod permissions;
mod server;
mod transfers;
