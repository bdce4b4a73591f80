//! One query to one DNS server: over UDP, and over TCP if the response is truncated.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use simple_dns::rdata::OPT;
use simple_dns::{CLASS, Name, Packet, PacketFlag, QCLASS, QTYPE, TYPE};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};
use tokio::time::timeout;

/// The largest UDP payload that avoids IP fragmentation, as recommended by DNS Flag Day 2020.
const DATAGRAM_BYTES_MAX: u16 = 1232;

/// A query for a name's records of one type, with its encoded bytes.
pub struct Question {
    id: u16,
    name: String,
    kind: QTYPE,
    bytes: Vec<u8>,
}

impl Question {
    /// `None` if the name cannot be encoded.
    pub fn new(name: &str, kind: TYPE) -> Option<Question> {
        // The id is random, like the source port, so that an off-path attacker cannot forge a response.
        let (id, kind) = (rand::random(), QTYPE::TYPE(kind));
        let mut packet = Packet::new_query(id);
        packet.set_flags(PacketFlag::RECURSION_DESIRED);
        packet.questions.push(simple_dns::Question::new(Name::new(name).ok()?, kind, internet(), false));
        *packet.opt_mut() =
            Some(OPT { opt_codes: Vec::new(), udp_packet_size: DATAGRAM_BYTES_MAX, version: 0, flags: 0 });
        Some(Question { id, name: name.to_owned(), kind, bytes: packet.build_bytes_vec().ok()? })
    }

    /// Whether these bytes are a response to this query, and whether that is truncated.
    fn match_response(&self, bytes: &[u8]) -> Option<Completeness> {
        let packet = Packet::parse(bytes).ok()?;
        let question = packet.questions.first()?;
        let same = packet.id() == self.id
            && packet.has_flags(PacketFlag::RESPONSE)
            && question.qtype == self.kind
            && question.qclass == internet()
            && question.qname == Name::new(&self.name).ok()?;
        same.then(|| if packet.has_flags(PacketFlag::TRUNCATION) { Completeness::InPart } else { Completeness::Whole })
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Completeness {
    Whole,
    InPart,
}

const fn internet() -> QCLASS {
    QCLASS::CLASS(CLASS::IN)
}

/// Returns the bytes of the response. `limit` applies to UDP and to TCP separately.
pub async fn exchange(server: SocketAddr, question: &Question, limit: Duration, tcp_only: bool) -> io::Result<Vec<u8>> {
    if !tcp_only {
        let (response, completeness) = timeout(limit, by_udp(server, question)).await??;
        if completeness == Completeness::Whole {
            return Ok(response);
        }
    }
    timeout(limit, by_tcp(server, question)).await?
}

async fn by_udp(server: SocketAddr, question: &Question) -> io::Result<(Vec<u8>, Completeness)> {
    let local: SocketAddr = match server {
        SocketAddr::V4(_) => (Ipv4Addr::UNSPECIFIED, 0).into(),
        SocketAddr::V6(_) => (Ipv6Addr::UNSPECIFIED, 0).into(),
    };
    let socket = UdpSocket::bind(local).await?;
    socket.connect(server).await?;
    socket.send(&question.bytes).await?;
    let mut response = vec![0; DATAGRAM_BYTES_MAX.into()];
    // Bounded by the caller's timeout. A datagram that does not match the query may be forged, and is ignored.
    loop {
        let length = socket.recv(&mut response).await?;
        if let Some(completeness) = question.match_response(&response[..length]) {
            response.truncate(length);
            return Ok((response, completeness));
        }
    }
}

async fn by_tcp(server: SocketAddr, question: &Question) -> io::Result<Vec<u8>> {
    let mut stream = TcpStream::connect(server).await?;
    let length = u16::try_from(question.bytes.len()).expect("a query holds one name of at most 255 bytes");
    stream.write_all(&[&length.to_be_bytes(), question.bytes.as_slice()].concat()).await?;
    let mut response = vec![0; stream.read_u16().await?.into()];
    stream.read_exact(&mut response).await?;
    match question.match_response(&response) {
        Some(_) => Ok(response),
        None => Err(io::ErrorKind::InvalidData.into()),
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    const LIMIT: Duration = Duration::from_secs(10);

    /// Turns the query's bytes into a response for `name`.
    fn reply(question: &[u8], name: &str, truncated: bool) -> Vec<u8> {
        let mut packet = Packet::parse(question).unwrap().into_reply();
        packet.questions[0].qname = Name::new(name).unwrap();
        if truncated {
            packet.set_flags(PacketFlag::TRUNCATION);
        }
        packet.build_bytes_vec().unwrap()
    }

    #[tokio::test]
    async fn a_response_to_another_query_is_ignored() {
        let server = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let address = server.local_addr().unwrap();
        let responder = tokio::spawn(async move {
            let mut question = [0; 512];
            let (length, client) = server.recv_from(&mut question).await.unwrap();
            let question = &question[..length];
            let mut foreign = reply(question, "_a._tcp.d", false);
            foreign[0] ^= 1;
            for bytes in [question, b"noise", &foreign, &reply(question, "_b._tcp.d", false)] {
                server.send_to(bytes, client).await.unwrap();
            }
            let right = reply(question, "_A._tcp.D", false);
            server.send_to(&right, client).await.unwrap();
            right
        });
        let question = Question::new("_a._tcp.d.", TYPE::SRV).unwrap();
        let response = exchange(address, &question, LIMIT, false).await.unwrap();
        assert_eq!(response, responder.await.unwrap());
    }

    #[tokio::test]
    async fn a_truncated_response_is_retried_over_tcp() {
        let (tcp, udp) = loop {
            let tcp = TcpListener::bind("127.0.0.1:0").await.unwrap();
            // Another test may be using this UDP port.
            if let Ok(udp) = UdpSocket::bind(tcp.local_addr().unwrap()).await {
                break (tcp, udp);
            }
        };
        let address = tcp.local_addr().unwrap();
        let responder = tokio::spawn(async move {
            let mut question = [0; 512];
            let (length, client) = udp.recv_from(&mut question).await.unwrap();
            udp.send_to(&reply(&question[..length], "_a._tcp.d", true), client).await.unwrap();
            let (mut stream, _) = tcp.accept().await.unwrap();
            let mut question = vec![0; stream.read_u16().await.unwrap().into()];
            stream.read_exact(&mut question).await.unwrap();
            let response = reply(&question, "_a._tcp.d", false);
            stream.write_u16(response.len().try_into().unwrap()).await.unwrap();
            stream.write_all(&response).await.unwrap();
            response
        });
        let question = Question::new("_a._tcp.d.", TYPE::SRV).unwrap();
        let response = exchange(address, &question, LIMIT, false).await.unwrap();
        assert_eq!(response, responder.await.unwrap());
    }

    #[tokio::test]
    async fn a_server_that_does_not_respond_times_out() {
        let server = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let question = Question::new("_a._tcp.d.", TYPE::SRV).unwrap();
        let limit = Duration::from_millis(10);
        let error = exchange(server.local_addr().unwrap(), &question, limit, false).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
    }
}
