//! Former names and paths of public items, so that code written for earlier releases still compiles. Code in this
//! repository does not use them.

pub use crate::command_tree as commands;

/// Re-exported by `client::connector`.
pub(crate) mod in_client_connector {
    pub use crate::client::connector::CurrentEndpoint as Answering;
}

/// Re-exported by `client::queue`.
pub(crate) mod in_client_queue {
    pub use crate::client::queue::QueueEntry as Place;
}

/// Re-exported by `client`.
pub(crate) mod in_client {
    pub use crate::client::is_transient as may_pass;
}

/// Re-exported by `completion`.
pub(crate) mod in_completion {
    pub use crate::completion::complete as answer;
}

impl crate::client::connector::Connector {
    #[deprecated(note = "use `current_endpoint`")]
    #[doc(hidden)]
    pub fn answering(&self) -> crate::client::connector::CurrentEndpoint {
        self.current_endpoint()
    }
}

impl crate::render::Format {
    #[deprecated(note = "use `ensure_not_table`")]
    #[doc(hidden)]
    pub fn refuse_table(self) -> Result<(), crate::Error> {
        self.ensure_not_table()
    }

    #[deprecated(note = "use `ensure_not_fields`")]
    #[doc(hidden)]
    pub fn refuse_fields(self) -> Result<(), crate::Error> {
        self.ensure_not_fields()
    }

    #[deprecated(note = "use `ensure_not_protobuf`")]
    #[doc(hidden)]
    pub fn refuse_protobuf(self) -> Result<(), crate::Error> {
        self.ensure_not_protobuf()
    }
}
