//! The reasons of conditions and events.

mod event;

pub use event::NewEvent;
