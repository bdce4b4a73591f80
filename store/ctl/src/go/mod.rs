//! Parses and prints values as Go does: etcdctl's output is Go's, and scripts depend on it byte for byte.

pub mod duration;
pub mod json;
pub mod number;
pub mod process;
pub mod quote;
