//! A replicated change to users and roles. Passwords are hashed and tokens generated before it is proposed, so the log
//! never contains a plaintext password.
//!
//! Encoded as one byte for the kind, followed by etcd's message.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use prost::Message;
use quorate_api::etcdserverpb as pb;

macro_rules! changes {
    ($($(#[$doc:meta])* $number:literal $name:ident($message:ty),)*) => {
        /// A replicated auth request.
        #[derive(Debug, Clone, PartialEq)]
        pub enum Change {
            $($(#[$doc])* $name($message),)*
        }

        impl Change {
            pub(crate) fn encoded_len(&self) -> usize {
                1 + match self {
                    $(Change::$name(message) => message.encoded_len(),)*
                }
            }

            pub(crate) fn encode(&self, data: &mut BytesMut) {
                match self {
                    $(Change::$name(message) => {
                        data.put_u8($number);
                        message.encode(data).expect("a BytesMut grows as needed");
                    })*
                }
            }

            /// Decodes a change. The error is a human-readable message.
            pub(crate) fn decode(mut payload: Bytes) -> Result<Change, String> {
                if payload.is_empty() {
                    return Err("it is empty".to_owned());
                }
                match payload.get_u8() {
                    $($number => {
                        <$message>::decode(payload).map(Change::$name).map_err(|error| error.to_string())
                    })*
                    number => Err(format!("auth change {number} is unknown to this version: upgrade this member")),
                }
            }

            /// etcd's name of the change.
            pub fn name(&self) -> &'static str {
                match self {
                    $(Change::$name(_) => stringify!($name),)*
                }
            }
        }
    };
}

impl Change {
    /// The user or role that is changed; empty when authentication is enabled or disabled.
    pub fn subject(&self) -> &str {
        match self {
            Change::AuthEnable(_) | Change::AuthDisable(_) => "",
            Change::Authenticate(request) => &request.name,
            Change::AuthUserAdd(request) => &request.name,
            Change::AuthUserDelete(request) => &request.name,
            Change::AuthUserChangePassword(request) => &request.name,
            Change::AuthUserGrantRole(request) => &request.user,
            Change::AuthUserRevokeRole(request) => &request.name,
            Change::AuthRoleAdd(request) => &request.name,
            Change::AuthRoleDelete(request) => &request.role,
            Change::AuthRoleGrantPermission(request) => &request.name,
            Change::AuthRoleRevokePermission(request) => &request.role,
        }
    }
}

changes! {
    1 AuthEnable(pb::AuthEnableRequest),
    2 AuthDisable(pb::AuthDisableRequest),
    /// The password is already checked. `simple_token` is the random part of the new token.
    3 Authenticate(pb::InternalAuthenticateRequest),
    /// `hashed_password` is a bcrypt hash.
    4 AuthUserAdd(pb::AuthUserAddRequest),
    5 AuthUserDelete(pb::AuthUserDeleteRequest),
    /// `hashed_password` is a bcrypt hash.
    6 AuthUserChangePassword(pb::AuthUserChangePasswordRequest),
    7 AuthUserGrantRole(pb::AuthUserGrantRoleRequest),
    8 AuthUserRevokeRole(pb::AuthUserRevokeRoleRequest),
    9 AuthRoleAdd(pb::AuthRoleAddRequest),
    10 AuthRoleDelete(pb::AuthRoleDeleteRequest),
    11 AuthRoleGrantPermission(pb::AuthRoleGrantPermissionRequest),
    12 AuthRoleRevokePermission(pb::AuthRoleRevokePermissionRequest),
}
