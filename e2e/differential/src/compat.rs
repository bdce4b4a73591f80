//! Former names and paths of public items, so that code written for earlier releases still compiles. Code in this
//! repository does not use them.

/// Re-exported by `corpus`.
pub(crate) mod in_corpus {
    pub use crate::corpus::dir as folder;
}

/// Re-exported by `session`.
pub(crate) mod in_session {
    pub use crate::session::RESPONSE_TIMEOUT as ANSWER_TIMEOUT;
}

impl crate::coverage::Coverage {
    #[deprecated(note = "use `record_response`")]
    #[doc(hidden)]
    pub fn answered(&mut self, outcome: &crate::outcome::Outcome) {
        self.record_response(outcome);
    }
}
