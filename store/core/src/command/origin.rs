//! Where a command came from: the client's address and certificate, and whether the command is part of an undo.
//!
//! Layout: a byte with the length of the address and the flags; the address; the undo's id, if flagged; the name.

use core::net::IpAddr;

use bytes::{BufMut, Bytes};

/// Longer names of users and certificates are truncated, which bounds the cost per revision. X.509 allows 64 characters.
const NAME_BYTES_MAX: usize = 128;
const IS_UNDO: u8 = 0x80;
const IS_USER: u8 = 0x40;

/// The encoded origin of a command; empty if it is unknown. Cheap to clone.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Origin(Bytes);

/// The fields of an [`Origin`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct OriginFields<'a> {
    /// 4 or 16 bytes, or none.
    pub address: &'a [u8],
    /// 0 if the command is not part of an undo.
    pub undo_id: u32,
    /// The common name in the client's certificate, or with `is_user` a user's name.
    pub name: &'a [u8],
    pub is_user: bool,
}

pub(crate) fn truncated(name: &str) -> &[u8] {
    &name.as_bytes()[..name.floor_char_boundary(NAME_BYTES_MAX)]
}

impl Origin {
    /// The origin of a connection's commands. `certificate` is the common name, or empty.
    pub fn new(address: Option<IpAddr>, certificate: &str) -> Origin {
        let address = match address {
            Some(IpAddr::V4(address)) => address.octets().to_vec(),
            Some(IpAddr::V6(address)) => address.octets().to_vec(),
            None => Vec::new(),
        };
        OriginFields { address: &address, undo_id: 0, name: truncated(certificate), is_user: false }.encode()
    }

    /// The same origin, for a command of the undo with this id.
    #[must_use]
    pub fn of_undo(&self, undo_id: u32) -> Origin {
        OriginFields { undo_id, ..self.fields() }.encode()
    }

    /// The same origin, for a command that a member proposes with its own permissions on behalf of this user.
    #[must_use]
    pub fn of_user(&self, user: &str) -> Origin {
        OriginFields { name: truncated(user), is_user: true, ..self.fields() }.encode()
    }

    pub(crate) fn fields(&self) -> OriginFields<'_> {
        OriginFields::decode(&self.0).unwrap_or_default()
    }

    pub(super) fn bytes(&self) -> &[u8] {
        &self.0
    }

    pub(super) fn decode(bytes: Bytes) -> Option<Origin> {
        OriginFields::decode(&bytes).is_some().then_some(Origin(bytes))
    }
}

impl<'a> OriginFields<'a> {
    fn encode(&self) -> Origin {
        let address_bytes = u8::try_from(self.address.len()).expect("an address has at most 16 bytes");
        let mut bytes =
            vec![address_bytes | if self.undo_id == 0 { 0 } else { IS_UNDO } | if self.is_user { IS_USER } else { 0 }];
        bytes.put_slice(self.address);
        if self.undo_id != 0 {
            bytes.put_u32(self.undo_id);
        }
        bytes.put_slice(self.name);
        Origin(bytes.into())
    }

    fn decode(bytes: &'a [u8]) -> Option<OriginFields<'a>> {
        let (first, rest) = bytes.split_first()?;
        let (address, rest) = rest.split_at_checked(usize::from(first & !(IS_UNDO | IS_USER)))?;
        let (undo_id, name) = match first & IS_UNDO {
            0 => (0, rest),
            _ => rest.split_first_chunk().map(|(id, rest)| (u32::from_be_bytes(*id), rest))?,
        };
        let is_valid = matches!(address.len(), 0 | 4 | 16) && name.len() <= NAME_BYTES_MAX;
        is_valid.then_some(OriginFields { address, undo_id, name, is_user: first & IS_USER != 0 })
    }
}
