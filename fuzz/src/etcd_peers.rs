//! Fuzzes the streams of etcd's peer protocol, and the translation of their messages.

use bytes::BytesMut;
use quorate_etcd::codec::{Decoder, Stream};
use quorate_etcd::formats::Entry;
use quorate_etcd::message::Message;

/// A message that raft-rs may receive can also be sent, and then reads as the same one.
pub fn run(data: &[u8]) {
    for stream in Stream::ALL {
        let (mut decoder, mut buffer) = (Decoder::new(stream, 1, 2), BytesMut::from(data));
        while let Ok(Some(message)) = decoder.decode(&mut buffer) {
            let Ok(received) = message.into_raft(1) else { continue };
            let frame = stream.encode(&Message::from_raft(received.clone()).expect("a valid message can be sent"));
            let reread = Decoder::new(stream, 1, 2).decode(&mut BytesMut::from(frame)).ok().flatten();
            assert_eq!(reread.map(|message| message.into_raft(1)), Some(Ok(received)));
        }
    }
}

pub fn seeds() -> Vec<Vec<u8>> {
    let entries = vec![Entry { kind: Entry::NORMAL, term: 3, index: 8, data: "data".into() }];
    let append = Message { kind: 3, to: 2, from: 1, term: 3, log_term: 2, index: 7, entries, ..Default::default() };
    // A continuation without entries.
    let commit = [&[1][..], &0u64.to_be_bytes(), &8u64.to_be_bytes()].concat();
    vec![Stream::Others.encode(&append).to_vec(), [&Stream::Appends.encode(&append)[..], &commit].concat()]
}
