//! The result type of the commands. Errors are only printed, never matched on.

pub type Fallible<T> = Result<T, Box<dyn std::error::Error>>;
