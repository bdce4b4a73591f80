//! Converts a JSON request to framed gRPC messages, and its HTTP headers to gRPC metadata.

use base64::Engine;
use bytes::{Bytes, BytesMut};
use http::{HeaderMap, header};
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::Frame;
use prost_reflect::{DynamicMessage, MessageDescriptor};
use quorate_api::Error;
use tonic::Status;
use tonic::body::Body;

use super::response::CONVERTED_IN_PLACE_MAX;
use super::splitter::JsonSplitter;
use super::{METADATA_PREFIX, TIMEOUT, decode};
use crate::api::http::discard;
use crate::sys::memory::{Charge, Reservation, Upload};

/// A source of JSON: an HTTP request body, or the messages of a WebSocket.
pub trait Text: hyper::body::Body<Data = Bytes, Error = Status> + Send + Unpin + 'static {}

impl<T: hyper::body::Body<Data = Bytes, Error = Status> + Send + Unpin + 'static> Text for T {}

/// Metadata with this suffix is binary, encoded in base64.
const BINARY: &str = "-bin";

/// Converts HTTP headers to metadata: the token, the client's timeout, and every header with the metadata prefix.
///
/// # Errors
/// The timeout is not in gRPC's format, or a binary value is not valid base64.
pub fn metadata(headers: &HeaderMap) -> Result<HeaderMap, Status> {
    let mut metadata = HeaderMap::new();
    for (name, value) in headers {
        if let Some(name) = name.as_str().strip_prefix(METADATA_PREFIX) {
            if name.ends_with(BINARY) && decode::STANDARD.decode(value).is_err() {
                return Err(Status::invalid_argument(format!(
                    "invalid binary header {METADATA_PREFIX}{name}: illegal base64 data"
                )));
            }
            // The client must not set the reserved headers of the gRPC call.
            let is_reserved =
                name.starts_with("grpc-") || [header::CONTENT_TYPE, header::TE].iter().any(|own| own == name);
            if let Ok(name) = header::HeaderName::from_bytes(name.as_bytes())
                && !is_reserved
            {
                metadata.append(name, value.clone());
            }
        } else if name == header::AUTHORIZATION {
            metadata.append(name, value.clone());
        } else if name == TIMEOUT && !value.is_empty() {
            match crate::api::grpc::grpc_timeout(headers) {
                // Zero means no timeout here.
                Some(timeout) if timeout.is_zero() => {}
                Some(_) => _ = metadata.insert(name, value.clone()),
                None => {
                    let text = String::from_utf8_lossy(value.as_bytes());
                    return Err(Status::invalid_argument(format!("invalid grpc-timeout: {text}")));
                }
            }
        }
    }
    Ok(metadata)
}

/// Reads the single message of a call. An empty body is an empty message, and anything after the first value is
/// ignored.
///
/// # Errors
/// The body is not a valid message of this type, or is too large.
pub(super) async fn single(
    mut body: impl Text,
    input: &MessageDescriptor,
    bytes_max: usize,
    charge: &Charge,
) -> Result<(Body, Option<Reservation>), Status> {
    let mut upload = Upload::new(charge.share());
    let mut text = BytesMut::new();
    let length = body.size_hint().exact().map(|bytes| usize::try_from(bytes).unwrap_or(usize::MAX).min(bytes_max));
    loop {
        upload.ready(length.unwrap_or(text.len()), length.unwrap_or(bytes_max)).await?;
        let Some(piece) = body.frame().await else { break };
        let Ok(piece) = piece?.into_data() else { continue };
        charge.add(piece.len());
        text.extend_from_slice(&piece);
        if let Err(status) = check_length(text.len(), bytes_max) {
            discard(&mut body).await;
            return Err(status);
        }
    }
    let reservation = upload.finish();
    if text.iter().all(u8::is_ascii_whitespace) {
        return Ok((Body::new(Full::new(framed(&DynamicMessage::new(input.clone())))), None));
    }
    let message = if text.len() > CONVERTED_IN_PLACE_MAX {
        let input = input.clone();
        let converted = tokio::task::spawn_blocking(move || transcoded(&text, &input)).await;
        converted.map_err(|error| Status::internal(error.to_string()))?
    } else {
        transcoded(&text, input)
    };
    Ok((Body::new(Full::new(message.map_err(|error| Status::invalid_argument(error.to_string()))?)), reservation))
}

/// Streams the messages of a call, each as soon as its JSON value is complete. An invalid message ends the call.
pub fn stream(body: impl Text, input: MessageDescriptor, bytes_max: usize, charge: Charge) -> Body {
    let reader =
        Reader { body, pieces: JsonSplitter::default(), input, bytes_max, upload: Upload::new(charge.share()), charge };
    let messages = futures::stream::unfold(Some(reader), |reader| async {
        let mut reader = reader?;
        let next = reader.next().await.transpose()?;
        let continues = next.is_ok();
        Some((next.map(Frame::data), continues.then_some(reader)))
    });
    Body::new(StreamBody::new(messages))
}

struct Reader<B> {
    body: B,
    pieces: JsonSplitter,
    input: MessageDescriptor,
    bytes_max: usize,
    /// Charge for the buffered bytes of an incomplete value.
    charge: Charge,
    upload: Upload,
}

impl<B: Text> Reader<B> {
    async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        let value = loop {
            if let Some(value) = self.pieces.cut() {
                break value;
            }
            self.upload.ready(self.pieces.waiting(), self.bytes_max).await?;
            let Some(piece) = self.body.frame().await else {
                match self.pieces.rest() {
                    Some(rest) => break rest,
                    None => return Ok(None),
                }
            };
            if let Ok(piece) = piece?.into_data() {
                self.pieces.push(&piece);
                check_length(self.pieces.waiting(), self.bytes_max)?;
                self.charge.set(self.pieces.waiting());
            }
        };
        self.charge.set(self.pieces.waiting());
        self.upload.finish();
        let name = self.input.name();
        // Stream failures are logged, and the parser's error text may contain request data, so only the position is
        // reported.
        transcoded(&value, &self.input).map(Some).map_err(|error| {
            Status::invalid_argument(format!("Failed to decode request: JSON at {} is not a valid {name}", error.at()))
        })
    }
}

fn check_length(bytes: usize, bytes_max: usize) -> Result<(), Status> {
    if bytes <= bytes_max { Ok(()) } else { Err(too_long(bytes_max)) }
}

/// The error for a request whose JSON exceeds `bytes_max`.
pub fn too_long(bytes_max: usize) -> Status {
    Status::resource_exhausted(format!("{}: its JSON is longer than {bytes_max} bytes", Error::RequestTooLarge))
}

fn transcoded(json: &[u8], input: &MessageDescriptor) -> Result<Bytes, decode::Error> {
    decode::decode(json, input).map(|message| framed(&message))
}

/// Encodes a message with its gRPC prefix (flag and length).
fn framed(message: &DynamicMessage) -> Bytes {
    crate::api::grpc::framed(message).expect("the JSON size limit bounds the message size")
}

#[cfg(test)]
mod tests {
    use http::{HeaderName, HeaderValue};
    use quorate_api::etcdserverpb as pb;

    use super::*;
    use crate::api::gateway::routes::Routes;

    /// The message that the service receives, or the error text.
    fn decoded<T: prost::Message + Default>(path: &str, json: &str) -> Result<T, String> {
        let routes = Routes::new();
        let frame =
            transcoded(json.as_bytes(), &routes.find(path).unwrap().input).map_err(|error| error.to_string())?;
        assert_eq!(frame[0], 0);
        assert_eq!(u32::from_be_bytes(frame[1..5].try_into().unwrap()) as usize, frame.len() - 5);
        Ok(T::decode(&frame[5..]).unwrap())
    }

    #[test]
    fn json_is_read_as_etcds_gateway_reads_it() {
        let range = |json: &str| decoded::<pb::RangeRequest>("kv/range", json);
        let key = |key: &'static str| pb::RangeRequest { key: key.into(), ..Default::default() };
        assert_eq!(range("{}"), Ok(key("")));
        assert_eq!(range(r#"{"key":"Zm9v"} and more"#), Ok(key("foo")));
        assert_eq!(range(r#"{"key":"Zm8"}"#), Ok(key("fo")), "padding may be left out");
        assert_eq!(range(r#"{"key":"Pz8_"}"#), Ok(key("???")), "the alphabet of URLs");
        assert_eq!(range(r#"{"key":"Zm9v\r\nYmFy\n"}"#), Ok(key("foobar")), "in lines");
        assert_eq!(range(r#"{"key":null,"unknown":{"a":[1]}}"#), Ok(key("")));
        for number in ["7", r#""7""#, "7.0", r#""70e-1""#] {
            let expected = pb::RangeRequest { limit: 7, keys_only: true, ..key("") };
            assert_eq!(range(&format!(r#"{{"limit":{number},"keysOnly":true}}"#)), Ok(expected), "{number}");
        }
        for (order, number) in [(r#""DESCEND""#, 2), ("1", 1), (r#""SIDEWAYS""#, 0)] {
            let expected = pb::RangeRequest { sort_order: number, ..key("") };
            assert_eq!(range(&format!(r#"{{"sort_order":{order}}}"#)), Ok(expected), "{order}");
        }
        for wrong in ["", "{", "[]", r#"{"key":"smFsy"}"#, r#"{"key":7}"#, r#"{"limit":"x"}"#, r#"{"limit":1.5}"#] {
            assert!(range(wrong).is_err(), "{wrong}");
        }
        let txn = r#"{"compare":[{"key":"YQ==","target":"VALUE","value":"MQ=="}],"success":[{"request_put":{"key":"YQ=="}}]}"#;
        let txn = decoded::<pb::TxnRequest>("kv/txn", txn).unwrap();
        assert_eq!(txn.compare[0].target_union, Some(pb::compare::TargetUnion::Value("1".into())));
        assert!(matches!(txn.success[0].request, Some(pb::request_op::Request::RequestPut(_))));
    }

    #[test]
    fn headers_forward_the_token_and_prefixed_metadata() {
        let headers = [
            ("authorization", "Bearer token"),
            ("grpc-metadata-hasleader", "true"),
            ("grpc-metadata-grpc-timeout", "1S"),
            ("grpc-metadata-content-type", "text/plain"),
            ("grpc-timeout", "5S"),
            ("accept", "*/*"),
            ("grpc-metadata-x-bin", "YWI"),
        ];
        let headers = headers.map(|(name, value)| (name.parse().unwrap(), HeaderValue::from_static(value)));
        let found = metadata(&HeaderMap::from_iter(headers)).unwrap();
        let mut found: Vec<_> = found.iter().map(|(name, value)| (name.as_str(), value.to_str().unwrap())).collect();
        found.sort_unstable();
        let expected =
            [("authorization", "Bearer token"), ("grpc-timeout", "5S"), ("hasleader", "true"), ("x-bin", "YWI")];
        assert_eq!(found, expected);
        let wrong = HeaderMap::from_iter([(TIMEOUT, HeaderValue::from_static("soon"))]);
        assert_eq!(metadata(&wrong).unwrap_err().message(), "invalid grpc-timeout: soon");
        for none in ["", "0S"] {
            let none = HeaderMap::from_iter([(TIMEOUT, HeaderValue::from_static(none))]);
            assert!(metadata(&none).unwrap().is_empty());
        }
        for wrong in ["!!", "YWI=,YWI=", "-_-_", "a"] {
            let name = HeaderName::from_static("grpc-metadata-x-bin");
            let wrong = HeaderMap::from_iter([(name, HeaderValue::from_static(wrong))]);
            assert!(metadata(&wrong).is_err());
        }
    }
}
