//! The errors of the v2 API, with etcd's codes, messages and HTTP statuses.

use quorate_api::Error as ApiError;

/// etcd's `errorCode`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Code {
    KeyNotFound = 100,
    TestFailed = 101,
    NotFile = 102,
    NotDir = 104,
    NodeExist = 105,
    RootReadOnly = 107,
    DirNotEmpty = 108,
    Unauthorized = 110,
    PrevValueRequired = 201,
    TtlNaN = 202,
    IndexNaN = 203,
    InvalidField = 209,
    InvalidForm = 210,
    RefreshValue = 211,
    RefreshTtlRequired = 212,
    RaftInternal = 300,
    EventIndexCleared = 401,
}

impl Code {
    pub fn message(self) -> &'static str {
        match self {
            Code::KeyNotFound => "Key not found",
            Code::TestFailed => "Compare failed",
            Code::NotFile => "Not a file",
            Code::NotDir => "Not a directory",
            Code::NodeExist => "Key already exists",
            Code::RootReadOnly => "Root is read only",
            Code::DirNotEmpty => "Directory not empty",
            Code::Unauthorized => "The request requires user authentication",
            Code::PrevValueRequired => "PrevValue is Required in POST form",
            Code::TtlNaN => "The given TTL in POST form is not a number",
            Code::IndexNaN => "The given index in POST form is not a number",
            Code::InvalidField => "Invalid field",
            Code::InvalidForm => "Invalid POST form",
            Code::RefreshValue => "Value provided on refresh",
            Code::RefreshTtlRequired => "A TTL must be provided on refresh",
            Code::RaftInternal => "Raft Internal Error",
            Code::EventIndexCleared => "The event in requested index is outdated and cleared",
        }
    }

    pub fn http_status(self) -> u16 {
        match self {
            Code::KeyNotFound => 404,
            Code::NotFile | Code::DirNotEmpty => 403,
            Code::Unauthorized => 401,
            Code::TestFailed | Code::NodeExist => 412,
            Code::RaftInternal => 500,
            _ => 400,
        }
    }

    /// The error with this code, and index 0.
    pub fn because(self, cause: impl ToString) -> Error {
        Error { code: self, cause: cause.to_string(), index: 0 }
    }
}

/// A failed request.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{}: {} ({cause}) [{index}]", *.code as u32, .code.message())]
pub struct Error {
    pub code: Code,
    pub cause: String,
    /// The revision at which the request failed; 0 if it did not reach the store.
    pub index: i64,
}

impl Error {
    pub fn unauthorized() -> Error {
        Code::Unauthorized.because("Insufficient credentials")
    }

    pub(crate) fn at(self, index: i64) -> Error {
        Error { index, ..self }
    }
}

impl From<ApiError> for Error {
    fn from(error: ApiError) -> Error {
        match error {
            // After the status 500, clients would send the request to every other member.
            ApiError::RequestTooLarge => Code::InvalidForm.because(error),
            error => Code::RaftInternal.because(error),
        }
    }
}
