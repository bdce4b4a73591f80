//! How a call ended on one side, and how two sides differ.

use prost_reflect::DynamicMessage;

/// The maximum number of characters of a response that a report shows.
const SHOWN_MAX: usize = 4_000;

/// How a call ended that did not succeed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Status {
    pub code: tonic::Code,
    pub text: String,
}

impl Status {
    pub fn of(status: &tonic::Status) -> Status {
        Status { code: status.code(), text: status.message().to_owned() }
    }

    /// A stream that its server ended without an error.
    pub fn ended() -> Status {
        Status { code: tonic::Code::Ok, text: String::new() }
    }

    pub fn undecodable(error: &dyn std::fmt::Display) -> Status {
        Status { code: tonic::Code::Internal, text: format!("(judge) the answer cannot be decoded: {error}") }
    }
}

/// The response to a call: its messages (one, unless the call streams) and the final error.
#[derive(Debug, Clone, PartialEq)]
pub struct Outcome {
    pub messages: Vec<DynamicMessage>,
    pub error: Option<Status>,
}

/// Two responses that differ.
pub struct Difference {
    pub what: String,
    pub quorate: String,
    pub etcd: String,
}

/// Truncates a text to the length that a report shows.
pub fn shortened(text: String) -> String {
    match text.char_indices().nth(SHOWN_MAX) {
        Some((end, _)) => format!("{}… ({} bytes)", &text[..end], text.len()),
        None => text,
    }
}
