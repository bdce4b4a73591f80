//! The frame format of the peer protocol, version 1. A frame is a u32 length (from the length-delimited codec), a u8
//! kind and a payload. Integers are big-endian.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use prost::Message as _;
use quorate_api::Error as ApiError;
use quorate_core::command::CommandId;
use quorate_core::health;
use quorate_core::integrity::{Point, Report, SnapshotSource};
use quorate_core::log::Term;
pub use quorate_core::membership::DiskSpaceReport;
use quorate_core::membership::{PeerAnnouncement, Proposed};
use quorate_core::node::{Payload, Proposal};
use quorate_core::replica::Message;

use crate::telemetry::link::Appends;

/// Maximum size of a received frame. A message is up to 1 MiB, or a single entry as large as the largest possible
/// request.
pub const FRAME_BYTES_MAX: usize = 256 << 20;
/// Maximum length of a list in a frame.
const ITEMS_MAX: u32 = 1 << 20;
/// The bit for `DiskSpaceReport::goes_on`, in the byte of `has_room`.
const GOES_ON: u8 = 2;

/// An RPC to the leader or another member. The reply is an ordinary frame.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Call {
    KeepAlive {
        id: i64,
    },
    TimeToLive {
        id: i64,
        keys: bool,
    },
    IsCaughtUp {
        member: u64,
    },
    /// Since protocol 2.
    Integrity,
    /// Sent by a member whose disk is full. Since protocol 5.
    DiskRoom,
    /// A majority disagrees with this hash of the receiver. The reply is `Integrity`. Since protocol 7.
    Outvoted(Point),
    /// Since protocol 8.
    ListExports,
    /// Since protocol 8.
    ReadExport {
        name: String,
        offset: u64,
    },
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reply {
    /// 0 = no such lease.
    KeepAlive {
        ttl_seconds: i64,
    },
    /// -1 = no such lease.
    TimeToLive {
        ttl_seconds: i64,
        granted_seconds: i64,
        keys: Vec<Bytes>,
    },
    CaughtUp(bool),
    /// Since protocol 2.
    Integrity(Report),
    /// Since protocol 5.
    DiskRoom(DiskSpaceReport),
    Failed(ApiError),
    /// Names and sizes; 0 for a file that is not verified yet. Since protocol 8.
    Exports(Vec<(String, u64)>),
    /// Empty at the end of the file. Since protocol 8.
    ExportChunk(Bytes),
}

#[derive(Debug, Clone, PartialEq)]
pub enum Frame {
    Raft(Message),
    Forward {
        sequence: u64,
        term: Term,
        proposals: Vec<Proposal>,
    },
    Refused {
        proposals: Vec<Proposal>,
    },
    Call {
        number: u64,
        call: Call,
    },
    Reply {
        number: u64,
        reply: Reply,
    },
    /// `sent` is in nanoseconds on the sender's clock. The receiver echoes it on the same connection, as `Pong` or,
    /// before protocol 4, as eight unframed bytes.
    Ping {
        sent: u64,
    },
    /// The sender's peer URLs. Since protocol 3.
    Reachable(PeerAnnouncement),
    /// Confirms that everything received on this connection before the ping has been handled. Since protocol 4.
    Pong {
        sent: u64,
    },
    /// The sender has a snapshot for the receiver but cannot dial it, so the receiver must open the connection. Since
    /// protocol 4.
    FetchSnapshot,
    /// The remaining client timeout of each proposal in the next `Forward`, in milliseconds from `sent` on the sender's
    /// clock; `u32::MAX` if unknown. Since protocol 4.
    Patience {
        sent: u64,
        for_ms: Vec<u32>,
    },
    /// Announces that a command is traced, with the W3C `traceparent` of its spans. Since protocol 6.
    Trace {
        id: CommandId,
        traceparent: String,
    },
    /// Since protocol 9.
    Health(health::Report),
}

impl Frame {
    /// What this frame adds to the counters of appends.
    pub(crate) fn appends(&self) -> Appends {
        match self {
            Frame::Raft(message) if message.is_append() => Appends { count: 1, bytes: message.entry_bytes() as u64 },
            _ => Appends::default(),
        }
    }

    /// The approximate heap size of the frame.
    pub fn payload_bytes(&self) -> usize {
        match self {
            Frame::Raft(message) => message.entry_bytes(),
            Frame::Forward { proposals, .. } | Frame::Refused { proposals } => {
                proposals.iter().map(Proposal::bytes).sum()
            }
            Frame::Reply { reply: Reply::TimeToLive { keys, .. }, .. } => {
                keys.iter().map(|key| size_of::<Bytes>() + key.len()).sum()
            }
            Frame::Reply { reply: Reply::ExportChunk(chunk), .. } => chunk.len(),
            Frame::Call { .. }
            | Frame::Reply { .. }
            | Frame::Ping { .. }
            | Frame::Reachable(_)
            | Frame::Pong { .. }
            | Frame::FetchSnapshot
            | Frame::Trace { .. }
            | Frame::Health(_)
            | Frame::Patience { .. } => 0,
        }
    }
}

/// The bytes are not a valid frame of this version. The connection is closed.
#[derive(Debug, thiserror::Error)]
pub enum DecodeError {
    #[error("frame of kind {0} is unknown")]
    Kind(u8),
    #[error("frame is truncated")]
    Truncated,
    #[error("frame holds {count} items, at most {ITEMS_MAX} are accepted")]
    TooMany { count: u32 },
    #[error(transparent)]
    Message(#[from] quorate_core::replica::DecodeError),
    #[error("{0}")]
    Malformed(String),
}

const RAFT: u8 = 1;
const FORWARD: u8 = 2;
const REFUSED: u8 = 3;
const CALL: u8 = 4;
const REPLY: u8 = 5;
const PING: u8 = 6;
const REACHABLE: u8 = 7;
const PONG: u8 = 8;
const FETCH_SNAPSHOT: u8 = 9;
const PATIENCE: u8 = 10;
const TRACE: u8 = 11;
const HEALTH: u8 = 12;

const COMMAND: u8 = 1;
const CHANGE: u8 = 2;

impl Frame {
    pub fn encode(&self, out: &mut BytesMut) {
        match self {
            Frame::Raft(message) => {
                out.put_u8(RAFT);
                message.encode(out);
            }
            Frame::Forward { sequence, term, proposals } => {
                out.put_u8(FORWARD);
                out.put_u64(*sequence);
                out.put_u64(*term);
                put_proposals(out, proposals);
            }
            Frame::Refused { proposals } => {
                out.put_u8(REFUSED);
                put_proposals(out, proposals);
            }
            Frame::Call { number, call } => {
                out.put_u8(CALL);
                out.put_u64(*number);
                put_call(out, call);
            }
            Frame::Reply { number, reply } => {
                out.put_u8(REPLY);
                out.put_u64(*number);
                put_reply(out, reply);
            }
            Frame::Ping { sent } => {
                out.put_u8(PING);
                out.put_u64(*sent);
            }
            Frame::Reachable(PeerAnnouncement { index, urls }) => {
                out.put_u8(REACHABLE);
                out.put_u64(*index);
                out.put_u32(length(urls.len()));
                urls.iter().for_each(|url| put_bytes(out, url.as_bytes()));
            }
            Frame::Pong { sent } => {
                out.put_u8(PONG);
                out.put_u64(*sent);
            }
            Frame::FetchSnapshot => out.put_u8(FETCH_SNAPSHOT),
            Frame::Patience { sent, for_ms } => {
                out.put_u8(PATIENCE);
                out.put_u64(*sent);
                out.put_u32(length(for_ms.len()));
                for_ms.iter().for_each(|ms| out.put_u32(*ms));
            }
            Frame::Trace { id, traceparent } => {
                out.put_u8(TRACE);
                put_id(out, id);
                put_bytes(out, traceparent.as_bytes());
            }
            Frame::Health(report) => {
                out.put_u8(HEALTH);
                put_bytes(out, &report.encode_to_vec());
            }
        }
    }

    /// # Errors
    /// The bytes are not a valid frame of this version.
    pub fn decode(mut data: Bytes) -> Result<Frame, DecodeError> {
        let data = &mut data;
        Ok(match take(data, 1)?.get_u8() {
            RAFT => Frame::Raft(Message::decode(std::mem::take(data))?),
            FORWARD => Frame::Forward { sequence: u64(data)?, term: u64(data)?, proposals: take_proposals(data)? },
            REFUSED => Frame::Refused { proposals: take_proposals(data)? },
            CALL => Frame::Call { number: u64(data)?, call: take_call(data)? },
            REPLY => Frame::Reply { number: u64(data)?, reply: take_reply(data)? },
            PING => Frame::Ping { sent: u64(data)? },
            REACHABLE => Frame::Reachable(PeerAnnouncement {
                index: u64(data)?,
                urls: (0..count(data)?).map(|_| text(data)).collect::<Result<_, _>>()?,
            }),
            PONG => Frame::Pong { sent: u64(data)? },
            FETCH_SNAPSHOT => Frame::FetchSnapshot,
            PATIENCE => Frame::Patience {
                sent: u64(data)?,
                for_ms: (0..count(data)?).map(|_| Ok(take(data, 4)?.get_u32())).collect::<Result<_, DecodeError>>()?,
            },
            TRACE => Frame::Trace { id: take_id(data)?, traceparent: text(data)? },
            HEALTH => Frame::Health(
                health::Report::decode(bytes(data)?).map_err(|error| DecodeError::Malformed(error.to_string()))?,
            ),
            kind => return Err(DecodeError::Kind(kind)),
        })
    }
}

fn put_id(out: &mut BytesMut, id: &CommandId) {
    out.put_u64(id.member);
    out.put_u64(id.boot);
    out.put_u64(id.counter);
}

fn take_id(data: &mut Bytes) -> Result<CommandId, DecodeError> {
    Ok(CommandId { member: u64(data)?, boot: u64(data)?, counter: u64(data)? })
}

fn length(length: usize) -> u32 {
    u32::try_from(length).expect("sent data is bounded far below 4 GiB")
}

fn put_bytes(out: &mut BytesMut, bytes: &[u8]) {
    out.put_u32(length(bytes.len()));
    out.put_slice(bytes);
}

fn put_proposals(out: &mut BytesMut, proposals: &[Proposal]) {
    out.put_u32(length(proposals.len()));
    for Proposal { id, payload, .. } in proposals {
        put_id(out, id);
        match payload {
            Payload::Command(data) => {
                out.put_u8(COMMAND);
                put_bytes(out, data);
            }
            Payload::Change(proposed) => {
                out.put_u8(CHANGE);
                put_bytes(out, &proposed.encode());
            }
        }
    }
}

fn put_call(out: &mut BytesMut, call: &Call) {
    match call {
        Call::KeepAlive { id } => {
            out.put_u8(1);
            out.put_i64(*id);
        }
        Call::TimeToLive { id, keys } => {
            out.put_u8(2);
            out.put_i64(*id);
            out.put_u8(u8::from(*keys));
        }
        Call::IsCaughtUp { member } => {
            out.put_u8(3);
            out.put_u64(*member);
        }
        Call::Integrity => out.put_u8(4),
        Call::DiskRoom => out.put_u8(5),
        Call::Outvoted(Point { revision, hash }) => {
            out.put_u8(6);
            out.put_i64(*revision);
            out.put_u64(*hash);
        }
        Call::ListExports => out.put_u8(7),
        Call::ReadExport { name, offset } => {
            out.put_u8(8);
            put_bytes(out, name.as_bytes());
            out.put_u64(*offset);
        }
    }
}

fn put_reply(out: &mut BytesMut, reply: &Reply) {
    match reply {
        Reply::KeepAlive { ttl_seconds } => {
            out.put_u8(1);
            out.put_i64(*ttl_seconds);
        }
        Reply::TimeToLive { ttl_seconds, granted_seconds, keys } => {
            out.put_u8(2);
            out.put_i64(*ttl_seconds);
            out.put_i64(*granted_seconds);
            out.put_u32(length(keys.len()));
            for key in keys {
                put_bytes(out, key);
            }
        }
        Reply::CaughtUp(caught_up) => {
            out.put_u8(3);
            out.put_u8(u8::from(*caught_up));
        }
        Reply::Integrity(Report { since, points, source, applied }) => {
            out.put_u8(5);
            out.put_i64(*since);
            out.put_u32(length(points.len()));
            for point in points {
                out.put_i64(point.revision);
                out.put_u64(point.hash);
            }
            // Protocols before 7 ignore the rest of the frame. Revision 0 stands for no source, unless it is chosen.
            if let Some(source) = source.or(applied.map(|_| SnapshotSource::new(0, 0))) {
                out.put_u64(source.sender);
                out.put_i64(source.revision);
                out.extend((source.is_chosen || applied.is_some()).then_some(u8::from(source.is_chosen)));
                out.extend(applied.iter().flat_map(|index| index.to_be_bytes()));
            }
        }
        Reply::DiskRoom(DiskSpaceReport { has_room, alarm_raised, goes_on }) => {
            out.put_u8(6);
            // Versions without `goes_on` read any nonzero value as `has_room`, and `goes_on` implies `has_room`.
            out.put_u8(u8::from(*has_room) | if *goes_on { GOES_ON } else { 0 });
            out.put_u8(u8::from(*alarm_raised));
        }
        Reply::Exports(exports) => {
            out.put_u8(7);
            out.put_u32(length(exports.len()));
            for (name, bytes) in exports {
                put_bytes(out, name.as_bytes());
                out.put_u64(*bytes);
            }
        }
        Reply::ExportChunk(chunk) => {
            out.put_u8(8);
            put_bytes(out, chunk);
        }
        Reply::Failed(error) => {
            out.put_u8(4);
            put_bytes(out, error.message().as_bytes());
        }
    }
}

fn take(data: &mut Bytes, length: usize) -> Result<Bytes, DecodeError> {
    if data.len() < length { Err(DecodeError::Truncated) } else { Ok(data.split_to(length)) }
}

fn u64(data: &mut Bytes) -> Result<u64, DecodeError> {
    Ok(take(data, 8)?.get_u64())
}

fn i64(data: &mut Bytes) -> Result<i64, DecodeError> {
    Ok(take(data, 8)?.get_i64())
}

fn u8(data: &mut Bytes) -> Result<u8, DecodeError> {
    Ok(take(data, 1)?.get_u8())
}

fn bytes(data: &mut Bytes) -> Result<Bytes, DecodeError> {
    let length = take(data, 4)?.get_u32() as usize;
    take(data, length)
}

fn text(data: &mut Bytes) -> Result<String, DecodeError> {
    String::from_utf8(bytes(data)?.to_vec()).map_err(|error| DecodeError::Malformed(error.to_string()))
}

fn count(data: &mut Bytes) -> Result<u32, DecodeError> {
    let count = take(data, 4)?.get_u32();
    if count > ITEMS_MAX { Err(DecodeError::TooMany { count }) } else { Ok(count) }
}

fn take_proposals(data: &mut Bytes) -> Result<Vec<Proposal>, DecodeError> {
    let count = count(data)?;
    let mut proposals = Vec::with_capacity(count.min(1024) as usize);
    for _ in 0..count {
        let id = take_id(data)?;
        let kind = u8(data)?;
        let payload = bytes(data)?;
        let payload = match kind {
            COMMAND => Payload::Command(payload),
            CHANGE => {
                Payload::Change(Proposed::decode(payload).map_err(|error| DecodeError::Malformed(error.to_string()))?)
            }
            kind => return Err(DecodeError::Kind(kind)),
        };
        proposals.push(Proposal { id, payload, patience_ms: None });
    }
    Ok(proposals)
}

fn take_call(data: &mut Bytes) -> Result<Call, DecodeError> {
    Ok(match u8(data)? {
        1 => Call::KeepAlive { id: i64(data)? },
        2 => Call::TimeToLive { id: i64(data)?, keys: u8(data)? != 0 },
        3 => Call::IsCaughtUp { member: u64(data)? },
        4 => Call::Integrity,
        5 => Call::DiskRoom,
        6 => Call::Outvoted(Point { revision: i64(data)?, hash: u64(data)? }),
        7 => Call::ListExports,
        8 => Call::ReadExport { name: text(data)?, offset: u64(data)? },
        kind => return Err(DecodeError::Kind(kind)),
    })
}

fn take_reply(data: &mut Bytes) -> Result<Reply, DecodeError> {
    Ok(match u8(data)? {
        1 => Reply::KeepAlive { ttl_seconds: i64(data)? },
        2 => {
            let (ttl_seconds, granted_seconds) = (i64(data)?, i64(data)?);
            let keys = (0..count(data)?).map(|_| bytes(data)).collect::<Result<_, _>>()?;
            Reply::TimeToLive { ttl_seconds, granted_seconds, keys }
        }
        3 => Reply::CaughtUp(u8(data)? != 0),
        4 => {
            let text = String::from_utf8_lossy(&bytes(data)?).into_owned();
            Reply::Failed(ApiError::from_message(&text))
        }
        5 => {
            let since = i64(data)?;
            let point = |data: &mut Bytes| Ok(Point { revision: i64(data)?, hash: u64(data)? });
            let points = (0..count(data)?).map(|_| point(data)).collect::<Result<_, DecodeError>>()?;
            let source = if data.is_empty() {
                None
            } else {
                Some(SnapshotSource { sender: u64(data)?, revision: i64(data)?, is_chosen: matches!(u8(data), Ok(1)) })
            };
            Reply::Integrity(Report {
                since,
                points,
                source: source.filter(|source| source.revision != 0 || source.is_chosen),
                applied: u64(data).ok(),
            })
        }
        6 => {
            let space = u8(data)?;
            Reply::DiskRoom(DiskSpaceReport {
                has_room: space != 0,
                alarm_raised: u8(data)? != 0,
                goes_on: space & GOES_ON != 0,
            })
        }
        7 => Reply::Exports(
            (0..count(data)?).map(|_| Ok((text(data)?, u64(data)?))).collect::<Result<_, DecodeError>>()?,
        ),
        8 => Reply::ExportChunk(bytes(data)?),
        kind => return Err(DecodeError::Kind(kind)),
    })
}

#[cfg(test)]
mod tests;
