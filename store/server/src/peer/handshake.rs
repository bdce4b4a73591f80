//! The handshake of a peer connection, which exchanges member ids, the cluster id and versions. A mismatch is rejected
//! with a specific reason, so that a wrong address or an old binary shows up in the log instead of corrupting anything.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use quorate_core::log::MemberId;
use quorate_core::membership::{Membership, PeerIdentity, PeerRejection};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use super::timeline::Report;

/// The lowest peer protocol version that this binary supports.
pub const PROTOCOL_MIN: u16 = 1;
/// The highest version. 2 added the `Integrity` call, 3 the `Reachable` frame, 4 bidirectional connections, 5 the
/// `DiskRoom` call, 6 the `Trace` frame, 7 self-repair, which `feature::SELF_REPAIR` implies, 8 the calls for exports, and 9
/// the `Health` frame.
pub const PROTOCOL_MAX: u16 = 9;
/// The first version in which a peer can be asked for its hashes.
pub const PROTOCOL_INTEGRITY: u16 = 2;
/// The first version in which a caller announces its peer URLs.
pub const PROTOCOL_REACHABLE: u16 = 3;
/// The first version in which a connection carries frames in both directions, and the acceptor identifies itself.
pub const PROTOCOL_BOTH_WAYS: u16 = 4;
/// The first version in which a peer can be asked whether its disk has free space.
pub const PROTOCOL_DISK_ROOM: u16 = 5;
/// The first version with `Frame::Trace`.
pub(super) const PROTOCOL_TRACE: u16 = 6;
/// The first version in which a peer lists and sends its exports.
pub(super) const PROTOCOL_EXPORTS: u16 = 8;
/// The first version with `Frame::Health`.
pub(super) const PROTOCOL_HEALTH: u16 = 9;
/// The highest version assumed for an acceptor that states none. Acceptors state theirs since version 3.
const PROTOCOL_ASSUMED: u16 = 2;
/// Highest feature level that this binary can apply.
pub const FEATURE_LEVEL: u32 = quorate_core::feature::KNOWN;

const MAGIC: u32 = 0x5152_5450;
pub(super) const OTHER_PROTOCOL: Error =
    Error::Malformed("it connected with another protocol; it may be etcd, use TLS, or be a different kind of client");
const HELLO_BYTES_MAX: u32 = 4096;

/// What the connection is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Channel {
    Frames,
    Snapshot,
    /// A member added with etcd's `MemberAdd` requests the cluster's configuration. It does not know any ids yet.
    Discover,
    /// Like `Snapshot`, but the acceptor sends the snapshot. It cannot dial the caller, and requested this connection
    /// (`Frame::FetchSnapshot`).
    FetchSnapshot,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Hello {
    pub channel: Channel,
    pub protocol_min: u16,
    pub protocol_max: u16,
    pub feature_level: u32,
    pub cluster_id: u64,
    pub from: MemberId,
    pub to: MemberId,
    pub boot: u64,
    /// The sender's disk id. Empty for `Discover`, and before protocol 4 for a member that was bootstrapped with flags.
    pub disk_id: String,
}

/// The acceptor's identity. All fields except `protocol` were added in version 4, and are 0 or empty before that.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Acceptance {
    /// The highest version that the acceptor supports.
    pub protocol: u16,
    pub boot: u64,
    pub feature_level: u32,
    pub disk_id: String,
    /// Earlier versions ignore it, and any kind that they do not know.
    pub(crate) report: Option<Report>,
}

/// Why the acceptor rejects a connection.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("cluster ID mismatch: this member belongs to cluster {ours:x}, the caller to {theirs:x}")]
    Cluster { ours: u64, theirs: u64 },
    #[error("member ID mismatch: this is member {ours:x}, the caller expected {wanted:x}; check the peer URLs")]
    Member { ours: u64, wanted: u64 },
    #[error(
        "no common protocol version: this member supports {PROTOCOL_MIN} to {PROTOCOL_MAX}, the caller {min} to {max}"
    )]
    Protocol { min: u16, max: u16 },
    #[error("the cluster is at feature level {required}, but the caller supports only up to {theirs}: upgrade it")]
    FeatureLevel { required: u32, theirs: u32 },
    #[error("member {0:x} was removed from the cluster")]
    Removed(u64),
    #[error(
        "member {0:x} was removed according to this learner; it may keep running until a voter confirms the removal"
    )]
    RemovedByHearsay(u64),
    #[error("member {0:x} is not in the configuration")]
    Unknown(u64),
    #[error("member {member:x} has disk {theirs}, but was added with disk {expected}: its disk was lost or copied")]
    Disk { member: u64, expected: String, theirs: String },
    #[error("this member has not finished converting etcd's data directory")]
    Converting,
    #[error(
        "this member belongs to a mixed cluster that is not finalized. If the majority has left etcd by a swap in the meantime, remove this \
         member, and add it again with an empty data directory"
    )]
    Mixed,
}

const ACCEPTED: u8 = 0;
const REFUSED: u8 = 1;
const REFUSED_REMOVED: u8 = 2;
/// Since protocol 4. Older callers treat it as a generic rejection.
const REFUSED_DISK: u8 = 3;
/// Callers that do not know this status treat it as a generic rejection.
const REFUSED_CLUSTER: u8 = 4;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("the other side is not a Quorate peer: {0}")]
    Malformed(&'static str),
    /// The peer reports that this member was removed.
    #[error("rejected by the peer: {0}")]
    Removed(String),
    /// The peer reports that this member was added with another disk.
    #[error("rejected by the peer: {0}")]
    Disk(String),
    /// The peer belongs to another cluster.
    #[error("rejected by the peer: {0}")]
    Cluster(String),
    #[error("rejected by the peer: {0}")]
    Refused(String),
    #[error(
        "the caller connected without TLS, but this address requires TLS: if the caller has an http:// URL for \
         this member, run `quoratectl member update {0:x} --peer-urls=https://HOST:PORT`"
    )]
    Plain(u64),
    #[error(transparent)]
    Io(#[from] std::io::Error),
}

impl Error {
    /// Converts the error of a failed TLS handshake with a caller of member `this`.
    pub fn of_tls(error: std::io::Error, this: u64) -> Error {
        match quorate_tls::of_tls(&error) {
            Some(rustls::Error::InvalidMessage(rustls::InvalidMessage::InvalidContentType)) => Error::Plain(this),
            _ => Error::Io(std::io::Error::new(error.kind(), quorate_tls::reason(&error))),
        }
    }
}

impl Hello {
    fn encode(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(96);
        out.put_u8(match self.channel {
            Channel::Frames => 1,
            Channel::Snapshot => 2,
            Channel::Discover => 3,
            Channel::FetchSnapshot => 4,
        });
        out.put_u16(self.protocol_min);
        out.put_u16(self.protocol_max);
        out.put_u32(self.feature_level);
        out.put_u64(self.cluster_id);
        out.put_u64(self.from);
        out.put_u64(self.to);
        out.put_u64(self.boot);
        out.put_slice(self.disk_id.as_bytes());
        out.freeze()
    }

    fn decode(mut data: Bytes) -> Result<Hello, Error> {
        if data.len() < 41 {
            return Err(Error::Malformed("its hello is too short"));
        }
        let channel = match data.get_u8() {
            1 => Channel::Frames,
            2 => Channel::Snapshot,
            3 => Channel::Discover,
            4 => Channel::FetchSnapshot,
            _ => return Err(Error::Malformed("it requested an unknown channel type")),
        };
        Ok(Hello {
            channel,
            protocol_min: data.get_u16(),
            protocol_max: data.get_u16(),
            feature_level: data.get_u32(),
            cluster_id: data.get_u64(),
            from: data.get_u64(),
            to: data.get_u64(),
            boot: data.get_u64(),
            disk_id: String::from_utf8(data.to_vec())
                .map_err(|_| Error::Malformed("its disk id is not valid UTF-8"))?,
        })
    }

    /// Checks whether the acceptor, which is `member` of `cluster_id`, accepts the connection. A newly admitted member
    /// has no configuration yet, and accepts any member of its cluster.
    ///
    /// # Errors
    /// The first mismatch.
    pub fn check(&self, cluster_id: u64, member: MemberId, level: u32, membership: &Membership) -> Result<(), Refusal> {
        if self.protocol_min > PROTOCOL_MAX || self.protocol_max < PROTOCOL_MIN {
            return Err(Refusal::Protocol { min: self.protocol_min, max: self.protocol_max });
        }
        if self.channel == Channel::Discover {
            return Ok(());
        }
        if self.cluster_id != cluster_id {
            return Err(Refusal::Cluster { ours: cluster_id, theirs: self.cluster_id });
        }
        if self.to != member {
            return Err(Refusal::Member { ours: member, wanted: self.to });
        }
        // An older member sends the disk id that the configuration had at its start, and the id may have been registered
        // since.
        let disk_id =
            Some(self.disk_id.as_str()).filter(|id| !id.is_empty() || self.protocol_max >= PROTOCOL_BOTH_WAYS);
        let peer = PeerIdentity { id: self.from, feature_level: self.feature_level, disk_id };
        membership.check_peer(member, level, peer).map_err(|rejection| match rejection {
            PeerRejection::FeatureLevel => Refusal::FeatureLevel { required: level, theirs: self.feature_level },
            PeerRejection::Removed => Refusal::Removed(self.from),
            PeerRejection::RemovedAccordingToLearner => Refusal::RemovedByHearsay(self.from),
            PeerRejection::Disk => disk_mismatch(membership, self.from, &self.disk_id),
        })
    }
}

/// Checks a member's disk id.
///
/// # Errors
/// The member is registered with another disk id.
pub fn check_disk(membership: &Membership, member: MemberId, disk_id: &str) -> Result<(), Refusal> {
    if membership.accepts_disk(member, disk_id) { Ok(()) } else { Err(disk_mismatch(membership, member, disk_id)) }
}

fn disk_mismatch(membership: &Membership, member: MemberId, disk_id: &str) -> Refusal {
    Refusal::Disk { member, expected: membership.disk_id(member).to_owned(), theirs: disk_id.to_owned() }
}

impl Acceptance {
    /// Encodes the acceptance for a caller that supports up to `protocol`: a single number before version 4, and
    /// space-separated fields from then on. Later versions may add fields.
    fn text(&self, protocol: u16) -> String {
        if protocol < PROTOCOL_BOTH_WAYS || self.protocol < PROTOCOL_BOTH_WAYS {
            return self.protocol.min(PROTOCOL_REACHABLE).to_string();
        }
        let report = self.report.as_ref().and_then(|report| serde_json::to_string(report).ok());
        let report = report.map(|json| format!(" {json}")).unwrap_or_default();
        format!("{} {} {} {}{report}", self.protocol, self.boot, self.feature_level, self.disk_id)
    }

    /// Missing or malformed fields get their defaults.
    fn parse(text: &str) -> Acceptance {
        let mut words = text.split(' ');
        let mut word = || words.next().unwrap_or_default();
        Acceptance {
            protocol: word().parse().unwrap_or(PROTOCOL_ASSUMED),
            boot: word().parse().unwrap_or_default(),
            feature_level: word().parse().unwrap_or_default(),
            disk_id: word().to_owned(),
            report: serde_json::from_str(word()).ok(),
        }
    }
}

/// The caller's side: sends the hello and waits for the response.
///
/// # Errors
/// The connection failed, or the peer rejected it.
pub async fn call(stream: &mut (impl AsyncRead + AsyncWrite + Unpin), hello: &Hello) -> Result<Acceptance, Error> {
    let body = hello.encode();
    stream.write_u32(MAGIC).await?;
    stream.write_u32(u32::try_from(body.len()).map_err(|_| Error::Malformed("hello too long"))?).await?;
    stream.write_all(&body).await?;
    stream.flush().await?;
    if stream.read_u32().await? != MAGIC {
        return Err(Error::Malformed(
            "it responded in another protocol; it may be etcd, expect TLS, or be a different service",
        ));
    }
    let status = stream.read_u8().await?;
    let text = read_short(stream).await?;
    let text = String::from_utf8_lossy(&text).into_owned();
    match status {
        ACCEPTED => Ok(Acceptance::parse(&text)),
        REFUSED_REMOVED => Err(Error::Removed(text)),
        REFUSED_DISK => Err(Error::Disk(text)),
        REFUSED_CLUSTER => Err(Error::Cluster(text)),
        _ => Err(Error::Refused(text)),
    }
}

/// The acceptor's side, first half: reads the hello.
///
/// # Errors
/// The connection failed, or the caller is not a peer.
pub async fn receive(stream: &mut (impl AsyncRead + AsyncWrite + Unpin)) -> Result<Hello, Error> {
    if stream.read_u32().await? != MAGIC {
        return Err(OTHER_PROTOCOL);
    }
    Hello::decode(read_short(stream).await?.into())
}

/// The acceptor's side, second half: sends the acceptance or the rejection to a caller that supports up to `protocol`.
///
/// # Errors
/// The connection failed.
pub async fn answer(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    protocol: u16,
    decision: Result<&Acceptance, &Refusal>,
) -> Result<(), std::io::Error> {
    let (status, text) = match decision {
        Ok(acceptance) => (ACCEPTED, acceptance.text(protocol)),
        Err(removed @ Refusal::Removed(_)) => (REFUSED_REMOVED, removed.to_string()),
        Err(disk @ Refusal::Disk { .. }) => (REFUSED_DISK, disk.to_string()),
        Err(cluster @ Refusal::Cluster { .. }) => (REFUSED_CLUSTER, cluster.to_string()),
        Err(other) => (REFUSED, other.to_string()),
    };
    write_response(stream, status, &text).await
}

/// Like `answer`, for a rejection by a process that is not a member yet.
pub(super) async fn reject(stream: &mut (impl AsyncWrite + Unpin), reason: &str) -> Result<(), std::io::Error> {
    write_response(stream, REFUSED, reason).await
}

async fn write_response(stream: &mut (impl AsyncWrite + Unpin), status: u8, text: &str) -> Result<(), std::io::Error> {
    stream.write_u32(MAGIC).await?;
    stream.write_u8(status).await?;
    stream.write_u32(u32::try_from(text.len()).unwrap_or(0)).await?;
    stream.write_all(text.as_bytes()).await?;
    stream.flush().await
}

async fn read_short(stream: &mut (impl AsyncRead + Unpin)) -> Result<Vec<u8>, Error> {
    let length = stream.read_u32().await?;
    if length > HELLO_BYTES_MAX {
        return Err(Error::Malformed("its first message is too long"));
    }
    let mut data = vec![0; length as usize];
    stream.read_exact(&mut data).await?;
    Ok(data)
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_core::membership::{Change, Member};

    fn hello() -> Hello {
        Hello {
            channel: Channel::Frames,
            protocol_min: PROTOCOL_MIN,
            protocol_max: PROTOCOL_MAX,
            feature_level: FEATURE_LEVEL,
            cluster_id: 7,
            from: 2,
            to: 1,
            boot: 5,
            disk_id: "d2".into(),
        }
    }

    fn membership() -> Membership {
        let member =
            |id| Member { id, peer_urls: vec![format!("p{id}")], disk_id: format!("d{id}"), ..Default::default() };
        let mut membership = Membership::seeded((1..=3).map(member));
        membership.apply(4, Change::Remove(3));
        membership
    }

    #[test]
    fn every_mismatch_is_rejected_with_its_reason() {
        for (changed, expected) in [
            (hello(), Ok(())),
            (Hello { cluster_id: 8, ..hello() }, Err(Refusal::Cluster { ours: 7, theirs: 8 })),
            (Hello { to: 9, ..hello() }, Err(Refusal::Member { ours: 1, wanted: 9 })),
            (Hello { protocol_min: 98, protocol_max: 99, ..hello() }, Err(Refusal::Protocol { min: 98, max: 99 })),
            (Hello { feature_level: 0, ..hello() }, Err(Refusal::FeatureLevel { required: 1, theirs: 0 })),
            (Hello { from: 3, ..hello() }, Err(Refusal::Removed(3))),
            (
                Hello { disk_id: "empty".into(), ..hello() },
                Err(Refusal::Disk { member: 2, expected: "d2".into(), theirs: "empty".into() }),
            ),
            (
                Hello { disk_id: String::new(), ..hello() },
                Err(Refusal::Disk { member: 2, expected: "d2".into(), theirs: String::new() }),
            ),
            (Hello { disk_id: String::new(), protocol_max: 3, ..hello() }, Ok(())),
        ] {
            assert_eq!(changed.check(7, 1, 1, &membership()), expected, "{changed:?}");
        }
    }

    #[test]
    fn a_learner_does_not_make_a_removal_final() {
        let mut membership = membership();
        let learner = Member { id: 4, peer_urls: vec!["p4".into()], learner: true, ..Default::default() };
        membership.apply(5, Change::AddLearner(learner));
        let from_third = Hello { from: 3, to: 4, ..hello() };
        assert_eq!(from_third.check(7, 4, 1, &membership), Err(Refusal::RemovedByHearsay(3)));
    }

    fn acceptance() -> Acceptance {
        Acceptance { protocol: PROTOCOL_MAX, boot: 5, feature_level: 2, disk_id: "d1".into(), report: None }
    }

    /// The response that a caller receives to this hello.
    async fn heard(hello: Hello, decision: Result<&Acceptance, &Refusal>) -> Result<Acceptance, Error> {
        let (mut caller, mut acceptor) = tokio::io::duplex(1024);
        let sent = hello.clone();
        let calling = tokio::spawn(async move { call(&mut caller, &sent).await });
        assert_eq!(receive(&mut acceptor).await.unwrap(), hello);
        answer(&mut acceptor, hello.protocol_max, decision).await.unwrap();
        calling.await.unwrap()
    }

    #[tokio::test]
    async fn acceptances_and_rejections_round_trip() {
        assert_eq!(heard(hello(), Ok(&acceptance())).await.unwrap(), acceptance());
        let error = heard(hello(), Err(&Refusal::Removed(2))).await.unwrap_err();
        assert!(matches!(&error, Error::Removed(text) if text == "member 2 was removed from the cluster"), "{error}");
        let disk = Refusal::Disk { member: 2, expected: "d2".into(), theirs: "d9".into() };
        let error = heard(hello(), Err(&disk)).await.unwrap_err();
        assert!(matches!(&error, Error::Disk(text) if *text == disk.to_string()), "{error}");
        let cluster = Refusal::Cluster { ours: 7, theirs: 8 };
        let error = heard(hello(), Err(&cluster)).await.unwrap_err();
        assert!(matches!(&error, Error::Cluster(text) if *text == cluster.to_string()), "{error}");
    }

    #[tokio::test]
    async fn before_protocol_4_the_acceptance_is_a_single_number() {
        for (caller, acceptor) in [(3, PROTOCOL_MAX), (PROTOCOL_MAX, 3)] {
            let old = Acceptance { protocol: acceptor, ..acceptance() };
            let heard = heard(Hello { protocol_max: caller, ..hello() }, Ok(&old)).await.unwrap();
            assert_eq!(heard, Acceptance { protocol: 3, ..Default::default() });
        }
        assert_eq!(Acceptance::parse(""), Acceptance { protocol: PROTOCOL_ASSUMED, ..Default::default() });
        assert_eq!(Acceptance::parse("5 6 7 d8 and more").disk_id, "d8");
    }

    #[test]
    fn the_report_of_a_converted_member_is_stable() {
        for report in [
            r#"{"waiting":{"member_id":1,"last":[2,3]}}"#,
            r#"{"forked":{"fork":{"committed_term":2,"last_term":3},"disk_ids":{"1":"d1"}}}"#,
            r#""bootstrapped""#,
        ] {
            let text = format!("8 5 2 d1 {report}");
            assert_eq!(Acceptance::parse(&text).text(PROTOCOL_MAX), text);
        }
    }

    #[test]
    fn a_caller_without_tls_is_detected() {
        let mut tls = rustls::server::Acceptor::default();
        tls.read_tls(&mut &MAGIC.to_be_bytes()[..]).unwrap();
        tls.read_tls(&mut &[0; 8][..]).unwrap();
        let Err((output, _)) = tls.accept() else { panic!("taken for TLS") };
        let error = Error::of_tls(std::io::Error::new(std::io::ErrorKind::InvalidData, output), 0xa1);
        assert!(matches!(error, Error::Plain(0xa1)), "{error}");
    }

    /// Pins the bytes that members before protocol 4 write and can read.
    #[tokio::test]
    async fn the_handshake_bytes_are_stable() {
        let mut written = std::io::Cursor::new(Vec::new());
        let _ = call(&mut written, &Hello { protocol_max: 3, feature_level: 2, ..hello() }).await;
        let expected = "51525450 0000002b 01 0001 0003 00000002 0000000000000007 0000000000000002 0000000000000001 0000000000000005 6432";
        assert_eq!(hex::encode(written.into_inner()), expected.replace(' ', ""));
        let of_protocol_4 = Acceptance { protocol: 4, ..acceptance() };
        for (protocol, expected) in [(3, "51525450 00 00000001 33"), (4, "51525450 00 00000008 342035203220 6431")] {
            let mut written = Vec::new();
            answer(&mut std::io::Cursor::new(&mut written), protocol, Ok(&of_protocol_4)).await.unwrap();
            assert_eq!(hex::encode(written), expected.replace(' ', ""));
        }
    }
}
