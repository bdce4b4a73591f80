//! Renders the responses to a leadership transfer and to the steps of a downgrade.

use prost::Message;
use quorate_api::etcdserverpb::{DowngradeResponse, MoveLeaderResponse};

use super::{Render, Style, header_json};
use crate::go::json::Object;

/// The response to a leadership transfer.
pub struct Moved {
    pub from: u64,
    pub to: u64,
    pub response: MoveLeaderResponse,
}

impl Render for Moved {
    fn simple(&self, _: Style, out: &mut Vec<u8>) {
        let text = format!("Leadership transferred from {:x} to {:x}\n", self.from, self.to);
        out.extend_from_slice(text.as_bytes());
    }

    fn json(&self, _: Style) -> String {
        Object::new().optional("header", header_json(&self.response.header)).finish()
    }

    fn protobuf(&self) -> Option<Vec<u8>> {
        Some(self.response.encode_to_vec())
    }
}

/// The response to a step of a downgrade.
pub struct Downgraded {
    /// "validate", "enable" or "cancel".
    pub what: &'static str,
    pub response: DowngradeResponse,
}

impl Render for Downgraded {
    fn simple(&self, _: Style, out: &mut Vec<u8>) {
        let text = format!("Downgrade {} success, cluster version {}\n", self.what, self.response.version);
        out.extend_from_slice(text.as_bytes());
    }

    fn json(&self, _: Style) -> String {
        let DowngradeResponse { header, version } = &self.response;
        Object::new().optional("header", header_json(header)).text("version", version).finish()
    }

    fn protobuf(&self) -> Option<Vec<u8>> {
        Some(self.response.encode_to_vec())
    }
}
