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
